package group

import (
	"errors"
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/group/storage"

	"github.com/hashicorp/raft"
)

// disk is an in-memory storage with injectable faults. It journals every write, so that a test can restore the
// state between any two, as after a crash.
type disk struct {
	*raft.InmemStore
	snapshots raft.SnapshotStore

	mu       sync.Mutex
	journal  []func(*raft.InmemStore) error
	writeErr error         // if not nil, every write fails with this error
	hang     chan struct{} // if not nil, writes block until this channel is closed
	slow     time.Duration // how long a write takes
	read     func(uint64, *raft.Log) error
	rejected int // number of writes attempted while failWrites was in effect
}

func newDisk() *disk {
	return &disk{InmemStore: raft.NewInmemStore(), snapshots: storage.Memory().Snapshots}
}

func (d *disk) storage() *storage.Storage {
	return &storage.Storage{Path: "test-disk", Logs: d, Stable: d, Snapshots: d.snapshots}
}

// after returns a copy of the disk as it was after its first n writes.
func (d *disk) after(n int) *disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := newDisk()
	for _, write := range d.journal[:n] {
		if err := write(c.InmemStore); err != nil {
			panic(err)
		}
		c.journal = append(c.journal, write)
	}
	return c
}

func (d *disk) writes() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.journal)
}

var errDisk = errors.New("input/output error")

// failWrites makes all writes fail, including those that hang.
func (d *disk) failWrites() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.writeErr = errDisk
	d.release()
}

// setLatency makes every write take the given time.
func (d *disk) setLatency(each time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.slow = each
}

// stall makes all writes hang until repair is called.
func (d *disk) stall() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hang = make(chan struct{})
}

// onRead replaces the disk's GetLog with the given function, unless that is nil, until repair is called.
func (d *disk) onRead(read func(uint64, *raft.Log) error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.read = read
}

func (d *disk) repair() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.writeErr, d.read = nil, nil
	d.release()
}

// release unblocks the writes that stall made hang. d.mu must be held.
func (d *disk) release() {
	if d.hang != nil {
		close(d.hang)
		d.hang = nil
	}
}

func (d *disk) write(f func(*raft.InmemStore) error) error {
	d.mu.Lock()
	hang, slow := d.hang, d.slow
	d.mu.Unlock()
	if hang != nil {
		<-hang
	}
	time.Sleep(slow)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.writeErr != nil {
		d.rejected++
		return d.writeErr
	}
	d.journal = append(d.journal, f)
	return f(d.InmemStore)
}

func (d *disk) Set(k, v []byte) error {
	k, v = slices.Clone(k), slices.Clone(v)
	return d.write(func(s *raft.InmemStore) error { return s.Set(k, v) })
}

func (d *disk) SetUint64(k []byte, n uint64) error {
	k = slices.Clone(k)
	return d.write(func(s *raft.InmemStore) error { return s.SetUint64(k, n) })
}

func (d *disk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

func (d *disk) StoreLogs(ls []*raft.Log) error {
	kept := make([]*raft.Log, len(ls))
	for i, l := range ls {
		c := *l
		c.Data = slices.Clone(l.Data)
		kept[i] = &c
	}
	return d.write(func(s *raft.InmemStore) error { return s.StoreLogs(kept) })
}

func (d *disk) DeleteRange(from, to uint64) error {
	return d.write(func(s *raft.InmemStore) error { return s.DeleteRange(from, to) })
}

func (d *disk) GetLog(index uint64, l *raft.Log) error {
	d.mu.Lock()
	read := d.read
	d.mu.Unlock()
	if read != nil {
		return read(index, l)
	}
	return d.InmemStore.GetLog(index, l)
}
