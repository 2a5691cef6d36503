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

	"phonond/cluster/storage"
	"phonond/cluster/storage/atomicfile"
)

// guardedSnapshots watches the writes of snapshots. A failed write to the log stops the node. But a
// snapshot may fail for want of disk space, because nothing depends on the snapshot yet. In that
// case its remains are removed.
type guardedSnapshots struct {
	raft.SnapshotStore
	w   *guardedStore
	dir string // the directory of the snapshots, "" if they are in memory

	// The channel turn holds a token while a snapshot is created or removed. A mutex would not do for
	// the tests with a virtual clock: that clock stands still while a goroutine waits for a mutex.
	lock  chan struct{}
	open  map[string]bool // the ids of the snapshots that are being written
	begun time.Time       // when the last snapshot was created
}

func newGuardedSnapshots(s *storage.Storage, w *guardedStore) *guardedSnapshots {
	watched := &guardedSnapshots{SnapshotStore: s.Snapshots, w: w, lock: make(chan struct{}, 1), open: map[string]bool{}}
	if _, files := s.Snapshots.(*raft.FileSnapshotStore); files {
		watched.dir = filepath.Join(s.Path, storage.SnapshotDir)
	}
	return watched
}

// stateFile is the library's name for the file with the content of a snapshot.
const stateFile = "state.bin"

// List returns the snapshots. The library leaves out snapshots that it cannot open. So List first
// frees spare file descriptors, and no snapshot is left out for want of a descriptor.
func (s *guardedSnapshots) List() (list []*raft.SnapshotMeta, err error) {
	err = atomicfile.WithSpareDescriptors(func() error {
		list, err = s.SnapshotStore.List()
		return err
	})
	return list, err
}

// Open opens a snapshot. If that fails, Open also stores the error in the field unreadable, because
// raft reports only that no snapshot could be read.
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

// Create creates a snapshot, to be written by the caller.
func (s *guardedSnapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, t raft.Transport) (raft.SnapshotSink, error) {
	space := s.w.space()
	if space.Level == storage.SpaceFull {
		return nil, ErrDiskFull
	}
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	// The library names the directory of a snapshot by the last entry and the present millisecond.
	// Without this pause, a snapshot that this replica takes and a snapshot that it receives from the
	// leader could get the same directory.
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

// write runs one write to a snapshot. An error stops the node, with three exceptions: no space, no
// free file descriptor, and a file that exists already. A file can exist already if the clock was
// set back, because the name of a snapshot contains the time.
func (s *guardedSnapshots) write(what string, f func() error) error {
	err := s.w.tryWrite(what, f)
	if err != nil && !isDiskFull(err) && !atomicfile.IsOutOfDescriptors(err) && !errors.Is(err, fs.ErrExist) {
		s.w.failOp(what, err)
	}
	return err
}

// removeFailed removes the remains of failed snapshots. The caller has put its token into the channel
// s.turn.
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
			// The library may have left the file open. In that case removing the file does not free its
			// space, but truncating it does.
			if err := os.Truncate(filepath.Join(path, stateFile), 0); !errors.Is(err, os.ErrNotExist) {
				errs = append(errs, err)
			}
			errs = append(errs, atomicfile.RetryOpen(func() error { return os.RemoveAll(path) }))
		}
		return errors.Join(errs...)
	})
}

// sync syncs the written part of a snapshot to the disk. It opens the file again, because the
// library gives no access to the file that it has open.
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

// The method done is called when a snapshot is complete or has failed. It removes the remains of a
// failed snapshot.
func (s *guardedSnapshots) done(id string, failed bool) error {
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	delete(s.open, id)
	if failed {
		return s.removeFailed()
	}
	return nil
}

// A snapshot leaves some space to the log: half of the free space, or maxLogReserve if that is less.
// The free space is checked whenever spaceCheckBytes more bytes of the snapshot are written.
const (
	maxLogReserve   = 256 << 20
	spaceCheckBytes = 1 << 20
)

// syncBytes is how many bytes of a snapshot are written between two syncs. The log's syncs wait for those of a snapshot, so
// each has to be short. After each, the disk is left to the log for as long as the sync took.
const syncBytes = 1 << 20

// guardedSink is a snapshot that is being written.
type guardedSink struct {
	raft.SnapshotSink
	s       *guardedSnapshots
	spare   uint64
	written int // bytes since the free space was checked
	dirty   int // bytes since the last sync
}

func (k *guardedSink) Write(b []byte) (n int, err error) {
	if k.written += len(b); k.written >= spaceCheckBytes {
		k.written = 0
		if space := k.s.w.space(); space.Level == storage.SpaceFull || space.Room < k.spare {
			return 0, ErrDiskFull
		}
	}
	err = k.s.write("writing a snapshot", func() (err error) {
		n, err = k.SnapshotSink.Write(b)
		return err
	})
	if k.dirty += n; err == nil && k.dirty >= syncBytes {
		k.dirty = 0
		began := time.Now()
		err = k.s.sync(k.ID())
		time.Sleep(time.Since(began))
	}
	return n, err
}

func (k *guardedSink) Close() error {
	err := k.s.write("closing a snapshot", func() error { return atomicfile.WithSpareDescriptors(k.SnapshotSink.Close) })
	return errors.Join(err, k.s.done(k.ID(), err != nil))
}

// Cancel gives up a snapshot. The library still writes its buffer to the file. If the disk has no
// room for the buffer, that does not matter.
func (k *guardedSink) Cancel() error {
	err := k.s.w.timed("giving up a snapshot", k.SnapshotSink.Cancel)
	if isDiskFull(err) {
		err = nil
	}
	return errors.Join(err, k.s.done(k.ID(), true))
}
