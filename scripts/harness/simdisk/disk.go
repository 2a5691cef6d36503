// Package simdisk is the disk of one simulated node. The log stores on it are the real ones, bbolt
// and raft-wal, and so are the snapshots. Only the medium below them is simulated: power failures in
// the middle of a write, writes that hang, are slow or fail, and a full disk.
//
// A power failure follows the rules on which the stores rely. Synced data stays. Of the data that
// was not synced, any sectors may be on the disk, in any order; each sector is written completely or
// not at all. If a file was synced once, its name is on the disk, too, as with ext4, XFS and btrfs.
//
// The package runs inside a testing/synctest bubble, and only tests use it. It writes only to the
// directory that it was given, which should be on a file system in memory.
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

	"phonond/cluster/storage"
)

// Kind is the kind of store for a group's log and votes.
type Kind string

const (
	Bolt Kind = "bolt" // raft-boltdb: one file, two syncs a write
	WAL  Kind = "wal"  // raft-wal: segments, one sync a write
)

// ErrGone is returned by everything that was opened before a power failure or before the storage
// was closed. It changes nothing on the disk any more.
var ErrGone = errors.New("simdisk: the power failed, or the storage was closed")

// ErrInUse is returned by [Disk.Storage] for a group whose storage is open.
var ErrInUse = errors.New("simdisk: the storage is open already")

// sector is the number of bytes that a disk writes completely or not at all.
const sector = 512

// total is the size of the disk in bytes that Free reports.
const total = 1 << 30

// Tear says how much of the last write before a power failure is on the disk.
type Tear int

const (
	Lost Tear = iota // nothing of it
	Torn             // any part, in any order: the write may be complete or not
	Done             // all of it, but the writer got no reply
)

func (t Tear) String() string { return [...]string{"lost", "torn", "done"}[t] }

// Disk is the disk of one node. Its methods are safe for concurrent use.
type Disk struct {
	dir  string
	kind Kind

	// mu is held during a write, which takes no virtual time. So the power fails between two
	// writes, or in the middle of the write that Arm has chosen.
	mu       sync.Mutex
	rng      *rand.Rand
	volumes  map[string]*volume
	observer Observer
	closed   bool

	armed int // the number of writes until the power fails; 0 if Arm was not called
	when  Tear
	then  func()
	calls sync.WaitGroup // the calls of then

	stall    chan struct{} // closed by Resume; nil while the disk does not hang
	min, max time.Duration // the shortest and longest time of a write
	fault    error
	full     bool
}

// New returns an empty disk that keeps its files in dir. The directory must exist and be empty, and
// should be on a file system in memory. rng decides what a power failure leaves; nobody else may
// use it from then on.
func New(dir string, kind Kind, rng *rand.Rand) *Disk {
	return &Disk{dir: dir, kind: kind, rng: rng, volumes: map[string]*volume{}, observer: nobody{}}
}

// Observe makes o the observer of all later writes.
func (d *Disk) Observe(o Observer) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.observer = o
}

// Storage opens the storage of a group with the data on the disk, as a node does at its start. The
// last one must have been closed, or have ended in a crash.
func (d *Disk) Storage(name string) (*storage.Storage, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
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
	return v.handOut()
}

// Crash is a power failure between two writes. Everything that was open is unusable.
func (d *Disk) Crash() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.crash(Done)
}

// Wipe replaces the disk by an empty one. Everything that was open is unusable.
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

// crash ends everything that is open, and changes the disk to what the power failure leaves. when
// says how much of the current write is on the disk.
func (d *Disk) crash(when Tear) {
	d.armed = 0
	for _, name := range slices.Sorted(maps.Keys(d.volumes)) { // in a fixed order, because each uses rng
		v := d.volumes[name]
		// The length of a bbolt file varies, and with it how many random numbers are needed. That
		// must not change the later decisions.
		rng := rand.New(rand.NewPCG(d.rng.Uint64(), d.rng.Uint64()))
		more := d.rng.IntN(again) == 0
		v.log.crash(rng, when)
		v.close()
		v.snapshots.crash(rng, when)
		if more {
			v.crashAgain(rng)
		}
	}
}

// again: one in so many power failures is followed by another one, during the start.
const again = 4

// Arm makes the power fail during the n-th write from now. A write is one call of StoreLogs,
// DeleteRange, Set or SetUint64, or Create of a snapshot store, or Write or Close of a snapshot,
// for any group of the node. That write returns ErrGone, and then() is called once, on a goroutine
// of its own, to stop the node. A crash before that write cancels it.
func (d *Disk) Arm(n int, when Tear, then func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.armed, d.when, d.then = max(n, 1), when, then
}

// Disarm cancels Arm, if the power has not failed yet.
func (d *Disk) Disarm() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.armed = 0
}

// Stall makes every write hang until Resume, a crash, or the end of its storage.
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

// Slow makes every write take between min and max; 0, 0 ends that.
func (d *Disk) Slow(min, max time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.min, d.max = min, max
}

// Fail makes every write return err; nil ends that. As with a failed fsync, it is unknown what is
// on the disk then: some of the writes are executed all the same.
func (d *Disk) Fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fault = err
}

// Fill makes the disk full, or ends that. While it is full, a write that needs space returns an
// error that is syscall.ENOSPC, perhaps after it has written a part.
func (d *Disk) Fill(on bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = on
	for _, v := range d.volumes {
		v.log.fill(on)
	}
}

// Free returns the free bytes and the size of the disk. Half of it is free, or nothing while the
// disk is full.
func (d *Disk) Free() (free, all uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.full {
		return 0, total
	}
	return total / 2, total
}

// Close closes everything that is open, waits for the calls that Arm has begun, and removes all
// files. The disk cannot be used afterwards.
func (d *Disk) Close() error {
	d.mu.Lock()
	d.closed, d.armed = true, 0
	for _, v := range d.volumes {
		v.close()
	}
	d.mu.Unlock()
	d.calls.Wait()
	return os.RemoveAll(d.dir)
}
