// Package proposer batches a leader's requests into log entries, and answers them with the entries' outcomes. Requests
// enter through the [Queue], from any goroutine. The [Proposer]'s goroutine builds one entry at a time, and a goroutine
// for each entry in flight awaits its outcome.
//
// An entry contains, in this order:
//
//  1. the leader's own commands: the declaration of its write intents, a raise of the feature level, and a trim of
//     the watched keys;
//  2. the writes of [Scripts], because they were computed on the state before this entry;
//  3. blocked calls from [Waiters], because they are older than the new requests;
//  4. the queued requests, and one chunk of a large one.
//
// Chunks also bound memory. raft's codec copies a long value again for every 256 KiB that it reads, and raft-wal keeps
// a buffer of the largest write per file.
package proposer

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/pacer"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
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
	entryOverhead = 128
)

// Scripts supplies the writes of scripts, which are computed just before their entry is proposed.
type Scripts interface {
	// Take dequeues the next batch of requests with scripts. It returns nil if none may start.
	Take() ScriptBatch
	// Fail fails all queued requests.
	Fail(err error)
}

// ScriptBatch is a batch of requests with scripts. The proposer calls one of its methods.
type ScriptBatch interface {
	// Run runs the scripts. It returns the proposals of those that wrote something, and the others.
	Run(next *NextEntry) (writes []*Proposal, reads []ScriptRead)
	Fail(err error)
}

// ScriptRead is a request whose scripts wrote nothing, and that is served like a read. The proposer calls Finish with
// the outcome of the next entry, or Confirm if there is none.
type ScriptRead interface {
	Finish(err error)
	Confirm()
}

// Waiters supplies the blocked calls that an entry may serve.
type Waiters interface {
	// Select returns the blocked calls for an entry with the given writes and timestamp, oldest first. blocked holds
	// the queued proposals that have a Waiter; Select completes those that it does not return.
	Select(writes, blocked []*Proposal, timestamp int64) []*Proposal
	// NoteServed reports that an entry in flight serves a call, so that later entries need not contain it.
	NoteServed(proposerID, seq uint64)
}

// NextEntry describes the entry that the proposer is building.
type NextEntry struct {
	Lead            *leadership.Period
	Timestamp, Wall int64
	// Preview is the state after the entries in flight, and InFlight is closed when those are complete. Both are nil if
	// the entry will find the applied state.
	Preview  fsm.Machine
	InFlight <-chan struct{}
}

// Config holds the parts of a group that a [Proposer] uses.
type Config struct {
	Queue     *Queue
	Scripts   Scripts
	Waiters   Waiters
	Raft      *raftshim.Raft
	State     *applied.State
	Lead      *leadership.Tracker
	Terms     *leadership.Terms
	Admission *admission.Controller
	Tasks     *tasks.Tasks
	Log       *slog.Logger
	Clocks    leadership.Clocks

	// FeatureLevel returns the level to log with [fsm.SetLevel], or 0 if the group logs none.
	FeatureLevel func() int
	// WatchBudget returns the argument of [fsm.TrimWatches].
	WatchBudget func() int64
	// CommitTime, if not nil, records how long each entry took from its proposal until it was applied.
	CommitTime groupapi.Observer
	// ManyWaiters is the number of blocked calls in an entry above which the next entry uses a [preview]. Without one,
	// the proposer cannot tell which calls an entry in flight serves, and must repeat them all. With many calls, that
	// costs more than the preview.
	ManyWaiters int
}

// Proposer turns the queue into log entries. The goroutine of [Proposer.Run] owns its state.
type Proposer struct {
	cfg Config

	armedFor    atomic.Int64  // the key deadline for which the timer is set; also read by [Proposer.complete]
	awaiter     tasks.Standby // awaits an entry's outcome
	deferred    time.Duration // how long the next entry must wait for its turn, or 0
	last        *proposed     // the last entry
	preview     preview
	sent        time.Time // when the last entry was proposed
	ticked      time.Time // when the last tick (an entry without requests) was proposed
	leads       bool      // whether raft reports this replica as leader
	wantPreview bool      // the last entry had more than ManyWaiters blocked calls
}

// New returns a proposer, which proposes nothing until [Proposer.Run] is called.
func New(cfg Config) *Proposer { return &Proposer{cfg: cfg, awaiter: tasks.NewStandby()} }

// Run batches queued requests into entries while this replica is the leader, until the group stops. It never waits
// for a batch to fill: an entry takes the requests that have arrived by its turn. See [Queue.reserve].
func (p *Proposer) Run() {
	p.cfg.Tasks.Go(func() { p.awaiter.Run(p.cfg.Tasks.Ctx.Done()) })
	timer := time.NewTimer(pacer.Never)
	defer timer.Stop()
	for p.step(timer) {
	}
}

// Fail completes everything that waits for an entry with err. None of it was applied. Any goroutine may call it.
func (p *Proposer) Fail(err error) {
	p.cfg.Queue.fail(err)
	p.cfg.Scripts.Fail(err)
}

// step waits for one event and handles it. It returns false when the group stops.
func (p *Proposer) step(timer *time.Timer) bool {
	timer.Reset(p.nextTimeout())
	due := false // the timer asks for an entry, even if nothing is queued
	select {
	case <-p.cfg.Tasks.Ctx.Done():
		return false
	case p.leads = <-p.cfg.Raft.LeaderCh():
		p.cfg.Terms.RaftChanged(p.leads)
		return true
	case <-p.cfg.Queue.woken():
	case <-timer.C:
		// Check again: another entry may already have expired the keys or logged the clock.
		due = p.cfg.Lead.Current() == nil || p.sleep() == 0
	}

	if p.cfg.Lead.Current() == nil {
		p.Fail(groupapi.ErrNotLeader)
		if due && p.leads && p.cfg.Raft.State() == raft.Leader {
			p.cfg.Terms.Begin()
		}
		return true
	}

	p.deferred = p.cfg.Queue.reserve()
	if p.deferred == 0 && !p.send(due) {
		p.cfg.Queue.cancelReservation()
	}
	return true
}

// nextTimeout returns how long step may wait for an event. It also drops a preview that has expired.
func (p *Proposer) nextTimeout() time.Duration {
	timeout := p.deferred
	p.deferred = 0
	if timeout == 0 {
		timeout = p.sleep()
	}

	if p.preview.Machine != nil {
		if left := previewLifetime - time.Since(p.preview.created); left > 0 {
			return min(timeout, left)
		}
		p.preview = preview{}
	}
	return timeout
}

// sleep returns how long the proposer may sleep if nothing is queued: until a key expires, the clock must be
// logged, or the start of a term should be retried.
func (p *Proposer) sleep() time.Duration {
	lead := p.cfg.Lead.Current()
	next := p.cfg.State.NextDeadline()
	p.armedFor.Store(next)
	switch {
	case lead == nil && p.leads:
		return beginTermRetry
	case lead == nil, next == 0:
		return pacer.Never
	case p.cfg.Admission.DisksFull() != nil:
		return pacer.Never // the proposer is woken when space is freed
	}

	// A key expires once the clock has passed its deadline, hence the extra millisecond. Clamp before converting,
	// because a distant deadline would overflow a time.Duration.
	away := min(next+1-lead.Now(), clockLogInterval.Milliseconds())
	due := min(time.Duration(away)*time.Millisecond, clockLogInterval-time.Since(p.sent))
	return max(due, minTickInterval-time.Since(p.ticked), 0)
}

// rearm wakes the proposer if an entry has set a deadline earlier than the one that its timer is armed for.
func (p *Proposer) rearm() {
	next := p.cfg.State.NextDeadline()
	armed := p.armedFor.Load()
	if next != 0 && (armed == 0 || next < armed) {
		p.cfg.Queue.Wake()
	}
}
