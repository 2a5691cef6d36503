package group

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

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
// this replica lags too far. It keeps the old state if the snapshot cannot be read completely.
func (a *applier) Restore(r io.ReadCloser) error {
	defer r.Close()
	start := time.Now()
	old := a.state.RLock()
	a.state.RUnlock() // only this goroutine changes the machine, so it may read it without the lock
	restored, err := old.CatchUp(untilStopped{Reader: r, stopped: a.stopped})
	if err != nil {
		return fmt.Errorf("snapshot in %s: %w", a.cfg.Storage.Path, err)
	}

	a.state.Lock()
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
		a.cfg.Outbox.Restored(restored.Index())
	}
	// At least 1, because 0 means that no snapshot was restored.
	a.stats.restored.Store(max(time.Since(start).Microseconds(), 1))
	return nil
}

// snapshot is a snapshot that is being written.
type snapshot struct {
	applier *applier
	s       fsm.Snapshot
	stall   time.Duration
}

// Persist writes the snapshot while entries are applied. If the group stops meanwhile, Persist
// returns an error.
func (s *snapshot) Persist(sink raft.SnapshotSink) error {
	start := time.Now()
	st := &s.applier.stats
	st.writingSnapshot.Store(true)
	defer st.writingSnapshot.Store(false)
	n, err := s.s.WriteTo(untilStopped{Writer: sink, stopped: s.applier.stopped})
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

// Release implements [raft.FSMSnapshot].
func (*snapshot) Release() {}
