// Package answer defines what a leader may tell a client about a request. Package group and its components use it.
//
// A leader's local state may be stale, because it may have been deposed, and a fork may never be committed. So
// whatever depends on the state (replies, a conflict, or a wait that timed out) has one of two sources:
//
//   - [Logged]: the state machine applied the request.
//   - A [Confirmation]: a quorum confirmed the state that it was read from.
//
// The fields of [Answer] are private, so that there is no third.
package answer

import (
	"errors"

	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// errNoSource is the error of a zero [Answer] or [Confirmation].
var errNoSource = errors.New("answer has no source")

// Answer is the outcome of one attempt of a request.
type Answer struct {
	status   fsm.Status
	replies  []resp.Value
	deferred groupapi.Deferred
	err      error
}

// Logged returns the answer that the state machine gave in an applied entry.
func Logged(out fsm.Outcome) Answer { return Answer{status: out.Status, replies: out.Replies} }

// Failed returns the answer to an attempt that ended without either source. It says nothing about the state, nor
// about other attempts of the same request.
func Failed(err error) Answer { return Answer{err: err} }

// Status returns what the state machine did with the request, or would have done. It is 0 if the attempt failed.
func (a Answer) Status() fsm.Status { return a.status }

// Replies returns one reply per call, if the status is [fsm.Applied] or [fsm.Duplicate].
func (a Answer) Replies() []resp.Value { return a.replies }

// Deferred returns the read that takes the place of the replies, or nil.
func (a Answer) Deferred() groupapi.Deferred { return a.deferred }

// Err returns why the attempt failed, or nil if it has a status.
func (a Answer) Err() error {
	if a.status == 0 && a.err == nil {
		return errNoSource
	}
	return a.err
}

// Unpack returns the replies, or an error of package groupapi. It is the only origin of [groupapi.ErrConflict] and
// [groupapi.ErrCancelled], which describe the state, and tell the caller that no attempt of the request was applied.
func (a Answer) Unpack() ([]resp.Value, error) {
	switch a.Status() {
	case fsm.Applied, fsm.Duplicate:
		return a.Replies(), nil
	case fsm.UnknownProposer:
		return nil, groupapi.ErrUnknownProposer
	case fsm.Conflict:
		return nil, groupapi.ErrConflict
	case fsm.Overrun:
		return nil, groupapi.ErrBusy
	case fsm.Waiting:
		return nil, groupapi.ErrCancelled
	case fsm.Void: // an earlier chunk of the request was not written
		return nil, groupapi.ErrNotLeader
	}

	err := a.Err()
	describesState := errors.Is(err, groupapi.ErrConflict) || errors.Is(err, groupapi.ErrCancelled)
	if err != nil && !describesState {
		return nil, err
	}
	// Usually fsm.Stale: the proposer has acknowledged the reply, and is not waiting for it.
	return nil, groupapi.ErrUncertain
}

// Refine returns the answer with its replies passed through f, which must not read the state.
func (a Answer) Refine(f func([]resp.Value) []resp.Value) Answer {
	if a.replies != nil {
		a.replies = f(a.replies)
	}
	return a
}

// Confirmation is the result of asking a quorum whether this replica is still the leader: by a ReadIndex round, a
// lease, or a later entry. If it is not, or the question is undecided, all methods return failed answers.
type Confirmation struct {
	decided bool
	err     error
}

// Confirm returns the confirmation for the result of such a check, which is nil if it succeeded.
func Confirm(err error) Confirmation { return Confirmation{decided: true, err: err} }

// Decided reports whether the check has ended.
func (c Confirmation) Decided() bool { return c.decided }

// OK reports whether the check succeeded.
func (c Confirmation) OK() bool { return c.decided && c.err == nil }

// Replies answers with replies that were read from the confirmed state.
func (c Confirmation) Replies(replies ...resp.Value) Answer {
	return c.answer(Answer{status: fsm.Applied, replies: replies})
}

// Defer answers with a read of the confirmed state, or of a later one.
func (c Confirmation) Defer(read groupapi.Deferred) Answer {
	return c.answer(Answer{status: fsm.Applied, deferred: read})
}

// Conflict answers that a watched key has changed in the confirmed state.
func (c Confirmation) Conflict() Answer { return c.answer(Answer{status: fsm.Conflict}) }

// Blocked answers that a blocking call cannot be served in the confirmed state.
func (c Confirmation) Blocked() Answer { return c.answer(Answer{status: fsm.Waiting}) }

// Reject fails a request of which no attempt is applied in the confirmed state.
func (c Confirmation) Reject(err error) Answer { return c.answer(Failed(err)) }

func (c Confirmation) answer(a Answer) Answer {
	if !c.OK() {
		return Failed(c.err)
	}
	return a
}
