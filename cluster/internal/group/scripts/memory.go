package scripts

import (
	"errors"
	"slices"

	"phonond/cluster/internal/group/admission"
	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

// The state machine applies the effects of scripts without checking their memory, so the leader does that on the fork,
// by the same rules. A script that does not fit is rolled back whole.

// errRefused aborts a script whose request has exceeded its memory: see [speculation.refused].
var errRefused = errors.New("the script does not fit in memory")

// What a logged call takes in memory beyond its bytes: as an effect on the leader, and decoded on each replica. Its
// bytes exist three times, because the entry has them too.
const (
	effectCallBytes = 128
	effectArgBytes  = 48
	effectCopies    = 3
)

// forkMemory is the memory that a request has taken on its fork.
type forkMemory struct {
	allowance oplog.Allowance // as of the last write
	start     int64           // the size of the fork's data before the request
	unitStart int64           // the same before the current call, or before the transaction
	effects   int64           // the memory of the effects
	held      *int64          // the room set aside with [admission.Controller.Hold]
	// useReserve is set while a script runs that a full node would accept. As in Redis, all its writes then pass.
	useReserve bool
}

// limitFork bounds the next call on the fork. Other requests go on while a slow script runs, so it needs the latest
// allowance.
func (t *speculation) limitFork() {
	m, cfg := &t.memory, &t.runner.cfg
	a := cfg.Admission.Allowance()
	if a.Limited() {
		// The growth must fit both the fork, which has the entries in flight, and the applied state, which may be newer.
		a.Limit += *m.held + min(m.start-cfg.State.DataBytes(), 0)
	}
	m.allowance = a
	if m.useReserve && a.Limited() {
		a = oplog.Allowance{Limit: a.Limit + a.Reserve, Room: a.Room + a.Reserve, Reserve: 1}
	}
	t.fork.Limit(a, m.unitStart)
}

// holdGrowth keeps other requests from using the room that this one has filled on its fork.
func (t *speculation) holdGrowth() {
	m := &t.memory
	if more := t.fork.DataBytes() - m.start - *m.held; more > 0 {
		*m.held += more
		t.runner.cfg.Admission.Hold(more)
	}
}

// release returns the room that the last run of a request has held.
func (r *Runner) release(e *scriptRequest) {
	r.cfg.Admission.Hold(-e.held)
	e.held = 0
}

// chargeEffect counts the memory of logged arguments, and refuses the request if it has too much.
func (t *speculation) chargeEffect(overhead int, args [][]byte) {
	m := &t.memory
	m.effects += int64(overhead + effectArgBytes*len(args) + effectCopies*admission.ArgBytes(args))
	switch limit := fsm.WorkLimit(m.allowance); {
	case limit == 0 || m.effects+*m.held <= limit:
	case t.index > 0 && !t.inTx: // the call may fit in a request of its own
		t.refused = fsm.Postponed
	default:
		t.refused = fsm.NoMemory
	}
}

// refusalReply returns the reply to a call that was rolled back for its memory. A postponed one has none.
func (t *speculation) refusalReply() resp.Value {
	switch {
	case t.refused == fsm.Postponed:
		return resp.Value{}
	case t.inTx:
		return errtext.TransactionNoMemory
	}
	return resp.ErrNoMemory
}

// refuseAll rolls the whole request back, and returns the replies to its calls.
func (t *speculation) refuseAll(calls int) []resp.Value {
	t.rollBack(savepoint{fork: t.fork})
	return slices.Repeat([]resp.Value{t.refusalReply()}, calls)
}
