package proposer

import (
	"errors"
	"slices"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/everywhere"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// Proposal is an encoded request that waits to be proposed, or is in flight.
type Proposal struct {
	// Request is the request as [oplog.Request.Append] encodes it. It must be valid, because it is
	// copied into the log unchanged.
	Request []byte
	// Calls are the decoded commands of a write. They determine which waiters the entry may serve, and whether
	// the request may grow the state.
	Calls []command.Call
	// Clock is true if the reply to one of the calls depends on the time.
	Clock bool
	// Done is called exactly once. It must not block, because its goroutine serves other requests too.
	Done func(answer.Answer)
	// Once forbids an automatic retry: if the request's writes were not announced, Done gets a [NoIntentError].
	Once bool
	// Rerun is set for the writes of scripts. It runs the scripts again, if the writes are not proposed.
	Rerun func()
	// Waiter is set for a blocked call, and identifies it to [Waiters]. Such a request is never chunked.
	Waiter any

	intent   *Intent   // nil until the request needs one
	complete *Proposal // on the last chunk of a large request: the full request
}

// leaderProposal returns a proposal for calls of the leader itself, whose replies nobody needs.
func leaderProposal(calls []command.Call) *Proposal {
	r := oplog.Request{Kind: oplog.FromLeader, Calls: calls}
	return &Proposal{Request: r.Append(nil), Done: func(answer.Answer) {}}
}

// Fail completes proposals with err.
func Fail(calls []*Proposal, err error) {
	for _, c := range calls {
		c.Done(answer.Failed(err))
	}
}

func finish(reads []func(error), err error) {
	for _, done := range reads {
		done(err)
	}
}

// NoIntentError means that a request was rolled back because it changed locally readable keys without first
// notifying the replicas (see [Intent]). The group notifies them and retries, so clients never see this error.
type NoIntentError struct{ Missing fsm.Buckets }

func (*NoIntentError) Error() string { return "write to everywhere keys without a write intent" }

// MissingIntents returns the key buckets that a [NoIntentError] lacks write intents for, or else nil.
func MissingIntents(err error) fsm.Buckets {
	if e, ok := errors.AsType[*NoIntentError](err); ok {
		return e.Missing
	}
	return nil
}

// Intent is a request's write intent: it tells the replicas that some hash buckets of everywhere keys (which
// they may read locally) are about to change, so that they forward those reads to the leader.
type Intent struct {
	buckets fsm.Buckets
	widened int                // how often Widen was called
	open    *everywhere.Intent // the intent in the leader's ledger, or nil
}

// maxWidened is how often keys may be added to a write intent before it is extended to all keys. Otherwise a
// request whose set of keys keeps changing, such as closing a session, could be retried forever.
const maxWidened = 3

// MissesAny reports whether the write intent does not cover one of the given key buckets.
func (i *Intent) MissesAny(buckets fsm.Buckets) bool {
	return slices.ContainsFunc(buckets, func(b fsm.Bucket) bool { return !i.buckets.Covers(b) })
}

// Widen adds key buckets to a request's write intent, and calls next once no replica reads them locally. If the
// leadership ends first, the request fails with [groupapi.ErrNotLeader]. On first use, Widen wraps *done, the request's
// result callback, so that it closes the intent.
func (i *Intent) Widen(lead *leadership.Period, more fsm.Buckets, done *func(answer.Answer), next func()) {
	if i.widened == 0 {
		inner := *done
		*done = func(a answer.Answer) {
			i.open.Close()
			inner(a)
		}
	}

	i.buckets = i.buckets.Union(more)
	i.widened++
	if i.widened > maxWidened {
		i.buckets = fsm.Buckets{fsm.AllKeys}
	}

	// Close the previous intent only once the wider one is ready, so that its buckets need not be announced again.
	lead.Ledger.Open(i.buckets, func(wider *everywhere.Intent, ready bool) {
		i.open.Close()
		i.open = wider
		if ready {
			next()
		} else {
			(*done)(answer.Failed(groupapi.ErrNotLeader))
		}
	})
}
