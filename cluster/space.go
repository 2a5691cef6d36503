package cluster

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/storage"
)

// spaceEvery is how often a node checks its disk in the background. spaceFresh is how old the result
// may be before a write: another program can fill the last part of a disk within milliseconds.
const (
	spaceEvery = time.Second
	spaceFresh = time.Millisecond
)

// disk watches the free space of the data directory's file system.
type disk struct {
	dir     string
	low     uint64 // the setting disk.low; 0 if the disk is not watched
	reserve uint64
	stat    func() (free, total uint64, err error)
	log     *slog.Logger
	writes  storage.Disk // judges how long they take

	now  atomic.Pointer[storage.Space]
	seen atomic.Int64  // the time of the last check, ns since start
	hint chan struct{} // wakes watch when a write finds the disk full

	start time.Time
	mu    sync.Mutex // held to check the disk
	bad   bool       // the last check failed
}

// newDisk checks the disk for the first time. If stat is nil, the disk is not watched and always has
// room.
func newDisk(dir string, low, reserve uint64, stat func() (free, total uint64, err error), log *slog.Logger) *disk {
	d := &disk{dir: dir, low: low, reserve: reserve, stat: stat, log: log, hint: make(chan struct{}, 1), start: time.Now()}
	d.now.Store(&storage.Space{Free: 1 << 62, Room: 1 << 62})
	if stat == nil {
		d.low = 0
	}
	d.look()
	d.keepReserve()
	return d
}

func (d *disk) watched() bool { return d.low > 0 }

// marks are the amounts of free space, in bytes, at which the level changes.
type marks struct {
	full    uint64 // below this the disk is full: the node writes nothing
	low     uint64 // below this the disk is low: the data may not grow
	well    uint64 // from this on a low disk is OK again
	reserve uint64 // the length of the reserve
}

// A disk is low when its free space is below disk.low, or below an eighth of its size if that is less. It
// is full below an eighth of that mark. The space between the two marks is for commands that free space,
// and for their log entries. The space below the lower one is for votes, and for entries in flight.
const (
	lowPart  = 8
	fullPart = 8
	wellPart = 4 // this part more than low must be free, so that the level does not change back and forth
)

func (d *disk) marks(total uint64) marks {
	low := min(d.low, total/lowPart)
	// The reserve is at most half of low, so that a full disk does not look OK when the reserve is deleted.
	return marks{full: low / fullPart, low: low, well: low + low/wellPart, reserve: min(d.reserve, low/2)}
}

// logPart bounds the space for the logs: one part of so many is divided into equal shares, one for each
// group. The log of a group may have four times its share: one share of entries behind a snapshot, one
// of entries until the next snapshot, and two for followers that catch up. The files are twice as long
// as that, because bbolt fills its pages only by half.
const logPart = 32

// fit lowers the limits of a group to its share of a small disk. Log files never get shorter: once they
// fill the disk, it stays low.
func (d *disk) fit(l *group.Limits, groups int) {
	if !d.watched() {
		return
	}
	_, total, err := d.stat()
	if err != nil || total == 0 {
		return
	}
	share := int64(total / logPart / uint64(groups))
	l.TrailingBytes, l.SnapshotBytes = min(l.TrailingBytes, share), min(l.SnapshotBytes, share)
	l.CatchUpBytes = min(l.CatchUpBytes, 2*share)
}

// level returns the level for an amount of free space. It depends on the previous level.
func (m marks) level(free uint64, was storage.Level) storage.Level {
	switch {
	case free < m.full, free < 2*m.full && was == storage.SpaceFull:
		return storage.SpaceFull
	case free < m.low, free < m.well && was != storage.SpaceOK:
		return storage.SpaceLow
	}
	return storage.SpaceOK
}

// space returns the state of the disk. It checks the disk if the last result is too old, but does not
// wait for another goroutine that is checking.
func (d *disk) space() storage.Space {
	if d.watched() && time.Since(d.start).Nanoseconds()-d.seen.Load() > int64(spaceFresh) && d.mu.TryLock() {
		d.lookLocked()
		d.mu.Unlock()
	}
	now := *d.now.Load()
	now.Slow = d.writes.Slow()
	return now
}

func (d *disk) look() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lookLocked()
}

func (d *disk) lookLocked() {
	if !d.watched() {
		return
	}
	free, total, err := d.stat()
	d.seen.Store(time.Since(d.start).Nanoseconds())
	if err != nil {
		if !d.bad {
			d.log.Error("cannot read the free space of the disk", "dir", d.dir, "error", err)
		}
		d.bad = true
		return
	}
	d.bad = false
	was, m := *d.now.Load(), d.marks(total)
	now := storage.Space{Level: m.level(free, was.Level), Free: free}
	if free > m.full {
		now.Room = free - m.full
	}
	if free > m.low {
		now.Headroom = free - m.low
	}
	d.now.Store(&now)
	if now.Level == was.Level {
		return
	}
	switch now.Level {
	case storage.SpaceOK:
		d.log.Info("the disk has room again", "dir", d.dir, "free", free)
	case storage.SpaceLow:
		d.log.Warn("the disk is nearly full: this node accepts only commands that need no more space", "dir", d.dir, "free", free, "below", m.low)
	case storage.SpaceFull:
		d.log.Error("the disk is full: this node writes nothing until there is room", "dir", d.dir, "free", free, "below", m.full)
		select {
		case d.hint <- struct{}{}:
		default:
		}
	}
}

// watch checks the disk and keeps the reserve until ctx ends.
func (d *disk) watch(ctx context.Context) {
	if !d.watched() {
		return
	}
	t := time.NewTicker(spaceEvery)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		case <-d.hint:
		}
		d.look()
		d.keepReserve()
	}
}

// waitForRoom returns when the disk is no longer full. It waits because only an operator, or the
// program that fills the disk, can make room; a restart would not help.
func (d *disk) waitForRoom(ctx context.Context) error {
	var said time.Time
	for d.space().Level == storage.SpaceFull {
		if time.Since(said) > saySpaceEvery {
			said = time.Now()
			d.log.Error("waiting for room on the disk before the node starts", "dir", d.dir, "free", d.space().Free)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(spaceEvery):
		}
		d.look()
		d.keepReserve()
	}
	return nil
}

// saySpaceEvery is how often waitForRoom logs that it waits.
const saySpaceEvery = 30 * time.Second
