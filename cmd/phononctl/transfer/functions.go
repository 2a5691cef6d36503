package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/redisproto/upstream"
)

// ErrLibrary is returned when the target has a library of functions with the same name and other code, and
// Options.Existing is Stop.
var ErrLibrary = errors.New("the target has a library of functions with this name, and with other code")

// Library is a library of functions in the source.
type Library struct {
	Name   string `json:"name"`
	Reason string `json:"reason,omitempty"` // for which it is not copied
}

// copyFunctions copies the libraries of functions. The state file does not mention them: each run finds out again which of
// them the target lacks. A library that a server refuses is reported, so that the keys are copied all the same.
func (c *Copier) copyFunctions(ctx context.Context) (list []Library, err error) {
	ours, err := c.from.libraries(ctx)
	switch {
	case isPermanent(err) && strings.Contains(strings.ToLower(err.Error()), "unknown"): // Redis has the command since 7.0
		return nil, nil
	case isPermanent(err):
		return []Library{{"*", "the source refuses to list them: " + err.Error()}}, nil
	case err != nil || len(ours) == 0:
		return nil, err
	}
	theirs, unlisted := c.to.libraries(ctx)
	for _, l := range ours {
		err, reason := unlisted, ""
		if err == nil {
			err = c.copyLibrary(ctx, l, theirs)
		}
		switch {
		case errors.Is(err, ErrLibrary) && (c.o.Existing == Skip || c.o.DryRun):
			reason = ErrLibrary.Error()
		case isPermanent(err):
			reason = "the target refuses it: " + err.Error()
		case err != nil:
			return nil, err
		}
		list = append(list, Library{l.Name, reason})
	}
	return list, nil
}

// copyLibrary copies a library unless it is among those of the target.
func (c *Copier) copyLibrary(ctx context.Context, l redis.Library, theirs []redis.Library) error {
	load := []any{"function", "load", l.Code}
	if i := slices.IndexFunc(theirs, func(t redis.Library) bool { return t.Name == l.Name }); i >= 0 {
		switch {
		case theirs[i].Code == l.Code:
			return nil
		case c.o.Existing != Replace:
			return fmt.Errorf("%w: %s", ErrLibrary, l.Name)
		}
		load = []any{"function", "load", "replace", l.Code}
	}
	if c.o.DryRun {
		return nil
	}
	return c.to.db(0).Do(ctx, load...).Err()
}

// libraries returns the libraries of functions with their code.
func (m *endpoint) libraries(ctx context.Context) ([]redis.Library, error) {
	return m.db(0).FunctionList(ctx, redis.FunctionListQuery{WithCode: true}).Result()
}

// isPermanent reports whether an error is a reply that a retry would not change.
func isPermanent(err error) bool { return upstream.IsReply(err) && !retryable(err) }
