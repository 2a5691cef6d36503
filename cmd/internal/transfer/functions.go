package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/redisproto/externalredis"
)

// ErrLibrary is returned when the target has a function library with the same name but different code, and
// Options.Existing is Stop.
var ErrLibrary = errors.New("the target has a function library with this name but different code")

// Library is a function library in the source.
type Library struct {
	Name   string `json:"name"`
	Reason string `json:"reason,omitempty"` // why the library was not copied
}

// copyFunctions copies the function libraries. They are not in the state file: each run checks which ones the
// target lacks. A library that a server rejects is only reported, so that the keys are still copied.
func (c *Copier) copyFunctions(ctx context.Context) (list []Library, err error) {
	ours, err := c.from.libraries(ctx)
	switch {
	case isPermanent(err) && strings.Contains(strings.ToLower(err.Error()), "unknown"): // FUNCTION was added in Redis 7.0
		return nil, nil
	case isPermanent(err):
		return []Library{{Name: "*", Reason: "the source rejected FUNCTION LIST: " + err.Error()}}, nil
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
			reason = "the target rejected it: " + err.Error()
		case err != nil:
			return nil, err
		}
		list = append(list, Library{Name: l.Name, Reason: reason})
	}
	return list, nil
}

// copyLibrary copies a library unless theirs, the target's libraries, already has it.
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

func (m *endpoint) libraries(ctx context.Context) ([]redis.Library, error) {
	return m.db(0).FunctionList(ctx, redis.FunctionListQuery{WithCode: true}).Result()
}

// isPermanent reports whether err is an error reply that a retry would not fix.
func isPermanent(err error) bool { return externalredis.IsReply(err) && !retryable(err) }
