package storage

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

// spaceEvery is how often a node checks its disk in the background. spaceFresh is how old the result
// may be before a write: another program can fill the last part of a disk within milliseconds.
const (
	spaceEvery = time.Second
	spaceFresh = time.Millisecond
)

// SpaceMonitor watches the free space of the data directory's file system.
type SpaceMonitor struct {
	dir     string
	low     uint64 // the setting disk.low; 0 if the disk is not watched
	reserve uint64
	stat    func() (free, total uint64, err error)
	log     *slog.Logger
	Writes  SlowDiskDetector // judges how long they take

	now  atomic.Pointer[Space]
	seen atomic.Int64  // the time of the last check, ns since start
	hint chan struct{} // wakes watch when a write finds the disk full

	start time.Time
	mu    sync.Mutex // held to check the disk
	bad   bool       // the last check failed
}

// NewSpaceMonitor checks the disk for the first time. If stat is nil, the disk is not watched and always has
// room.
func NewSpaceMonitor(dir string, low, reserve uint64, stat func() (free, total uint64, err error), log *slog.Logger) *SpaceMonitor {
	d := &SpaceMonitor{dir: dir, low: low, reserve: reserve, stat: stat, log: log, hint: make(chan struct{}, 1), start: time.Now()}
	d.now.Store(new(UnlimitedSpace()))
	if stat == nil {
		d.low = 0
	}
	d.look()
	d.keepReserve()
	return d
}

func (d *SpaceMonitor) Enabled() bool { return d.low > 0 }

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

func (d *SpaceMonitor) marks(total uint64) marks {
	low := min(d.low, total/lowPart)
	// The reserve is at most half of low, so that a full disk does not look OK when the reserve is deleted.
	return marks{full: low / fullPart, low: low, well: low + low/wellPart, reserve: min(d.reserve, low/2)}
}

// logFraction bounds the space for the logs: one part of so many is divided into equal shares, one for each
// group. The log of a group may have four times its share: one share of entries behind a snapshot, one
// of entries until the next snapshot, and two for followers that catch up. The files are twice as long
// as that, because bbolt fills its pages only by half.
const logFraction = 32

// level returns the level for an amount of free space. It depends on the previous level.
func (m marks) level(free uint64, was Level) Level {
	switch {
	case free < m.full, free < 2*m.full && was == SpaceFull:
		return SpaceFull
	case free < m.low, free < m.well && was != SpaceOK:
		return SpaceLow
	}
	return SpaceOK
}

// space returns the state of the disk. It checks the disk if the last result is too old, but does not
// wait for another goroutine that is checking.
func (d *SpaceMonitor) Space() Space {
	if d.Enabled() && time.Since(d.start).Nanoseconds()-d.seen.Load() > int64(spaceFresh) && d.mu.TryLock() {
		d.lookLocked()
		d.mu.Unlock()
	}
	now := *d.now.Load()
	now.Slow = d.Writes.Slow()
	return now
}

func (d *SpaceMonitor) look() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lookLocked()
}

func (d *SpaceMonitor) lookLocked() {
	if !d.Enabled() {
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
	now := Space{Level: m.level(free, was.Level), Free: free}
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
	case SpaceOK:
		d.log.Info("the disk has room again", "dir", d.dir, "free", free)
	case SpaceLow:
		d.log.Warn("the disk is nearly full: this node accepts only commands that need no more space", "dir", d.dir, "free", free, "below", m.low)
	case SpaceFull:
		d.log.Error("the disk is full: this node writes nothing until there is room", "dir", d.dir, "free", free, "below", m.full)
		select {
		case d.hint <- struct{}{}:
		default:
		}
	}
}

// watch checks the disk and keeps the reserve until ctx ends.
func (d *SpaceMonitor) Run(ctx context.Context) {
	if !d.Enabled() {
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

// WaitForSpace returns when the disk is no longer full. It waits because only an operator, or the
// program that fills the disk, can make room; a restart would not help.
func (d *SpaceMonitor) WaitForSpace(ctx context.Context) error {
	var said time.Time
	for d.Space().Level == SpaceFull {
		if time.Since(said) > saySpaceEvery {
			said = time.Now()
			d.log.Error("waiting for room on the disk before the node starts", "dir", d.dir, "free", d.Space().Free)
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

// saySpaceEvery is how often WaitForSpace logs that it waits.
const saySpaceEvery = 30 * time.Second

// LogShare returns the bytes of log that each of the given number of groups may keep per share (see logFraction), or 0 if the
// disk is not monitored. Log files never shrink, so a disk that they have filled would stay low.
func (d *SpaceMonitor) LogShare(groups int) int64 {
	if !d.Enabled() {
		return 0
	}
	_, total, err := d.stat()
	if err != nil {
		return 0
	}
	return int64(total / logFraction / uint64(groups))
}
