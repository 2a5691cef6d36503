package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"phonond/client/internal/wire"
)

// GuardRow is a record's row in a guard table: see [Client.CheckGuard].
type GuardRow struct {
	Completion
	// Guard is the generation that the row had when it was locked.
	Guard uint64
}

// Ended returns the error for a batch whose transaction was committed or rolled back while this record was written. The
// record becomes a dead letter, because a retry might repeat it, and the others are executed again.
func (r GuardRow) Ended() error {
	refused := &refusals{byRecord: map[generationID]error{}}
	refused.add(r.Completion, Permanent(errors.New(
		"possibly stored: write has committed or rolled back, which only sqlguard may do")))
	return refused
}

// GuardVerdict is the result of [Client.CheckGuard].
type GuardVerdict struct {
	// Store says for each row whether its record must be written. Otherwise it is stored already.
	Store []bool
	// Marks must be inserted, or raised to these values, in the same transaction.
	Marks map[string]int64
}

// CheckGuard asks the cluster which records a transaction must store. Package sqlguard calls it, after it has locked the
// records' rows. marks are the rows that say which clusters write the table, and
// "empty" if the table had no rows at all before that.
//
// After an error, the transaction must roll back, and [Update.ExecuteBatch] must return that error, wrapped or not. The
// cache then knows which records were refused, and executes the others again.
func (c *Client) CheckGuard(ctx context.Context, rows []GuardRow, marks map[string]int64) (GuardVerdict, error) {
	var words []string
	for _, name := range slices.Sorted(maps.Keys(marks)) {
		words = append(words, fmt.Sprint(name, " ", marks[name]))
	}
	text := strings.Join(words, " ")
	commands := make([][]any, len(rows))
	for i, row := range rows {
		commands[i] = []any{"REF.GUARD", row.Resource, wire.Uint(row.Generation), wire.Uint(row.Guard), text, wire.Uint(row.Token)}
	}

	verdict := GuardVerdict{Store: make([]bool, len(rows)), Marks: map[string]int64{}}
	refused := refusals{byRecord: map[generationID]error{}}
	for i, reply := range c.pipelineRetrying(ctx, commands) {
		switch refusal := refusalOf(reply.err); {
		case refusal != nil:
			refused.add(rows[i].Completion, refusal)
		case reply.err != nil:
			return GuardVerdict{}, uncheckedError(reply.err)
		case !verdict.parse(i, reply.value):
			return GuardVerdict{}, uncheckedError(wire.ErrBadReply)
		}
	}
	if refused.error != nil {
		return GuardVerdict{}, &refused
	}
	return verdict, nil
}

// parse adds the reply of REF.GUARD for row i: store|stored [name value ...].
func (v *GuardVerdict) parse(i int, reply any) bool {
	list, _ := reply.([]any)
	if len(list) < 2 || list[0] != "store" && list[0] != "stored" {
		return false
	}
	v.Store[i] = list[0] == "store"
	for marks, _ := list[1].([]any); len(marks) >= 2; marks = marks[2:] {
		name, _ := marks[0].(string)
		value, _ := marks[1].(int64)
		v.Marks[name] = max(v.Marks[name], value)
	}
	return true
}

// uncheckedError returns the error for a guard that the cluster has not judged, which is not the record's fault.
func uncheckedError(cause error) error {
	if wire.IsTooOld(cause) {
		cause = fmt.Errorf("finish the upgrade of the nodes first: %w", cause)
	}
	return markedError{error: fmt.Errorf("check the guard: %w", causeError{cause}), mark: errUnsuitable}
}

func isMismatchText(text string) bool { return strings.HasPrefix(text, "MISMATCH ") }

// refusalOf returns the error of a record that REF.GUARD has refused, or nil. The cluster and phononctl recognize its
// text in REF.FAIL by the first words.
func refusalOf(reply error) error {
	if reply == nil {
		return nil
	}
	if text, uncertain := strings.CutPrefix(reply.Error(), "UNCERTAIN "); uncertain {
		return Permanent(errors.New(text))
	}
	if isMismatchText(reply.Error()) {
		return markedError{error: reply, mark: ErrMismatch}
	}
	return nil
}

// refusals is the error of a batch of which the guard has refused some records. It shows the first one's error.
type refusals struct {
	error
	byRecord map[generationID]error
}

func (r *refusals) Unwrap() error { return r.error }

func (r *refusals) add(c Completion, err error) {
	if r.error == nil {
		r.error = err
	}
	r.byRecord[generationID{resource: c.Resource, generation: c.Generation}] = err
}

// refusalIn returns the claim's own error if err, the error of its batch, says that the guard has refused it.
func refusalIn(err error, c *job) error {
	if r, ok := errors.AsType[*refusals](err); ok {
		return r.byRecord[generationID{resource: c.Resource, generation: c.Generation}]
	}
	return nil
}
