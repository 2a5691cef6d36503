package group

import (
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/group/raftshim"
	"phonond/fsm"
)

const (
	// maxInFlight limits the entries in flight. A second entry is proposed only if enough requests are queued
	// (see overlapBytes). Two entries keep the leader's and the followers' disks busy concurrently; more would
	// only shrink the batches.
	maxInFlight = 2
	// minTickInterval is the minimum time between ticks: entries without requests that expire keys or log the
	// clock.
	minTickInterval = 100 * time.Millisecond
	// clockLogInterval is the longest time between two entries while any key has a deadline. Each entry records
	// the cluster clock; if all replicas stop together, the time since the last entry is lost.
	clockLogInterval = 10 * time.Second
	// beginTermRetry is how long a new leader waits before it retries the first entry of its term.
	beginTermRetry = 50 * time.Millisecond
	// entryOverhead is an upper bound on an entry's size without its requests, in bytes.
	entryOverhead = 96
)

// submitProposal queues a request for the next entry. c.Done receives the outcome, possibly before
// submitProposal returns.
func (g *Group) submitProposal(c *proposal) {
	lead := g.lead.Load()
	if lead == nil {
		c.Done(nil, ErrNotLeader)
		return
	}
	if c.Clock {
		g.withExactTimes(c)
	}
	if err := g.admit(c); err != nil {
		c.Done(nil, err)
		return
	}
	g.submit(lead, c, g.predict(c.Calls))
}

// propose batches queued requests into entries while this replica is the leader, until the group stops. It
// never waits for a batch to fill: an entry takes the requests that arrived while earlier entries were in
// flight.
func (g *Group) propose() {
	p := proposer{Group: g, timer: time.NewTimer(time.Hour)}
	defer p.timer.Stop()
	for p.step() {
	}
}

// proposer is the state of the loop in [Group.propose].
type proposer struct {
	*Group
	timer  *time.Timer
	sent   time.Time // when the last entry was proposed
	ticked time.Time // when the last tick (an entry without requests) was proposed
	leads  bool      // whether raft reports this replica as leader
}

// step waits for one event and handles it. It returns false when the group stops.
func (p *proposer) step() bool {
	p.timer.Reset(p.sleep())
	due := false
	select {
	case <-p.stopped.Done():
		return false
	case p.leads = <-p.raft.LeaderCh():
		p.handleLeaderChange(p.leads)
		return true
	case <-p.queue.wake:
	case <-p.timer.C:
		// Check again: another entry may already have expired the keys or logged the clock.
		due = p.lead.Load() == nil || p.sleep() == 0
	}
	if p.lead.Load() == nil {
		p.queue.fail(ErrNotLeader)
		if due && p.leads && p.raft.State() == raft.Leader {
			p.beginTerm()
		}
		return true
	}
	select {
	case <-p.stopped.Done():
		return false
	case p.leads = <-p.raft.LeaderCh():
		p.handleLeaderChange(p.leads)
	case p.inFlight <- struct{}{}:
		if !p.send(due) {
			<-p.inFlight
		}
	}
	return true
}

// send proposes the next entry, and reports whether there was one. due means that a key is about to expire or
// the clock must be logged, which needs an entry even if nothing is queued.
func (p *proposer) send(due bool) bool {
	lead := p.lead.Load()
	if lead == nil {
		p.queue.fail(ErrNotLeader)
		return false
	}
	if err := p.spaceFull(); err != nil {
		p.queue.fail(err)
		return false
	}
	var batch []*evaluation
	if p.queue.scriptsWait() && p.slowScripts.Load() < maxSlowScripts {
		switch {
		case p.queue.nothingInFlight():
			batch = p.queue.takeScripts()
		case !due:
			return false // let the entries in flight drain, so that the scripts can be evaluated
		}
	}
	calls, reads, readyKeys := p.queue.take()
	// Read the clock after taking the requests, so that no TTL starts before its request arrived.
	timestamp := lead.now()
	p.mu.RLock()
	wall := p.wallAt(timestamp)
	p.mu.RUnlock()
	first, readOnly := p.scripts(lead, batch, timestamp, wall)
	if len(first) > 0 {
		p.writeLeadingChunks(lead, timestamp, wall, first)
	}
	// The writes of scripts go first, because they were computed on the state before this entry. Blocked calls
	// precede new requests, because they are older.
	hasRequests := len(first)+len(calls)+len(reads) > 0 // false for a tick, which only advances the clock
	calls, announced := splitAnnounced(calls)
	waiting := p.waitersFor(slices.Concat(first, calls), announced, append(readyKeys, p.expiredBy(timestamp)...))
	calls = slices.Concat(first, waiting, calls)
	if len(calls)+len(reads) == 0 && !due {
		for _, t := range readOnly {
			p.readIndex(t.clock, t.finishRead)
		}
		return false
	}
	if due && !hasRequests {
		p.ticked = time.Now()
	}
	for _, t := range readOnly {
		reads = append(reads, t.finishRead)
	}
	var intents fsm.Buckets
	if p.holder.guarded() { // older releases cannot decode an entry that declares write intents
		intents = lead.ledger.Declare()
	}
	if len(intents) > 0 {
		calls = slices.Insert(calls, 0, p.declaration(intents))
	}
	sent := time.Now()
	p.sent = sent
	p.queue.entryProposed()
	f := p.raft.ApplyLog(raft.Log{Data: p.entry(lead.term, timestamp, wall, calls)}, 0)
	p.proposals.Go(func() {
		p.await(f, lead, intents, calls, reads)
		if f.Error() == nil {
			observe(p.cfg.Timers.Commit, sent)
		}
		<-p.inFlight
		p.queue.entryDone()
	})
	return true
}

// sleep returns how long the proposer may sleep if nothing is queued: until a key expires, the clock must be
// logged, or beginTerm should be retried.
func (p *proposer) sleep() time.Duration {
	lead, next := p.lead.Load(), p.nextDeadline.Load()
	p.armedFor.Store(next)
	switch {
	case lead == nil && p.leads:
		return beginTermRetry
	case lead == nil, next == 0:
		return time.Hour
	case p.spaceFull() != nil:
		return time.Hour // updateAdmission wakes the proposer when space is freed
	}
	// Clamp first, because a distant deadline would overflow a time.Duration.
	away := min(next+1-lead.now(), clockLogInterval.Milliseconds())
	due := min(time.Duration(away)*time.Millisecond, clockLogInterval-time.Since(p.sent))
	return max(due, minTickInterval-time.Since(p.ticked), 0)
}

// entry encodes a log entry that contains the given requests.
func (g *Group) entry(term uint64, timestamp, wall int64, calls []*proposal) []byte {
	requests, bytes := make([][]byte, len(calls)), entryOverhead
	for i, c := range calls {
		requests[i] = c.Request
		bytes += len(c.Request)
	}
	e := fsm.Entry{Term: term, Stamp: timestamp, Wall: wall}
	g.mu.RLock()
	e.Epoch, e.CheckIndex, e.CheckDigest = g.machine.Epoch(), g.machine.Index(), g.machine.Digest()
	g.mu.RUnlock()
	return appendChecksum(e.AppendEncoded(make([]byte, 0, bytes), requests...))
}

// await waits for the outcome of an entry, and then completes its requests and reads.
func (g *Group) await(f raft.ApplyFuture, lead *leadership, intents fsm.Buckets, calls []*proposal, reads []func(error)) {
	if err := raftError(f.Error()); err != nil {
		g.endLeadership(lead)
		finish(calls, reads, err)
		return
	}
	done, ok := f.Response().(applied)
	switch {
	case !ok: // the replica has failed and does not apply entries
		finish(calls, reads, ErrUncertain)
	case done.void:
		g.endLeadership(lead)
		finish(calls, reads, ErrNotLeader)
	default:
		if len(intents) > 0 {
			lead.ledger.Applied(intents, f.Index())
		}
		for i, c := range calls {
			if c.complete != nil {
				c = c.complete
			}
			switch out := &done.outcomes[i]; {
			case out.Status != fsm.NoIntent:
				c.Done(out.Replies, statusError(out.Status))
			case c.once:
				c.Done(nil, &noIntentError{out.Missing})
			default:
				g.submitAfter(lead, c, out.Missing)
			}
		}
		finish(nil, reads, nil)
		g.rearm()
	}
}

// statusError returns the error for a request's status.
func statusError(s fsm.Status) error {
	switch s {
	case fsm.Applied, fsm.Duplicate:
		return nil
	case fsm.UnknownProposer:
		return ErrUnknownProposer
	case fsm.Conflict:
		return ErrConflict
	case fsm.Overrun:
		return ErrBusy
	case fsm.Waiting:
		return errNotServed
	case fsm.Void: // an earlier chunk of the request was not written
		return ErrNotLeader
	}
	return ErrUncertain // fsm.Stale: the proposer has already acknowledged the reply and is not waiting for it
}

// raftError maps an error of raft to ErrNotLeader if the entry will never be applied, else to
// ErrUncertain.
func raftError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrEnqueueTimeout),
		errors.Is(err, raftshim.ErrDiskFull): // the entry was not written, and raft stepped down
		return ErrNotLeader
	}
	return ErrUncertain
}

// rearm wakes the proposer if an entry has set a deadline earlier than the one that its timer is armed for.
func (g *Group) rearm() {
	next, armed := g.nextDeadline.Load(), g.armedFor.Load()
	if next != 0 && (armed == 0 || next < armed) {
		g.queue.wakeProposer()
	}
}
