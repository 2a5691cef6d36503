// Package simdisk simulates the disk of one node. The log stores (bbolt and raft-wal) and the snapshot store
// are the real ones. Only the medium below them is simulated: power failures during a write, writes that hang,
// are slow or fail, and a full disk.
//
// A power failure honours the guarantees that the stores rely on. Synced data survives. Any subset of the
// unsynced sectors may survive, and each sector is written atomically. Once a file has been synced, its
// directory entry is durable too, as on ext4, XFS and btrfs.
//
// Only tests use the package, inside a testing/synctest bubble. It writes only to the directory that it is
// given, which should be on a tmpfs.
package simdisk

import (
	"errors"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/group/storage"
)

// Kind selects the store for a group's log and votes.
type Kind string

const (
	Bolt Kind = "bolt" // raft-boltdb: one file, two syncs per write
	WAL  Kind = "wal"  // raft-wal: segment files, one sync per write
	Auto Kind = "auto" // the default of a node: Bolt for the system group, WAL for the others
)

// ErrGone is returned by every store, sink and reader that was opened before a power failure or before its
// storage was closed. They cannot change the disk any more.
var ErrGone = errors.New("simdisk: the power failed, or the storage was closed")

// ErrInUse is returned by [Disk.Storage] for a group whose storage is open.
var ErrInUse = errors.New("simdisk: storage is already open")

// sector is the size of an atomic write, in bytes.
const sector = 512

// total is the disk size that Free reports, in bytes.
const total = 1 << 30

// Tear specifies how much of the write interrupted by a power failure survives.
type Tear int

const (
	Lost Tear = iota // none of the interrupted write survives
	Torn             // any subset of the interrupted write survives, possibly all
	Done             // the whole write survives, but the writer gets an error
)

func (t Tear) String() string { return [...]string{"lost", "torn", "done"}[t] }

// Disk is the disk of one node. Its methods are safe for concurrent use.
type Disk struct {
	dir  string
	kind Kind

	// mu is held during a write, which takes no virtual time. The power therefore fails either between two
	// writes, or during the write selected by Arm.
	mu       sync.Mutex
	rng      *rand.Rand
	volumes  map[string]*volume
	observer Observer
	closed   bool
	off      bool // from a power failure until PowerOn

	armed int // the number of writes until the power fails; 0 if not armed
	when  Tear
	then  func()
	calls sync.WaitGroup // running calls of the callback passed to Arm

	stall    chan struct{} // closed by Resume; nil unless the disk is stalled
	min, max time.Duration // the range of the write latency
	fault    error
	full     bool
}

// New returns an empty disk that keeps its files in dir, which must exist, be empty, and should be on a tmpfs.
// The disk takes ownership of rng, which decides what survives a power failure.
func New(dir string, kind Kind, rng *rand.Rand) *Disk {
	return &Disk{dir: dir, kind: kind, rng: rng, volumes: map[string]*volume{}, observer: nopObserver{}}
}

// Observe makes o the observer of all later writes.
func (d *Disk) Observe(o Observer) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.observer = o
}

// Storage opens the storage of a group, as a node does at startup. The group's previous storage must have been
// closed or lost in a crash. After a power failure, it returns ErrGone until [Disk.PowerOn].
func (d *Disk) Storage(name string) (*storage.Storage, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || d.off {
		return nil, ErrGone
	}
	v := d.volumes[name]
	if v == nil {
		var err error
		if v, err = newVolume(d, name); err != nil {
			return nil, err
		}
		d.volumes[name] = v
	}
	return v.openStorage()
}

// Crash simulates a power failure between two writes. All open storages become unusable.
func (d *Disk) Crash() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.crash(Done)
}

// PowerOn ends a power failure. Until then, the goroutines that outlive a crashed node cannot open a storage.
func (d *Disk) PowerOn() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.off = false
}

// Wipe cuts the power, and replaces the disk by an empty one.
func (d *Disk) Wipe() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.crash(Done)
	for name := range d.volumes {
		if err := os.RemoveAll(filepath.Join(d.dir, name)); err != nil {
			return err
		}
	}
	d.volumes = map[string]*volume{}
	return nil
}

// crash closes all volumes and discards what a power failure would lose. The Tear decides the fate of the write
// in progress.
func (d *Disk) crash(when Tear) {
	d.off = true
	d.armed = 0
	for _, name := range slices.Sorted(maps.Keys(d.volumes)) { // sorted for reproducibility, because each volume's crash draws from rng
		v := d.volumes[name]
		// A bbolt file's length varies, and so does the count of random numbers that its crash consumes. A
		// separate generator keeps later random choices reproducible.
		rng := rand.New(rand.NewPCG(d.rng.Uint64(), d.rng.Uint64()))
		more := d.rng.IntN(secondCrashOdds) == 0
		v.log.crash(rng, when)
		v.close()
		v.snapshots.crash(rng, when)
		if more {
			v.crashAgain(rng)
		}
	}
}

// One in secondCrashOdds power failures is followed by another one while the store recovers.
const secondCrashOdds = 4

// Arm schedules a power failure during the n-th write from now. A write is a call of StoreLogs, DeleteRange,
// Set or SetUint64, or of a snapshot's Create, Write or Close, for any group. That write returns ErrGone, and
// the callback runs once in a new goroutine to stop the node. An earlier crash cancels the schedule.
func (d *Disk) Arm(n int, when Tear, then func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.armed = max(n, 1)
	d.when = when
	d.then = then
}

// Disarm cancels the power failure scheduled by Arm, if it has not happened yet.
func (d *Disk) Disarm() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.armed = 0
}

// Stall makes every write block until Resume, a crash, or the closing of its storage.
func (d *Disk) Stall() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.stall == nil {
		d.stall = make(chan struct{})
	}
}

// Resume ends a Stall.
func (d *Disk) Resume() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.stall != nil {
		close(d.stall)
		d.stall = nil
	}
}

// Slow makes every write take between min and max. Slow(0, 0) removes the latency.
func (d *Disk) Slow(min, max time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.min = min
	d.max = max
}

// Fail makes every write return err, until it is called with nil. As after a failed fsync, some of these writes
// take effect anyway.
func (d *Disk) Fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fault = err
}

// Fill sets whether the disk is full. On a full disk, a write that needs space fails with syscall.ENOSPC,
// possibly after a partial write.
func (d *Disk) Fill(on bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = on
	for _, v := range d.volumes {
		v.log.fill(on)
	}
}

// Free returns the free and total bytes. The disk is half empty unless Fill has made it full.
func (d *Disk) Free() (free, all uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.full {
		return 0, total
	}
	return total / 2, total
}

// Close closes all storages, waits for the callbacks of Arm, and removes all files. The disk cannot be used
// afterwards.
func (d *Disk) Close() error {
	d.mu.Lock()
	d.closed = true
	d.armed = 0
	for _, v := range d.volumes {
		v.close()
	}
	d.mu.Unlock()
	d.calls.Wait()
	return os.RemoveAll(d.dir)
}
