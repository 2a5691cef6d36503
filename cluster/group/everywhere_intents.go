package group

import (
	"errors"
	"slices"
	"time"

	"phonond/cluster/group/answer"
	"phonond/cluster/group/everywhere"
	"phonond/cluster/groupapi"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// noIntentError means that a request was rolled back because it changed locally readable keys without first
// notifying the replicas (see [intent]). The group notifies them and retries, so callers never see this error.
type noIntentError struct{ missing fsm.Buckets }

func (*noIntentError) Error() string { return "write to everywhere keys without a write intent" }

// missingIntents returns the key buckets that a [noIntentError] lacks write intents for, or else nil.
func missingIntents(err error) fsm.Buckets {
	if e, ok := errors.AsType[*noIntentError](err); ok {
		return e.missing
	}
	return nil
}

// intent is a request's write intent: it tells the replicas that some hash buckets of everywhere keys (which
// they may read locally) are about to change, so that they forward those reads to the leader.
type intent struct {
	buckets fsm.Buckets
	widened int
	open    *everywhere.Intent
}

// maxWidened is how often keys may be added to a write intent before it is extended to all keys. Otherwise a
// request whose set of keys keeps changing, such as closing a session, could be retried forever.
const maxWidened = 3

// missesAny reports whether the write intent does not cover one of the given key buckets.
func (i *intent) missesAny(buckets fsm.Buckets) bool {
	return slices.ContainsFunc(buckets, func(b fsm.Bucket) bool { return !i.buckets.Covers(b) })
}

// widen adds key buckets to a request's write intent, and calls next once no replica reads them locally. If the
// leadership ends first, the request fails with [groupapi.ErrNotLeader]. On first use, widen wraps *done, the request's
// result callback, so that it closes the intent.
func (i *intent) widen(lead *leadership, more fsm.Buckets, done *func(answer.Answer), next func()) {
	if inner := *done; i.widened == 0 {
		*done = func(a answer.Answer) {
			i.open.Close()
			inner(a)
		}
	}
	if i.buckets, i.widened = i.buckets.Union(more), i.widened+1; i.widened > maxWidened {
		i.buckets = fsm.Buckets{fsm.AllKeys}
	}
	lead.ledger.Open(i.buckets, func(wider *everywhere.Intent, ready bool) {
		i.open.Close()
		if i.open = wider; ready {
			next()
		} else {
			(*done)(answer.Failed(groupapi.ErrNotLeader))
		}
	})
}

// predict returns the hash buckets of the everywhere (locally readable) keys that calls will probably change.
//
// Below feature level 5, predicting a write also makes it wait until the read leases granted by a leader of an
// older release have expired.
func (g *Group) predict(calls []command.Call) fsm.Buckets {
	c := g.holder.coverage.Load()
	if c == nil {
		return nil
	}
	buckets := c.Predict(calls)
	for i := range calls {
		if calls[i].Spec.Wakes == command.SessionWaiters && len(calls[i].Args) > 1 {
			g.withMachine(func(m fsm.Machine) { buckets = buckets.Union(m.SessionBuckets(string(calls[i].Args[1]))) })
		}
	}
	return buckets
}

// submit queues a proposal once the replicas have stopped reading the given key buckets locally. Other requests
// do not wait. If the leadership has ended, the proposal fails with [groupapi.ErrNotLeader].
func (g *Group) submit(lead *leadership, c *proposal, buckets fsm.Buckets) {
	if len(buckets) > 0 {
		g.submitAfter(lead, c, buckets)
	} else {
		g.enqueue(lead, c)
	}
}

// submitAfter adds key buckets to a proposal's write intent, and queues it once no replica reads them locally.
func (g *Group) submitAfter(lead *leadership, c *proposal, more fsm.Buckets) {
	if c.intent == nil {
		c.intent = new(intent)
	}
	c.intent.widen(lead, more, &c.Done, func() { g.enqueue(lead, c) })
}

func (g *Group) enqueue(lead *leadership, c *proposal) {
	if err := g.queue.addProposalIf(c, func() bool { return g.lead.Load() == lead }); err != nil {
		c.Done(answer.Failed(err))
	}
}

// declaration returns the internal request that lists the key buckets an entry may change: its write intents.
func (g *Group) declaration(buckets fsm.Buckets) *proposal {
	return leaderProposal([]command.Call{{Args: [][]byte{[]byte(fsm.DeclareIntents), buckets.Append(nil)}}})
}

// announce notifies the replicas with read leases of upcoming writes (write intents), until lead ends.
func (g *Group) announce(lead *leadership) {
	defer lead.ledger.Close()
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		changed := g.LeaderChanged()
		if g.lead.Load() != lead {
			return
		}
		work := lead.ledger.Step()
		for _, to := range work.To {
			g.sendAnnouncement(lead, to, work.Announcement, func() {})
		}
		timer.Reset(work.Wait)
		select {
		case <-lead.ledger.Wake():
		case <-timer.C:
		case <-changed:
		case <-g.stopped.Done():
			return
		}
	}
}

// sendAnnouncement sends a to one replica, and calls done when the RPC completes or fails.
func (g *Group) sendAnnouncement(lead *leadership, to string, a everywhere.Announcement, done func()) {
	g.sendLeaseMessage(to, a.Append(nil), func(answer []byte, _ error) {
		if holder, err := everywhere.ParseAck(answer); err == nil {
			lead.ledger.Ack(holder, a.Seq)
		}
		done()
	})
}

// grantLease handles a replica's request to acquire or release its read lease.
func (g *Group) grantLease(r everywhere.Request, done func(answer []byte, err error)) {
	lead := g.lead.Load()
	if lead == nil {
		done(nil, groupapi.ErrNotLeader)
		return
	}
	if r.Release {
		lead.ledger.Release(r)
		done(nil, nil)
		return
	}
	// Replicas with a read lease use this leader's clock to tell which keys may have expired. Until that clock
	// is in the log, the next leader may continue from an earlier leader's, which may be ahead: see [clockRef].
	logged := func() bool { return g.Clock() > lead.clock }
	g.readIndex(!logged(), func(err error) {
		if err == nil && (g.lead.Load() != lead || !logged()) {
			err = groupapi.ErrNotLeader
		}
		if err != nil {
			done(nil, err)
			return
		}
		grant := func() { done(lead.ledger.Grant(r, lead.now()).Append(nil), nil) }
		if a, required := lead.ledger.Probe(r); required {
			g.sendAnnouncement(lead, r.Replica, a, grant)
		} else {
			grant()
		}
	})
}
