package group

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
)

// Snapshot copies the state between two entries. Raft then calls Persist, which writes the copy
// while further entries are applied.
func (a *applier) Snapshot() (raft.FSMSnapshot, error) {
	start := time.Now()
	m := a.state.Lock()
	defer a.state.Unlock()
	if a.state.Failed() {
		return nil, groupapi.ErrStopped
	}
	s := &snapshot{applier: a, s: m.Snapshot()}
	s.stall = time.Since(start)
	return s, nil
}

// Restore replaces the state with a snapshot: the newest local one at startup, or later one from the leader if
// this replica lags too far.
func (a *applier) Restore(r io.ReadCloser) error {
	defer r.Close()
	start := time.Now()
	restored, err := a.load(r)
	if err != nil {
		err = fmt.Errorf("snapshot in %s: %w", a.cfg.Storage.Path, err)
		if a.state.Unloaded() {
			a.failUnloaded(err)
		}
		return err
	}

	a.state.LockLoaded()
	defer a.state.Unlock()
	a.locks.Restored(restored)
	a.state.Replace(restored)
	a.refresh()
	if c := a.cfg.Machine.Changes; c != nil {
		c.Restart(restored)
	}
	if w := a.watch.Load(); w != nil {
		w.replaced()
	}
	if a.cfg.Outbox != nil {
		a.cfg.Outbox.Restored(restored.Index(), restored.LastEventIndex())
	}
	// At least 1, because 0 means that no snapshot was restored.
	a.stats.restored.Store(max(time.Since(start).Microseconds(), 1))
	return nil
}

// load reads a snapshot into a new machine. If the node has room for two states, it keeps the old one, which stays
// valid after an error. Otherwise it unloads the old one first.
func (a *applier) load(r io.Reader) (fsm.Machine, error) {
	// Only this goroutine changes the machine, so it may read it without the lock.
	current := func() fsm.Machine {
		defer a.state.RUnlock()
		return a.state.RLockPosition()
	}
	if a.state.Failed() || a.stopped.Err() != nil {
		return nil, groupapi.ErrStopped
	}
	size := current().Bytes()
	if size <= a.cfg.SpareBytes() {
		return current().CatchUp(untilStopped{Reader: r, stopped: a.stopped})
	}

	a.log.Info("freeing the state to make room for a snapshot", "bytes", size)
	a.state.Unload()
	runtime.GC() // otherwise the next collection is due only when the heap has grown further
	// A shutdown does not interrupt this, because the state's users wait for it.
	return current().CatchUp(r)
}

// failUnloaded stops a replica that has no state left. After a restart, it builds one from its disk. The state's users
// go on waiting until the replica is closed, so that they act on nothing meanwhile.
func (a *applier) failUnloaded(err error) {
	if a.state.Fail() {
		a.state.End(groupapi.ErrStopped)
		go a.cfg.Fatal(fmt.Errorf("group %s: %w", a.cfg.Name, err))
	}
	context.AfterFunc(a.stopped, func() {
		a.state.LockLoaded()
		a.state.Unlock()
	})
}

// These end a snapshot that is being written, because it keeps the old state in memory.
var (
	errSuperseded = errors.New("a snapshot from the leader supersedes it")
	errExhausted  = errors.New("it keeps too much in memory that has since been deleted or overwritten")
)

// snapshot is a snapshot that is being written.
type snapshot struct {
	applier *applier
	s       fsm.Snapshot
	stall   time.Duration
}

// Persist writes the snapshot while entries are applied. If the group stops, unloads its state or runs out of memory
// meanwhile, Persist returns an error.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	start := time.Now()
	st := &s.applier.stats
	st.writingSnapshot.Store(true)
	defer st.writingSnapshot.Store(false)
	w := whileRoom{Writer: sink, state: s.applier.state, exhausted: s.applier.cfg.WatchGrowth()}
	n, err := s.s.WriteTo(untilStopped{Writer: w, stopped: s.applier.stopped})
	if err != nil {
		return errors.Join(err, sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return err
	}

	st.snapshotBytes.Store(n)
	st.snapshotStall.Store(s.stall.Microseconds())
	st.snapshotTook.Store(time.Since(start).Microseconds())
	st.snapshots.Add(1)
	s.applier.log.Info("snapshot written",
		"index", s.s.Index(), "bytes", n, "stall", s.stall, "took", time.Since(start))
	return nil
}

// WritingSnapshot reports whether the replica is writing a snapshot, which keeps old values in memory.
func (g *Group) WritingSnapshot() bool { return g.applier.stats.writingSnapshot.Load() }

// untilStopped wraps a snapshot's reader or writer. It fails once the group stops, so that shutdown does not
// wait for the rest of the snapshot.
type untilStopped struct {
	io.Writer
	io.Reader
	stopped context.Context
}

func (u untilStopped) Write(b []byte) (int, error) {
	if u.stopped.Err() != nil {
		return 0, groupapi.ErrStopped
	}
	return u.Writer.Write(b)
}

func (u untilStopped) Read(b []byte) (int, error) {
	if u.stopped.Err() != nil {
		return 0, groupapi.ErrStopped
	}
	return u.Reader.Read(b)
}

// whileRoom wraps a snapshot's writer. It fails once the node needs the memory that the snapshot keeps alive.
type whileRoom struct {
	io.Writer
	state     *applied.State
	exhausted func() bool
}

func (w whileRoom) Write(b []byte) (int, error) {
	switch {
	case w.state.Unloaded():
		return 0, errSuperseded
	case w.exhausted():
		return 0, errExhausted
	}
	return w.Writer.Write(b)
}

// Release implements [raft.FSMSnapshot].
func (*snapshot) Release() {}
