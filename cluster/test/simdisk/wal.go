package simdisk

import (
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"slices"

	"phonond/cluster/internal/group/storage"

	"github.com/hashicorp/raft"
	"github.com/hashicorp/raft-wal/types"
)

// segmentSize is the size of raft-wal's segments, in bytes. It is small so that a short simulation rotates them
// often.
const segmentSize = 16 << 10

// segments is a raft-wal store on an in-memory file system. raft-wal keeps its metadata in a transactional
// bbolt file; here the metadata is replaced atomically.
type segments struct {
	dir string
	fs  *files
}

func newSegments(dir string) *segments { return &segments{dir: dir, fs: newFiles()} }

func (s *segments) path() string { return s.dir }

func (s *segments) fill(on bool) { s.fs.fill(on) }

func (s *segments) fail(err error) { s.fs.fail(err) }

func (s *segments) open() (*storage.Storage, error) {
	if err := os.MkdirAll(s.dir, 0o700); err != nil {
		return nil, err
	}
	log := slog.New(slog.DiscardHandler)
	kept, err := storage.OpenSnapshots(s.dir, log)
	if err != nil {
		return nil, err
	}
	w, err := storage.NewWAL(storage.WALConfig{
		Dir:          s.dir,
		Log:          log,
		Files:        s.fs,
		Meta:         metaStore{s.fs},
		SegmentBytes: segmentSize,
	})
	if err != nil {
		return nil, err
	}
	return &storage.Storage{Path: s.dir, Logs: syncRotation{w}, Stable: w, Snapshots: kept, Closer: w}, nil
}

// syncRotation is a log whose writes wait for any segment rotation that they trigger. raft-wal rotates in a
// background goroutine, which would make runs with the same seed differ.
type syncRotation struct{ *storage.WAL }

func (s syncRotation) StoreLogs(logs []*raft.Log) error {
	if err := s.WAL.StoreLogs(logs); err != nil {
		return err
	}
	beyond := logs[len(logs)-1].Index + 1
	return s.DeleteRange(beyond, beyond) // waits for the new segment, and deletes nothing
}

func (s syncRotation) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

func (s *segments) begin() { s.fs.record() }

// crash replaces the file system by a crash image. The old one fails all operations, because raft-wal may still
// be using it in the background.
func (s *segments) crash(rng *rand.Rand, when Tear) {
	states := s.fs.end()
	left := states[len(states)-1]
	switch when {
	case Lost:
		left = states[0]
	case Torn:
		left = states[rng.IntN(len(states))]
	}
	s.fs = left.afterCrash(rng)
}

// metaStore is raft-wal's store for its list of segments and for raft's votes.
type metaStore struct{ fs *files }

func (m metaStore) Load(string) (state types.PersistentState, err error) {
	err = m.fs.do(func() error {
		state = m.fs.list
		state.Segments = slices.Clone(state.Segments)
		return nil
	})
	return state, err
}

func (m metaStore) CommitState(state types.PersistentState) error {
	state.Segments = slices.Clone(state.Segments)
	return m.fs.do(func() error {
		m.fs.list = state
		m.fs.step()
		return nil
	})
}

func (m metaStore) GetStable(key []byte) (value []byte, err error) {
	err = m.fs.do(func() error {
		value = slices.Clone(m.fs.stable[string(key)])
		return nil
	})
	return value, err
}

func (m metaStore) SetStable(key, value []byte) error {
	return m.fs.do(func() error {
		m.fs.stable = maps.Clone(m.fs.stable)
		m.fs.stable[string(key)] = slices.Clone(value)
		m.fs.step()
		return nil
	})
}

func (m metaStore) Close() error { return nil }
