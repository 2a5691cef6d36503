package simdisk

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"

	"phonond/cluster/internal/control/replicamanager"
	"phonond/cluster/internal/group/storage"

	"github.com/hashicorp/raft"
)

// part is the part of a volume that a write changes: the log store or the snapshots.
type part interface {
	// begin is called before the write that a power failure interrupts.
	begin()
	// crash reduces the part to what survives a power failure. Without a call of begin, the power fails between
	// two writes.
	crash(rng *rand.Rand, when Tear)
}

// medium holds the log and the votes of a store.
type medium interface {
	// The embedded crash method is called before the store is closed, so that closing writes nothing more.
	part
	path() string
	// open opens the log store and the snapshot store.
	open() (*storage.Storage, error)
	// fill sets whether the disk is full.
	fill(on bool)
	// fail makes the store's own syncs fail with err, until it is called with nil.
	fail(err error)
}

// volume is the data of one group on the disk.
type volume struct {
	disk      *Disk
	group     string
	log       medium
	snapshots *snapshotFiles
	open      *handle  // the volume's open handle; nil if it is not open
	failed    []change // writes that failed inside the store, with unknown effect
	// splitVote holds the values of raft's two keys for a vote.
	splitVote struct {
		term      uint64
		candidate []byte
	}
	// growProb is the probability that an append needs more space from the file system.
	growProb float64
}

func newVolume(d *Disk, name string) (*volume, error) {
	dir := filepath.Join(d.dir, name)
	v := &volume{disk: d, group: name, snapshots: &snapshotFiles{dir: filepath.Join(dir, snapshotDir)}}
	kind := d.kind
	if kind == Auto {
		kind = Kind(replicamanager.MixedLogStore(name))
	}
	switch kind {
	case Bolt:
		v.log = &boltFile{dir: dir}
		v.growProb = 1
	case WAL:
		v.log = newSegments(dir) // growProb stays 0: raft-wal preallocates its segments, and reports ENOSPC itself
	default:
		return nil, fmt.Errorf("simdisk: unknown store kind %q", d.kind)
	}
	v.log.fill(d.full)
	return v, nil
}

// openStorage opens the volume.
func (v *volume) openStorage() (*storage.Storage, error) {
	if v.open != nil {
		return nil, fmt.Errorf("%s: %w", v.group, ErrInUse)
	}
	s, err := v.log.open()
	if err != nil {
		return nil, err
	}
	for _, c := range v.failed {
		if c.done(s) {
			c.notify(v.disk.observer)
		}
	}
	v.failed = nil
	h := &handle{volume: v, Storage: s, over: make(chan struct{}), sinks: map[*sink]bool{}}
	v.open = h
	return &storage.Storage{Path: s.Path, Logs: h, Stable: h, Snapshots: snapshots{h}, Closer: h}, nil
}

// close closes the open handle, if any. The disk's mutex must be held.
func (v *volume) close() error {
	h := v.open
	if h == nil {
		return nil
	}
	v.open = nil
	h.reading.Lock()
	defer h.reading.Unlock()
	close(h.over)
	for s := range h.sinks {
		s.abandon()
	}
	return h.Storage.Closer.Close()
}

// crashAgain opens the volume and fails the power while the store recovers. The volume must be closed.
func (v *volume) crashAgain(rng *rand.Rand) {
	v.log.begin()
	s, err := v.log.open()
	v.log.crash(rng, Torn)
	if err == nil { // an error is ignored here; the next call of Disk.Storage returns it
		s.Closer.Close()
	}
}

// has reports whether change c is on the volume, which must be closed.
func (v *volume) has(c change) bool {
	v.log.fill(false) // let the store open for this inspection even if the disk is full
	defer func() { v.log.fill(v.disk.full) }()
	s, err := v.log.open()
	if err != nil {
		return false // the error is ignored here; the next call of Disk.Storage returns it
	}
	defer s.Closer.Close()
	return c.done(s)
}

// smallGrowProb is the probability that a small write needs more space. The stores never overwrite live data,
// but reuse free space in their files.
const smallGrowProb = 0.5

// handle is an open volume. It is valid from Storage until Close or a crash.
type handle struct {
	*storage.Storage // the underlying storage
	volume           *volume
	over             chan struct{} // closed when the handle is unusable
	reading          sync.RWMutex  // held by readers, so that the store is not closed meanwhile
	sinks            map[*sink]bool
}

func (h *handle) gone() bool {
	select {
	case <-h.over:
		return true
	default:
		return false
	}
}

// Close closes the storage, as a process exit does.
func (h *handle) Close() error {
	d := h.volume.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if h.gone() {
		return nil
	}
	return h.volume.close()
}

// read calls f, unless the handle has become unusable.
func read[T any](h *handle, f func() (T, error)) (v T, err error) {
	h.reading.RLock()
	defer h.reading.RUnlock()
	if h.gone() {
		return v, ErrGone
	}
	return f()
}

func (h *handle) FirstIndex() (uint64, error) { return read(h, h.Logs.FirstIndex) }
func (h *handle) LastIndex() (uint64, error)  { return read(h, h.Logs.LastIndex) }

func (h *handle) GetLog(index uint64, l *raft.Log) error {
	_, err := read(h, func() (struct{}, error) { return struct{}{}, h.Logs.GetLog(index, l) })
	return err
}

func (h *handle) Get(key []byte) ([]byte, error) {
	return read(h, func() ([]byte, error) { return h.Stable.Get(key) })
}

func (h *handle) GetUint64(key []byte) (uint64, error) {
	return read(h, func() (uint64, error) { return h.Stable.GetUint64(key) })
}

func (h *handle) StoreLog(l *raft.Log) error { return h.StoreLogs([]*raft.Log{l}) }

func (h *handle) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	last := logs[len(logs)-1]
	return h.volume.disk.write(h, change{
		on:       h.volume.log,
		growProb: h.volume.growProb,
		do:       func() error { return h.Logs.StoreLogs(logs) },
		done: func(s *storage.Storage) bool {
			var l raft.Log
			return s.Logs.GetLog(last.Index, &l) == nil && l.Term == last.Term
		},
		notify: func(o Observer) { o.LogsStored(h.volume.group, logs) },
	})
}

func (h *handle) DeleteRange(from, to uint64) error {
	return h.volume.disk.write(h, change{
		on:       h.volume.log,
		growProb: smallGrowProb,
		do:       func() error { return h.Logs.DeleteRange(from, to) },
		done: func(s *storage.Storage) bool {
			first, err1 := s.Logs.FirstIndex()
			last, err2 := s.Logs.LastIndex()
			return err1 == nil && err2 == nil && (last == 0 || last < from || first > to)
		},
		notify: func(o Observer) { o.LogsDeleted(h.volume.group, from, to) },
	})
}

func (h *handle) Set(key, value []byte) error {
	return h.volume.disk.write(h, change{
		on:       h.volume.log,
		growProb: smallGrowProb,
		do:       func() error { return h.Stable.Set(key, value) },
		done: func(s *storage.Storage) bool {
			got, err := s.Stable.Get(key)
			return err == nil && bytes.Equal(got, value)
		},
		notify: func(o Observer) { h.volume.notifySet(o, key, value) },
	})
}

func (h *handle) SetUint64(key []byte, n uint64) error {
	return h.volume.disk.write(h, change{
		on:       h.volume.log,
		growProb: smallGrowProb,
		do:       func() error { return h.Stable.SetUint64(key, n) },
		done: func(s *storage.Storage) bool {
			got, err := s.Stable.GetUint64(key)
			return err == nil && got == n
		},
		notify: func(o Observer) { h.volume.notifySetUint64(o, key, n) },
	})
}
