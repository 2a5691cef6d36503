package group

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/lockstats"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/group/reads"
	"phonond/cluster/internal/group/sessions"
	"phonond/cluster/internal/group/waiters"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// applier is the state machine that raft sees. It applies committed entries, and tells the components what they
// changed.
type applier struct {
	cfg        *Config
	log        *slog.Logger
	stopped    context.Context
	raft       *raftshim.Raft
	state      *applied.State
	lead       *leadership.Tracker
	locks      *lockstats.Tracker
	waiters    *waiters.Service
	sessions   *sessions.Expirer
	everywhere *reads.Everywhere
	abort      func(error) // see [Group.abort]

	feed  changeBatch             // guarded by the state's lock
	watch atomic.Pointer[watcher] // the callbacks registered by [Group.Watch]
	stats counters

	// Only Apply uses these.
	decoder oplog.Decoder
	entry   Applied
}

var _ raft.ConfigurationStore = (*applier)(nil)

type watcher struct {
	changed  func(db int, key string)
	replaced func()
}

// Apply applies a committed entry, and returns an [applied.Result] or an error. Raft calls it sequentially.
func (a *applier) Apply(l *raft.Log) any {
	a.raft.AwaitDurable(l.Index)
	result, err := a.apply(l)
	if err != nil {
		return err
	}
	a.waiters.ServeReadyKeys()
	a.state.NoteApplied(l.Index)
	a.reportEvents(l)
	return result
}

// apply does the part of Apply that needs the state's lock.
func (a *applier) apply(l *raft.Log) (result applied.Result, err error) {
	e, size, err := applied.DecodeWith(a.raft, l, a.decoder.Decode)
	defer a.decoder.Release()

	m := a.state.Lock()
	defer a.state.Unlock()
	if a.state.Failed() || a.raft.Err() != nil {
		return result, groupapi.ErrStopped
	}
	if err != nil {
		return result, a.fail(l, err)
	}

	result, err = a.execute(m, l, e)
	if err != nil {
		return result, a.fail(l, err)
	}

	a.feed.flush(a.cfg.Feed)
	a.refresh()
	a.entry = Applied{Index: l.Index, Events: m.TakeEvents()}
	a.locks.Follow(m, a.lead.Led(l.Term))

	a.stats.bytes.Add(int64(size))
	a.stats.entries.Add(1)
	a.stats.requests.Add(int64(len(e.Requests)))
	return result, nil
}

// execute runs an entry on the state machine, and ties the cluster clock to the entry's arrival.
func (a *applier) execute(m fsm.Machine, l *raft.Log, e *oplog.Entry) (result applied.Result, err error) {
	clockBefore := m.Clock()
	began := time.Now()
	a.feed.wanted = a.cfg.Feed != nil && a.lead.Led(l.Term) && a.cfg.Feed.HasSubscribers()
	// An entry records the term and the epoch for which it was built. If an election or a change of epoch has come in
	// between, the state machine ignores its requests.
	result.Void = e.Term != l.Term || e.Epoch != m.Epoch()
	a.raft.NoteExecuting(l)
	result.Outcomes, err = a.applyTraced(m, l, e)
	a.raft.NoteExecuting(nil)
	groupapi.ObserveSince(a.cfg.Timers.Apply, began)

	appliedRequests := len(e.Requests) > 0 && !result.Void
	if m.Clock() > clockBefore || appliedRequests {
		a.state.NoteArrival(l.Index, a.raft.ArrivalTime(l.Index))
	}
	return result, err
}

// fail stops the replica because it cannot apply an entry, and returns the error for raft. The state's lock is held.
func (a *applier) fail(l *raft.Log, err error) error {
	if a.state.Fail() {
		a.lead.Abandon() // before the lock is released, so that no new request sees a partly applied entry
		go a.abort(fmt.Errorf("entry %d in %s: %w", l.Index, a.cfg.Storage.Path, err))
	}
	return groupapi.ErrStopped
}

// reportEvents passes the events of an entry to the outbox.
func (a *applier) reportEvents(l *raft.Log) {
	e := a.entry
	a.entry = Applied{}
	// The first entries of a term precede its period, and the last ones may follow the loss of the leadership.
	if (a.lead.Led(l.Term) || a.raft.State() == raft.Leader) && a.raft.CurrentTerm() == l.Term {
		e.Term = l.Term
	}
	if a.cfg.Outbox != nil {
		a.cfg.Outbox.Applied(e)
	}
}

// applyTraced applies an entry to the state machine.
func (a *applier) applyTraced(m fsm.Machine, l *raft.Log, e *oplog.Entry) ([]fsm.Outcome, error) {
	if a.cfg.Tracer == nil {
		return m.Apply(l.Index, l.Term, e)
	}
	traced := a.cfg.Tracer.Applying(m, e, a.raft.State(), a.raft.CurrentTerm())
	outcomes, err := m.Apply(l.Index, l.Term, e)
	if err == nil {
		traced()
	}
	return outcomes, err
}

// refresh runs under the state's lock, after an entry or a snapshot has changed the state.
func (a *applier) refresh() {
	if a.state.Refresh() {
		a.everywhere.Renew()
	}
}

// newMachine returns an empty state machine that reports to the components. Its callbacks run under the state's lock.
func (a *applier) newMachine() fsm.Machine {
	cfg := a.cfg.Machine
	cfg.Changed = a.changed
	cfg.Replaced = a.feed.replaced
	cfg.Swapped = a.swapped
	cfg.SessionChanged = a.sessionChanged
	cfg.Now = a.lead.Now
	cfg.Queue = a.waiters.InQueue
	cfg.Contended = a.waiters.Contended
	cfg.Hottest = a.hottest
	return fsm.New(cfg)
}

// changed is the state machine's callback for each key that an entry stores or deletes.
func (a *applier) changed(db int, key string, by string) {
	defer func() {
		// Recover here, or the state machine would blame the command and roll it back on this replica only.
		if p := recover(); p != nil {
			a.cfg.Fatal(fmt.Errorf("group %s: panic while reporting a key change (a bug in phonond): %v\n%s",
				a.cfg.Name, p, debug.Stack()))
		}
	}()

	a.waiters.KeyChanged(db, key)
	a.feed.changed(key, by)
	if w := a.watch.Load(); w != nil {
		w.changed(db, key)
	}
}

// swapped implements [fsm.Config.Swapped].
func (a *applier) swapped(one, other int) {
	a.waiters.Swapped(one, other)
	if w := a.watch.Load(); w != nil && one != other {
		w.replaced()
	}
}

// sessionChanged implements [fsm.Config.SessionChanged].
func (a *applier) sessionChanged(s fsm.Session, ended bool) {
	a.sessions.Changed(s, ended)
	if ended {
		a.waiters.SessionEnded(s.ID)
	}
}

// hottest implements [fsm.Config.Hottest].
func (a *applier) hottest(n int) []resp.Value {
	waiting := func(k applied.Key) int { return len(a.waiters.InQueue(k.DB, k.Name)) }
	return a.locks.Hottest(n, waiting)
}

// StoreConfiguration is called for membership changes. The state machine does not store the
// members. But without this method, raft could not take a snapshot right after such a change.
func (a *applier) StoreConfiguration(index uint64, _ raft.Configuration) {
	a.state.NoteApplied(index)
}

// changeBatch collects the changes of one entry for the [Feed].
type changeBatch struct {
	wanted bool // this replica proposed the entry, and the feed has subscribers
	keys   []command.KeyChange
	all    bool // any key may have changed
}

func (f *changeBatch) changed(key, by string) {
	if f.wanted {
		f.keys = append(f.keys, command.KeyChange{Key: key, By: by})
	}
}

func (f *changeBatch) replaced() { f.all = f.wanted }

// flush passes the keys changed by the entry that was just applied to the feed.
func (f *changeBatch) flush(to Feed) {
	if len(f.keys) > 0 || f.all {
		to.Changed(f.keys, f.all)
	}
	f.keys = nil
	f.all = false
}
