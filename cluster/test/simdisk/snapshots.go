package simdisk

import (
	"errors"
	"io"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"

	"phonond/cluster/internal/group/storage"

	"github.com/hashicorp/raft"
)

// Names that raft's file snapshot store uses.
const (
	snapshotDir = "snapshots"
	unfinished  = ".tmp"
	stateFile   = "state.bin"
)

// snapshots is the snapshot store of a handle.
type snapshots struct{ h *handle }

func (s snapshots) List() ([]*raft.SnapshotMeta, error) { return read(s.h, s.h.Snapshots.List) }

func (s snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	var r io.ReadCloser
	meta, err := read(s.h, func() (meta *raft.SnapshotMeta, err error) {
		meta, r, err = s.h.Snapshots.Open(id)
		return meta, err
	})
	if err != nil {
		return nil, nil, err
	}
	return meta, source{ReadCloser: r, h: s.h}, nil
}

func (s snapshots) Create(
	version raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	created := &sink{h: s.h, index: index, term: term}
	err := s.h.volume.disk.write(s.h, change{
		on:       s.h.volume.snapshots,
		growProb: 1,
		do: func() (err error) {
			created.SnapshotSink, err = s.h.Snapshots.Create(version, index, term, c, ci, t)
			if err == nil {
				s.h.sinks[created] = true
			}
			return err
		},
		done:   func(*storage.Storage) bool { return false },
		notify: func(Observer) {},
	})
	if err != nil {
		return nil, err
	}
	return created, nil
}

// source is a snapshot that is being read.
type source struct {
	io.ReadCloser
	h *handle
}

func (s source) Read(b []byte) (int, error) {
	return read(s.h, func() (int, error) { return s.ReadCloser.Read(b) })
}

// sink is a snapshot that is being written.
type sink struct {
	raft.SnapshotSink
	h           *handle
	index, term uint64
}

func (s *sink) Write(b []byte) (n int, err error) {
	err = s.h.volume.disk.write(s.h, change{
		on:       s.h.volume.snapshots,
		growProb: 1,
		do: func() (err error) {
			n, err = s.SnapshotSink.Write(b)
			return err
		},
		half:   func() { n, _ = s.SnapshotSink.Write(b[:len(b)/2]) },
		done:   func(*storage.Storage) bool { return false },
		notify: func(Observer) {},
	})
	return n, err
}

func (s *sink) Close() error {
	err := s.h.volume.disk.write(s.h, change{
		on:       s.h.volume.snapshots,
		growProb: 1,
		do: func() error {
			delete(s.h.sinks, s)
			return s.SnapshotSink.Close()
		},
		half: func() {
			delete(s.h.sinks, s)
			s.SnapshotSink.Cancel()
		},
		done: func(opened *storage.Storage) bool {
			_, r, err := opened.Snapshots.Open(s.ID())
			if err == nil {
				err = r.Close()
			}
			return err == nil
		},
		notify: func(o Observer) { o.SnapshotStored(s.h.volume.group, s.index, s.term) },
	})
	return err
}

// Cancel removes the snapshot, unless this storage has crashed: the files then belong to the reopened storage.
func (s *sink) Cancel() error {
	d := s.h.volume.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if s.h.gone() {
		return ErrGone
	}
	delete(s.h.sinks, s)
	return s.SnapshotSink.Cancel()
}

// abandon closes an unfinished snapshot's files but leaves them on disk. Only Cancel closes them, and it also
// removes their directory, so the directory is renamed first.
func (s *sink) abandon() {
	dir := filepath.Join(s.h.volume.snapshots.dir, s.ID())
	os.Rename(dir+unfinished, dir+"-left"+unfinished)
	s.SnapshotSink.Cancel()
}

// snapshotFiles is the directory of snapshots.
type snapshotFiles struct {
	dir    string
	before string // path of a copy of the directory from before the interrupted write; "" if that write was elsewhere
}

func (f *snapshotFiles) begin() {
	f.before = f.dir + ".before"
	must(merge(f.before, f.dir, nil))
}

func (f *snapshotFiles) crash(rng *rand.Rand, when Tear) {
	if f.before != "" {
		switch {
		case when == Lost, when == Torn && rng.IntN(2) == 0:
			must(os.RemoveAll(f.dir))
			must(os.Rename(f.before, f.dir))
		case when == Torn: // the interrupted write was removing older snapshots
			must(merge(f.dir, f.before, rng))
			fallthrough
		default:
			must(os.RemoveAll(f.before))
		}
		f.before = ""
	}
	must(tear(f.dir, rng))
}

// merge hard-links the files of the source directory into the destination. Given a random generator, it links
// only a random subset, and skips unfinished snapshots.
func merge(to, from string, some *rand.Rand) error {
	return filepath.WalkDir(from, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		target := filepath.Join(to, strings.TrimPrefix(path, from))
		switch {
		case e.IsDir() && some != nil && strings.HasSuffix(path, unfinished):
			return filepath.SkipDir
		case e.IsDir():
			return os.MkdirAll(target, 0o700)
		case some == nil || some.IntN(2) == 0:
			if err := os.Link(path, target); !errors.Is(err, os.ErrExist) {
				return err
			}
		}
		return nil
	})
}

// tear truncates the files of unfinished snapshots, which have not been synced.
func tear(dir string, rng *rand.Rand) error {
	states, err := filepath.Glob(filepath.Join(dir, "*"+unfinished, stateFile))
	if err != nil {
		return err
	}
	for _, path := range states {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		if err := os.Truncate(path, rng.Int64N(info.Size()+1)); err != nil {
			return err
		}
	}
	return nil
}

// must panics on an error from the real file system.
func must(err error) {
	if err != nil {
		panic("simdisk: " + err.Error())
	}
}
