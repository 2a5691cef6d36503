// Package watchdog decides whether a replica is stuck: its Raft loop or its apply loop has work, and makes no progress.
// Raft would not notice, because the library sends a leader's heartbeats from other goroutines. Package group runs one
// watchdog per replica. It never stops the process, and takes its verdict back when the loop moves again.
//
// Slow work is not stuck. Time is counted in ticks of this process, so a pause or a starved CPU counts for little.
// Waiting for the disk does not count, since that has a limit of its own. And an entry may take the state machine
// minutes, unless another replica has shown that it is quick. It gets more after each restart, so one that is merely
// slow on all replicas is applied in the end.
package watchdog

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/tasks"
)

const (
	// Limit is how long a loop may make no progress.
	Limit = 10 * time.Second
	// EntryLimit is the least time for an entry that no other replica has applied.
	EntryLimit = 3 * time.Minute
	// tick is the time between two samples.
	tick = time.Second
	// slowdown is how many times longer than another replica this one may take for an entry.
	slowdown = 4
)

// Config holds the parts of a group that a [Watchdog] uses. None of its functions may block, because whatever has
// stopped the loop may hold any lock.
type Config struct {
	// Activity is [raftshim.Raft.Activity].
	Activity func() raftshim.Activity
	// Locked reports whether the state's lock keeps readers out.
	Locked func() bool
	// AskApplied calls done with the applied index of each other replica that responds.
	AskApplied func(done func(index uint64))
	// Verdict is called with [Watchdog.Err] after every tick.
	Verdict func(stuck error)
}

// Watchdog watches the loops of one replica.
type Watchdog struct {
	cfg   Config
	stuck atomic.Pointer[error]
	// elsewhere is an index that another replica has applied. Responses overwrite it only with a higher one.
	elsewhere atomic.Uint64

	// Only Run uses these.
	last        raftshim.Activity
	raft, apply time.Duration // how long each loop has made no progress
	// entryCost is the most that another replica can have spent on the entry being computed; 0 if none has applied it.
	entryCost time.Duration
	// ageAtStart is how old that entry was when this replica began it.
	ageAtStart time.Duration
}

// New returns a watchdog, which does nothing until [Watchdog.Run] is called.
func New(cfg Config) *Watchdog { return &Watchdog{cfg: cfg} }

// Err says why the replica is stuck, or returns nil. It takes no lock.
func (w *Watchdog) Err() error {
	if err := w.stuck.Load(); err != nil {
		return *err
	}
	return nil
}

// Run watches until ctx is done.
func (w *Watchdog) Run(ctx context.Context) {
	for range tasks.Ticks(ctx, tick) {
		w.sample()
		err := w.judge()
		w.stuck.Store(&err)
		w.cfg.Verdict(err)
	}
}

// sample updates for how long each loop has made no progress.
func (w *Watchdog) sample() {
	now := w.cfg.Activity()
	applyMoved := now.ApplySteps != w.last.ApplySteps
	raftMoved := now.RaftSteps != w.last.RaftSteps
	w.last = now

	switch {
	case applyMoved || !now.Applying && !w.cfg.Locked():
		w.apply, w.entryCost = 0, 0
	case now.Executing != 0:
		w.apply += tick
		w.measureEntry(now)
	case !now.AwaitsIO:
		w.apply += tick
	}

	switch {
	case raftMoved || applyMoved:
		w.raft = 0
	case !now.AwaitsIO && !now.Applying: // the Raft loop waits for the apply loop if that is far behind
		w.raft += tick
	}
}

// measureEntry finds out whether another replica has applied the entry that this one is computing. That replica has
// then taken no longer than the entry's age. An old entry, as in a replay of the log, therefore gets much time, and more
// after each restart.
func (w *Watchdog) measureEntry(now raftshim.Activity) {
	age := min(time.Since(now.AppendedAt), maxAge)
	w.ageAtStart = age - w.apply
	switch {
	case w.entryCost > 0:
	case w.elsewhere.Load() >= now.Executing:
		w.entryCost = max(age, w.apply) // the leader's clock may be ahead
	default:
		w.cfg.AskApplied(w.noteApplied)
	}
}

// maxAge keeps the multiples of an entry's age from overflowing.
const maxAge = 24 * time.Hour

func (w *Watchdog) noteApplied(index uint64) {
	for known := w.elsewhere.Load(); known < index && !w.elsewhere.CompareAndSwap(known, index); {
		known = w.elsewhere.Load()
	}
}

func (w *Watchdog) judge() error {
	limit := Limit + w.last.SnapshotTime
	switch entry := w.last.Executing; {
	case w.raft >= limit:
		return fmt.Errorf("its Raft loop has made no progress for %v", w.raft)
	case w.apply < limit:
		return nil
	case entry == 0:
		return fmt.Errorf("its apply loop has made no progress for %v", w.apply)
	case w.entryCost > 0 && w.apply >= slowdown*w.entryCost:
		return fmt.Errorf("its apply loop has spent %v on entry %d, which another replica has applied", w.apply, entry)
	case w.entryCost == 0 && w.apply >= max(EntryLimit, 2*w.ageAtStart):
		return fmt.Errorf("its apply loop has spent %v on entry %d", w.apply, entry)
	}
	return nil
}
