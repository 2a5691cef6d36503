package raftshim

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/storage"
	"phonond/cluster/shared/atomicfile"
	"phonond/cluster/status"
)

// guardedSnapshots monitors snapshot writes. Unlike a log write, a snapshot may fail for lack of disk space
// without stopping the node, because nothing depends on it yet. Its partial files are then removed.
type guardedSnapshots struct {
	raft.SnapshotStore
	w   *guardedStore
	dir string // the snapshot directory; "" if snapshots are in memory

	// lock is held while a snapshot is created or removed. It is a channel because virtual time in tests does
	// not advance while a goroutine waits for a mutex.
	lock  chan struct{}
	open  map[string]bool // IDs of the snapshots being written
	begun time.Time       // when the last snapshot was created
}

func newGuardedSnapshots(s *storage.Storage, w *guardedStore) *guardedSnapshots {
	watched := &guardedSnapshots{
		SnapshotStore: s.Snapshots,
		w:             w,
		lock:          make(chan struct{}, 1),
		open:          map[string]bool{},
	}
	if _, files := s.Snapshots.(*raft.FileSnapshotStore); files {
		watched.dir = filepath.Join(s.Path, storage.SnapshotDir)
	}
	return watched
}

// stateFile is the library's name for the file with the content of a snapshot.
const stateFile = "state.bin"

// List returns the snapshots. The library silently omits those that it cannot open, so List first releases
// spare file descriptors.
func (s *guardedSnapshots) List() (list []*raft.SnapshotMeta, err error) {
	err = atomicfile.WithSpareDescriptors(func() error {
		list, err = s.SnapshotStore.List()
		return err
	})
	return list, err
}

// Open opens a snapshot. It saves an error in guardedStore.unreadable, because raft reports only that no
// snapshot could be read.
func (s *guardedSnapshots) Open(id string) (meta *raft.SnapshotMeta, r io.ReadCloser, err error) {
	err = atomicfile.RetryOpen(func() (err error) {
		meta, r, err = s.SnapshotStore.Open(id)
		return err
	})
	if err != nil {
		err = fmt.Errorf("snapshot %s: %w", id, err)
		s.w.mu.Lock()
		s.w.unreadable = err
		s.w.mu.Unlock()
	}
	return meta, r, err
}

// Create starts a new snapshot, unless the disk is full.
func (s *guardedSnapshots) Create(
	v raft.SnapshotVersion,
	index, term uint64,
	c raft.Configuration,
	ci uint64,
	t raft.Transport,
) (raft.SnapshotSink, error) {
	space := s.w.space()
	if space.Level == status.SpaceFull {
		return nil, ErrDiskFull
	}

	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	// The library names a snapshot's directory after its last entry and the current millisecond. Without this
	// pause, a local snapshot and one from the leader could get the same name.
	time.Sleep(time.Millisecond - time.Since(s.begun))
	defer func() { s.begun = time.Now() }()

	var sink raft.SnapshotSink
	err := s.write("creating a snapshot", func() error {
		return atomicfile.WithSpareDescriptors(func() (err error) {
			sink, err = s.SnapshotStore.Create(v, index, term, c, ci, t)
			return err
		})
	})
	if err != nil {
		return nil, errors.Join(err, s.removeFailed())
	}
	s.open[sink.ID()] = true
	return &guardedSink{SnapshotSink: sink, s: s, spare: min(space.Room/2, maxLogReserve)}, nil
}

// write performs one write to a snapshot. An error stops the node unless the disk is full, file descriptors are
// exhausted, or the file exists. The last can happen after the clock was set back, because snapshot names
// contain the time.
func (s *guardedSnapshots) write(what string, f func() error) error {
	err := s.w.tryWrite(what, f)
	harmless := isDiskFull(err) || atomicfile.IsOutOfDescriptors(err) || errors.Is(err, fs.ErrExist)
	if err != nil && !harmless {
		s.w.failOp(what, err)
	}
	return err
}

// removeFailed removes the files of failed snapshots. s.lock must be held.
func (s *guardedSnapshots) removeFailed() error {
	if s.dir == "" {
		return nil
	}
	return s.w.timed("removing a snapshot", func() error {
		list, err := atomicfile.Open(func() ([]os.DirEntry, error) { return os.ReadDir(s.dir) })
		if err != nil {
			return err
		}
		var errs []error
		for _, e := range list {
			id, failed := strings.CutSuffix(e.Name(), storage.TempSuffix)
			if !failed || s.open[id] {
				continue
			}
			path := filepath.Join(s.dir, e.Name())
			// The library may have left the file open. Then only truncating it frees its space.
			if err := os.Truncate(filepath.Join(path, stateFile), 0); !errors.Is(err, os.ErrNotExist) {
				errs = append(errs, err)
			}
			errs = append(errs, atomicfile.RetryOpen(func() error { return os.RemoveAll(path) }))
		}
		return errors.Join(errs...)
	})
}

// sync flushes the written part of a snapshot to disk. It reopens the file, because the library does not expose
// its handle.
func (s *guardedSnapshots) sync(id string) error {
	if s.dir == "" {
		return nil
	}
	return s.write("writing a snapshot", func() error {
		f, err := atomicfile.Open(func() (*os.File, error) {
			return os.OpenFile(filepath.Join(s.dir, id+storage.TempSuffix, stateFile), os.O_WRONLY, 0)
		})
		if err != nil {
			return err
		}
		return errors.Join(f.Sync(), f.Close())
	})
}

// done marks a snapshot as finished, and removes its files if it failed.
func (s *guardedSnapshots) done(id string, failed bool) error {
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	delete(s.open, id)
	if failed {
		return s.removeFailed()
	}
	return nil
}

// A snapshot leaves half of the free space to the log, up to maxLogReserve. Free space is rechecked after every
// spaceCheckBytes written.
const (
	maxLogReserve   = 256 << 20
	spaceCheckBytes = 1 << 20
)

// syncBytes is how much of a snapshot is written between two fsyncs. The log's fsyncs queue behind them, so
// each must be short. After each one, the writer yields the disk to the log for as long as the fsync took.
const syncBytes = 1 << 20

// guardedSink is a snapshot that is being written.
type guardedSink struct {
	raft.SnapshotSink
	s       *guardedSnapshots
	spare   uint64 // bytes of free space to leave to the log; the snapshot fails below that
	written int    // bytes written since free space was last checked
	dirty   int    // bytes written since the last fsync
}

func (k *guardedSink) Write(b []byte) (n int, err error) {
	k.written += len(b)
	if k.written >= spaceCheckBytes {
		k.written = 0
		if space := k.s.w.space(); space.Level == status.SpaceFull || space.Room < k.spare {
			return 0, ErrDiskFull
		}
	}

	err = k.s.write("writing a snapshot", func() (err error) {
		n, err = k.SnapshotSink.Write(b)
		return err
	})

	k.dirty += n
	if err == nil && k.dirty >= syncBytes {
		k.dirty = 0
		began := time.Now()
		err = k.s.sync(k.ID())
		time.Sleep(time.Since(began))
	}
	return n, err
}

func (k *guardedSink) Close() error {
	err := k.s.write("closing a snapshot", func() error {
		return atomicfile.WithSpareDescriptors(k.SnapshotSink.Close)
	})
	return errors.Join(err, k.s.done(k.ID(), err != nil))
}

// Cancel aborts the snapshot. The library still flushes its buffer, so a full disk is not an error here.
func (k *guardedSink) Cancel() error {
	err := k.s.w.timed("cancelling a snapshot", k.SnapshotSink.Cancel)
	if isDiskFull(err) {
		err = nil
	}
	return errors.Join(err, k.s.done(k.ID(), true))
}
