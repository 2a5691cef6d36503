package proposer

import (
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/raftshim"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
)

// proposed is an entry that was handed to raft.
type proposed struct {
	data    []byte
	lead    *leadership.Period
	intents fsm.Buckets // the hash buckets of everywhere keys that the entry may change
	calls   []*Proposal
	reads   []func(error) // the callbacks of the reads that wait for the entry to be applied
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

// send proposes the next entry, and reports whether there was one. due means that a key is about to expire or
// the clock must be logged, which needs an entry even if nothing is queued.
func (p *Proposer) send(due bool) bool {
	next := &NextEntry{Lead: p.cfg.Lead.Current()}
	if next.Lead == nil {
		p.Fail(groupapi.ErrNotLeader)
		return false
	}
	if err := p.cfg.Admission.DisksFull(); err != nil {
		p.Fail(err)
		return false
	}

	// Collect the requests. Scripts run here, on a copy of the state, and only their writes go into the entry.
	batch := p.takeScripts(next)
	calls, reads := p.cfg.Queue.take()
	logged := p.stamp(next) // after taking the requests, so that no TTL starts before its request arrived
	var writes []*Proposal
	var scriptReads []ScriptRead
	if batch != nil {
		writes, scriptReads = batch.Run(next)
	}

	level := p.levelToLog(logged) // 0, except at the end of an upgrade
	if next.rerunAfterUpgrade(writes, logged, level) {
		writes = nil
		due = true
	}
	p.writeLeadingChunks(next, writes)

	isTick := due && len(writes)+len(calls)+len(reads) == 0
	if isTick {
		p.ticked = time.Now()
	}
	calls = p.withWaiters(next, writes, calls)
	if len(calls)+len(reads) == 0 && !due {
		// There is no entry whose commit would prove that this replica is still the leader. So the scripts that only
		// read must confirm that themselves.
		for _, r := range scriptReads {
			r.Confirm()
		}
		return false
	}

	for _, r := range scriptReads {
		reads = append(reads, r.Finish)
	}
	e := &proposed{lead: next.Lead, calls: calls, reads: reads, done: make(chan struct{})}
	p.addLeaderCommands(e, level)
	e.data = p.encode(next, e.calls)
	p.propose(e)
	return true
}

// takeScripts returns the scripts for the next entry, or nil. It gives next a preview if one is needed.
func (p *Proposer) takeScripts(next *NextEntry) ScriptBatch {
	batch := p.cfg.Scripts.Take()
	if batch == nil && !p.wantPreview {
		return nil
	}

	var err error
	next.Preview, err = p.previewState(next.Lead)
	if next.Preview != nil {
		next.InFlight = p.last.done
	}
	if err != nil && batch != nil {
		batch.Fail(err)
		return nil
	}
	return batch
}

// stamp sets the times of the next entry, and returns the feature level in the applied state.
func (p *Proposer) stamp(next *NextEntry) (level int) {
	next.Timestamp = next.Lead.Now()
	m := p.cfg.State.RLock()
	defer p.cfg.State.RUnlock()
	next.Wall = p.cfg.Clocks.WallTime(next.Timestamp + m.Offset())
	return m.Level()
}

// withWaiters returns the requests of the next entry: the writes of scripts, the blocked calls that it may serve, and
// the other queued requests.
func (p *Proposer) withWaiters(next *NextEntry, writes, queued []*Proposal) []*Proposal {
	calls := queued[:0]
	var blocked []*Proposal
	for _, c := range queued {
		if c.Waiter != nil {
			blocked = append(blocked, c)
		} else {
			calls = append(calls, c)
		}
	}

	blocked = p.cfg.Waiters.Select(slices.Concat(writes, calls), blocked, next.Timestamp)
	p.wantPreview = len(blocked) > p.cfg.ManyWaiters
	return slices.Concat(writes, blocked, calls)
}

// addLeaderCommands puts the leader's own commands first in an entry. level is the result of [Proposer.levelToLog].
func (p *Proposer) addLeaderCommands(e *proposed, level int) {
	if budget, due := p.watchTrim(e.lead); due {
		e.calls = slices.Insert(e.calls, 0, leaderProposal(fsm.Call(fsm.TrimWatches, strconv.FormatInt(budget, 10))))
	}
	if level != 0 {
		e.calls = slices.Insert(e.calls, 0, leaderProposal(fsm.Call(fsm.SetLevel, strconv.Itoa(level))))
	}
	if p.cfg.State.Guarded() {
		e.intents = e.lead.Ledger.Declare()
	}
	if len(e.intents) > 0 {
		declare := command.Call{Args: [][]byte{[]byte(fsm.DeclareIntents), e.intents.Append(nil)}}
		e.calls = slices.Insert(e.calls, 0, leaderProposal([]command.Call{declare}))
	}
}

// watchTrim returns the budget for watched keys, and whether the applied state exceeds it.
func (p *Proposer) watchTrim(lead *leadership.Period) (budget int64, due bool) {
	used := p.cfg.State.WatchBytes()
	if used == 0 {
		return 0, false
	}
	if budget = p.cfg.WatchBudget(); used <= budget {
		return budget, false
	}
	now := lead.Now()
	m := p.cfg.State.RLock()
	defer p.cfg.State.RUnlock()
	return budget, m.WatchesExceed(budget, now)
}

// TrimWatches requests an entry if the watched keys exceed their budget, which the data of other groups can lower while
// this one is idle. Any goroutine may call it.
func (p *Proposer) TrimWatches() {
	if lead := p.cfg.Lead.Current(); lead != nil {
		if _, due := p.watchTrim(lead); due {
			p.cfg.Queue.AfterNextEntry(func(error) {})
		}
	}
}

// encode returns a log entry that contains the given requests.
func (p *Proposer) encode(next *NextEntry, calls []*Proposal) []byte {
	requests := make([][]byte, len(calls))
	bytes := entryOverhead
	for i, c := range calls {
		requests[i] = c.Request
		bytes += len(c.Request)
	}

	e := oplog.Entry{Term: next.Lead.Term, Stamp: next.Timestamp, Wall: next.Wall}
	if !p.legacyNoAllowances() {
		e.Allowance = p.cfg.Admission.Allowance()
	}
	m := p.cfg.State.RLock()
	e.Epoch = m.Epoch()
	e.CheckIndex = m.Index()
	e.CheckDigest = m.Digest()
	p.cfg.State.RUnlock()
	return applied.AppendChecksum(e.AppendEncoded(make([]byte, 0, bytes), requests...))
}

// propose hands an entry to raft, and completes it in the background.
func (p *Proposer) propose(e *proposed) {
	sent := time.Now()
	previous := p.last
	p.sent = sent
	p.last = e
	p.cfg.Queue.entryProposed(len(e.data))
	f := p.cfg.Raft.ApplyLog(raft.Log{Data: e.data}, 0)

	await := func() {
		err := outcome(f)
		if err != nil {
			p.cfg.Lead.End(e.lead)
		} else {
			groupapi.ObserveSince(p.cfg.CommitTime, sent)
			p.cfg.Queue.observeCommit(time.Since(sent), e.calls)
		}
		if previous != nil {
			<-previous.done // complete entries in log order, in which scripts publish their messages
		}
		p.complete(e, f, err)
		p.cfg.Queue.entryDone(len(e.data))
	}
	if !p.awaiter.Try(await) {
		p.cfg.Tasks.Go(await)
	}
}

// outcome waits until an entry is applied. If it is not, outcome returns [groupapi.ErrNotLeader] if it never will be,
// and [groupapi.ErrUncertain] otherwise.
func outcome(f raft.ApplyFuture) error {
	switch err := f.Error(); {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrEnqueueTimeout),
		errors.Is(err, raftshim.ErrDiskFull): // the entry was not written, and raft stepped down
		return groupapi.ErrNotLeader
	case err != nil:
		return groupapi.ErrUncertain
	}
	switch result, ok := f.Response().(applied.Result); {
	case !ok: // the replica has failed and does not apply entries
		return groupapi.ErrUncertain
	case result.Void:
		return groupapi.ErrNotLeader
	}
	return nil
}

// complete completes the requests and reads of an entry. err is the result of [outcome].
func (p *Proposer) complete(e *proposed, f raft.ApplyFuture, err error) {
	defer close(e.done)
	calls, reads := e.calls, e.reads
	e.calls, e.reads = nil, nil // the proposer keeps the last entry
	if err != nil {
		Fail(calls, err)
		finish(reads, err)
		return
	}

	if len(e.intents) > 0 {
		e.lead.Ledger.Applied(e.intents, f.Index())
	}
	outcomes := f.Response().(applied.Result).Outcomes
	for i, c := range calls {
		if c.complete != nil { // the last chunk carries the outcome of the whole request
			c = c.complete
		}
		// NoIntent means that the request was rolled back, because it changed everywhere keys that replicas may still
		// be reading locally. It must be proposed again once they have been told to stop.
		switch out := &outcomes[i]; {
		case out.Status != fsm.NoIntent:
			c.Done(answer.Logged(*out))
		case c.Once:
			c.Done(answer.Failed(&NoIntentError{Missing: out.Missing}))
		default:
			p.cfg.Queue.Propose(e.lead, c, out.Missing)
		}
	}

	finish(reads, nil)
	p.rearm()
}
