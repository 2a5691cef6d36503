package grouptest

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/storage"
)

// Disk is an in-memory storage with injectable faults. It journals every write, so that a test can restore the
// state between any two, as after a crash.
type Disk struct {
	*raft.InmemStore
	snapshots raft.SnapshotStore

	mu       sync.Mutex
	journal  []func(*raft.InmemStore) error
	writeErr error         // if not nil, every write fails with this error
	hang     chan struct{} // if not nil, writes block until this channel is closed
	slow     time.Duration // how long a write takes
	read     func(uint64, *raft.Log) error
	Rejected int // number of writes attempted while FailWrites was in effect
}

// NewDisk returns an empty disk without faults.
func NewDisk() *Disk {
	return &Disk{InmemStore: raft.NewInmemStore(), snapshots: storage.Memory().Snapshots}
}

func (d *Disk) storage() *storage.Storage {
	return &storage.Storage{Path: "test-disk", Logs: d, Stable: d, Snapshots: d.snapshots}
}

// After returns a copy of the disk as it was after its first n writes.
func (d *Disk) After(n int) *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := NewDisk()
	for _, write := range d.journal[:n] {
		if err := write(c.InmemStore); err != nil {
			panic(err)
		}
		c.journal = append(c.journal, write)
	}
	return c
}

// Writes returns how many writes have succeeded.
func (d *Disk) Writes() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.journal)
}

// ErrDisk is the error of a write after [Disk.FailWrites].
var ErrDisk = errors.New("input/output error")

// FailWrites makes all writes fail, including those that hang.
func (d *Disk) FailWrites() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.writeErr = ErrDisk
	d.release()
}

// SetLatency makes every write take the given time.
func (d *Disk) SetLatency(each time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.slow = each
}

// Stall makes all writes hang until Repair is called.
func (d *Disk) Stall() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.hang = make(chan struct{})
}

// OnRead replaces the disk's GetLog with the given function, unless that is nil, until Repair is called.
func (d *Disk) OnRead(read func(uint64, *raft.Log) error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.read = read
}

// Repair ends the disk's failures and stalls.
func (d *Disk) Repair() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.writeErr = nil
	d.read = nil
	d.release()
}

// release unblocks the writes that Stall made hang. d.mu must be held.
func (d *Disk) release() {
	if d.hang != nil {
		close(d.hang)
		d.hang = nil
	}
}

func (d *Disk) write(f func(*raft.InmemStore) error) error {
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
		d.Rejected++
		return d.writeErr
	}
	d.journal = append(d.journal, f)
	return f(d.InmemStore)
}

// Set implements [raft.StableStore].
func (d *Disk) Set(k, v []byte) error {
	k = slices.Clone(k)
	v = slices.Clone(v)
	return d.write(func(s *raft.InmemStore) error { return s.Set(k, v) })
}

// SetUint64 implements [raft.StableStore].
func (d *Disk) SetUint64(k []byte, n uint64) error {
	k = slices.Clone(k)
	return d.write(func(s *raft.InmemStore) error { return s.SetUint64(k, n) })
}

// StoreLog implements [raft.LogStore].
func (d *Disk) StoreLog(l *raft.Log) error { return d.StoreLogs([]*raft.Log{l}) }

// StoreLogs implements [raft.LogStore].
func (d *Disk) StoreLogs(ls []*raft.Log) error {
	kept := make([]*raft.Log, len(ls))
	for i, l := range ls {
		c := *l
		c.Data = slices.Clone(l.Data)
		kept[i] = &c
	}
	return d.write(func(s *raft.InmemStore) error { return s.StoreLogs(kept) })
}

// DeleteRange implements [raft.LogStore].
func (d *Disk) DeleteRange(from, to uint64) error {
	return d.write(func(s *raft.InmemStore) error { return s.DeleteRange(from, to) })
}

// GetLog implements [raft.LogStore].
func (d *Disk) GetLog(index uint64, l *raft.Log) error {
	d.mu.Lock()
	read := d.read
	d.mu.Unlock()
	if read != nil {
		return read(index, l)
	}
	return d.InmemStore.GetLog(index, l)
}
