package storage

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// Memory returns an in-memory storage, for development clusters.
func Memory() *Storage {
	store := raft.NewInmemStore()
	return &Storage{Path: "memory", Logs: store, Stable: store, Snapshots: &memorySnapshots{}}
}

// memorySnapshots is a snapshot store that, like the file store, lists a snapshot only once it is complete.
// [raft.InmemSnapshotStore] replaces its snapshot in Create and ignores Cancel, so it serves here only as the
// buffer of a single snapshot.
type memorySnapshots struct {
	mu       sync.Mutex
	complete []*memorySnapshot // newest first
}

type memorySnapshot struct {
	raft.SnapshotSink
	buffer      *raft.InmemSnapshotStore
	store       *memorySnapshots
	term, index uint64
	ended       sync.Once // raft may close a sink that was already closed or cancelled
}

func (m *memorySnapshots) Create(
	v raft.SnapshotVersion,
	index, term uint64,
	c raft.Configuration,
	ci uint64,
	t raft.Transport,
) (raft.SnapshotSink, error) {
	buffer := raft.NewInmemSnapshotStore()
	sink, err := buffer.Create(v, index, term, c, ci, t)
	if err != nil {
		return nil, err
	}
	return &memorySnapshot{SnapshotSink: sink, buffer: buffer, store: m, term: term, index: index}, nil
}

func (m *memorySnapshots) List() (all []*raft.SnapshotMeta, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.complete {
		meta, err := s.buffer.List()
		if err != nil {
			return nil, err
		}
		all = append(all, meta...)
	}
	return all, nil
}

func (m *memorySnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.complete {
		if s.ID() == id {
			return s.buffer.Open(id)
		}
	}
	return nil, nil, fmt.Errorf("open snapshot %s: %w", id, fs.ErrNotExist)
}

func (m *memorySnapshots) add(s *memorySnapshot) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.complete = slices.Insert(m.complete, 0, s)
	slices.SortStableFunc(m.complete, func(a, b *memorySnapshot) int {
		return cmp.Or(cmp.Compare(b.term, a.term), cmp.Compare(b.index, a.index))
	})
	m.complete = slices.Delete(m.complete, min(keptSnapshots, len(m.complete)), len(m.complete))
}

func (s *memorySnapshot) Close() error {
	s.ended.Do(func() { s.store.add(s) })
	return nil
}

func (s *memorySnapshot) Cancel() error {
	s.ended.Do(func() {}) // keeps a later Close from publishing the snapshot
	return nil
}
