package group

import (
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/group/answer"
	"phonond/cluster/group/raftshim"
	"phonond/cluster/groupapi"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

const (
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
		c.Done(answer.Failed(groupapi.ErrNotLeader))
		return
	}
	if c.Clock {
		g.withExactTimes(c)
	}
	if err := g.admit(c); err != nil {
		c.Done(answer.Failed(err))
		return
	}
	g.submit(lead, c, g.predict(c.Calls))
}

// propose batches queued requests into entries while this replica is the leader, until the group stops. It
// never waits for a batch to fill: an entry takes the requests that have arrived by its turn. See [queue.reserve].
func (g *Group) propose() {
	p := proposer{Group: g, timer: time.NewTimer(never), batches: make(chan *scriptBatch)}
	defer p.timer.Stop()
	for p.step() {
	}
}

// proposer is the state of the loop in [Group.propose].
type proposer struct {
	*Group
	timer    *time.Timer
	deferred time.Duration // how long the next entry must wait for its turn, or 0
	last     *proposed     // the last entry
	preview  preview
	batches  chan *scriptBatch // hands a batch of scripts to an idle worker
	sent     time.Time         // when the last entry was proposed
	ticked   time.Time         // when the last tick (an entry without requests) was proposed
	leads    bool              // whether raft reports this replica as leader
	// manyWaiters is true if the last entry had so many blocked calls that a preview is cheaper than repeating
	// those that are already served.
	manyWaiters bool
}

// proposed is an entry that was handed to raft.
type proposed struct {
	data    []byte
	lead    *leadership
	intents fsm.Buckets
	calls   []*proposal
	reads   []func(error)
	// done is closed once the requests and reads of this entry, and of all earlier ones, are complete. If the
	// entry failed, the leadership has ended by then.
	done chan struct{}
}

// finished reports whether e.done is closed. A nil entry is finished.
func (e *proposed) finished() bool {
	if e == nil {
		return true
	}
	select {
	case <-e.done:
		return true
	default:
		return false
	}
}

// step waits for one event and handles it. It returns false when the group stops.
func (p *proposer) step() bool {
	timeout := p.deferred
	if p.deferred = 0; timeout == 0 {
		timeout = p.sleep()
	}
	if p.preview.Machine != nil {
		if left := previewLifetime - time.Since(p.preview.created); left > 0 {
			timeout = min(timeout, left)
		} else {
			p.preview = preview{}
		}
	}
	p.timer.Reset(timeout)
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
		p.queue.fail(groupapi.ErrNotLeader)
		if due && p.leads && p.raft.State() == raft.Leader {
			p.beginTerm()
		}
		return true
	}
	if p.deferred = p.queue.reserve(); p.deferred == 0 && !p.send(due) {
		p.queue.cancelReservation()
	}
	return true
}

// send proposes the next entry, and reports whether there was one. due means that a key is about to expire or
// the clock must be logged, which needs an entry even if nothing is queued.
func (p *proposer) send(due bool) bool {
	lead := p.lead.Load()
	if lead == nil {
		p.queue.fail(groupapi.ErrNotLeader)
		return false
	}
	if err := p.spaceFull(); err != nil {
		p.queue.fail(err)
		return false
	}
	var batch []*evaluation
	if p.slowScripts.Load() < p.cfg.Limits.SlowScripts {
		batch = p.queue.takeScripts()
	}
	var state fsm.Machine
	if len(batch) > 0 || p.manyWaiters {
		var err error
		if state, err = p.previewState(lead); err != nil {
			failScripts(batch, err)
			batch = nil
		}
	}
	calls, reads, readyKeys := p.queue.take()
	// Read the clock after taking the requests, so that no TTL starts before its request arrived.
	timestamp := lead.now()
	p.mu.RLock()
	wall, level := p.wallAt(timestamp), p.machine.Level()
	p.mu.RUnlock()
	first, readOnly := p.scripts(lead, state, batch, timestamp, wall)
	if len(first) > 0 {
		p.writeLeadingChunks(lead, timestamp, wall, first)
	}
	// The writes of scripts go first, because they were computed on the state before this entry. Blocked calls
	// precede new requests, because they are older.
	hasRequests := len(first)+len(calls)+len(reads) > 0 // false for a tick, which only advances the clock
	calls, waits := splitBlocked(calls)
	waiting := p.waitersFor(slices.Concat(first, calls), waits, append(readyKeys, p.expiredBy(timestamp)...))
	calls, p.manyWaiters = slices.Concat(first, waiting, calls), len(waiting) > p.cfg.Limits.EntryWaiters
	if len(calls)+len(reads) == 0 && !due {
		for _, t := range readOnly {
			t.confirmRead()
		}
		return false
	}
	if due && !hasRequests {
		p.ticked = time.Now()
	}
	for _, t := range readOnly {
		reads = append(reads, t.finishRead)
	}
	e := &proposed{lead: lead, calls: calls, reads: reads, done: make(chan struct{})}
	if raise := p.raiseLevel(level); raise != nil {
		e.calls = slices.Insert(e.calls, 0, raise)
	}
	if p.holder.guarded() { // older releases cannot decode an entry that declares write intents
		e.intents = lead.ledger.Declare()
	}
	if len(e.intents) > 0 {
		e.calls = slices.Insert(e.calls, 0, p.declaration(e.intents))
	}
	e.data = p.entry(lead.term, timestamp, wall, e.calls)
	sent, previous := time.Now(), p.last
	p.sent, p.last = sent, e
	p.queue.entryProposed(len(e.data))
	f := p.raft.ApplyLog(raft.Log{Data: e.data}, 0)
	p.proposals.Go(func() {
		err := p.outcome(f, lead)
		if err == nil {
			observe(p.cfg.Timers.Commit, sent)
			p.queue.observeCommit(time.Since(sent), e.calls)
		}
		if previous != nil {
			<-previous.done // complete entries in log order, in which scripts publish their messages
		}
		p.complete(e, f, err)
		p.queue.entryDone(len(e.data))
	})
	return true
}

// raiseLevel returns the request that raises the log's feature level to the cluster's, or nil if none is needed. Every
// entry carries it until one is applied, so no command runs at the old level in the meantime.
func (p *proposer) raiseLevel(logged int) *proposal {
	if p.cfg.FeatureLevel == nil {
		return nil
	}
	level := p.cfg.FeatureLevel()
	if level < fsm.FirstLoggedLevel || level <= logged {
		return nil
	}
	return leaderProposal(fsm.Call(fsm.SetLevel, strconv.Itoa(level)))
}

// leaderProposal returns a proposal for calls of the leader itself, whose replies nobody needs.
func leaderProposal(calls []command.Call) *proposal {
	r := oplog.Request{Kind: oplog.FromLeader, Calls: calls}
	return &proposal{Request: r.Append(nil), Done: func(answer.Answer) {}}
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
		return never
	case p.spaceFull() != nil:
		return never // updateAdmission wakes the proposer when space is freed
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
	e := oplog.Entry{Term: term, Stamp: timestamp, Wall: wall}
	g.mu.RLock()
	e.Epoch, e.CheckIndex, e.CheckDigest = g.machine.Epoch(), g.machine.Index(), g.machine.Digest()
	g.mu.RUnlock()
	return appendChecksum(e.AppendEncoded(make([]byte, 0, bytes), requests...))
}

// outcome waits until an entry is applied. If it is not, outcome ends the leadership and returns the error for the
// entry's requests.
func (g *Group) outcome(f raft.ApplyFuture, lead *leadership) error {
	if err := raftError(f.Error()); err != nil {
		g.endLeadership(lead)
		return err
	}
	switch done, ok := f.Response().(applied); {
	case !ok: // the replica has failed and does not apply entries
		g.endLeadership(lead)
		return groupapi.ErrUncertain
	case done.void:
		g.endLeadership(lead)
		return groupapi.ErrNotLeader
	}
	return nil
}

// complete completes the requests and reads of an entry. err is the result of [Group.outcome].
func (g *Group) complete(e *proposed, f raft.ApplyFuture, err error) {
	defer close(e.done)
	calls, reads := e.calls, e.reads
	e.calls, e.reads = nil, nil // the proposer keeps the last entry
	if err != nil {
		finish(calls, reads, err)
		return
	}
	if len(e.intents) > 0 {
		e.lead.ledger.Applied(e.intents, f.Index())
	}
	outcomes := f.Response().(applied).outcomes
	for i, c := range calls {
		if c.complete != nil {
			c = c.complete
		}
		switch out := &outcomes[i]; {
		case out.Status != fsm.NoIntent:
			c.Done(answer.Logged(*out))
		case c.once:
			c.Done(answer.Failed(&noIntentError{out.Missing}))
		default:
			g.submitAfter(e.lead, c, out.Missing)
		}
	}
	finish(nil, reads, nil)
	g.rearm()
}

// raftError maps an error of raft to ErrNotLeader if the entry will never be applied, else to
// ErrUncertain.
func raftError(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrEnqueueTimeout),
		errors.Is(err, raftshim.ErrDiskFull): // the entry was not written, and raft stepped down
		return groupapi.ErrNotLeader
	}
	return groupapi.ErrUncertain
}

// rearm wakes the proposer if an entry has set a deadline earlier than the one that its timer is armed for.
func (g *Group) rearm() {
	next, armed := g.nextDeadline.Load(), g.armedFor.Load()
	if next != 0 && (armed == 0 || next < armed) {
		g.queue.wakeProposer()
	}
}
