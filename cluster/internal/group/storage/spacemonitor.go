package storage

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
)

// spacePollInterval is how often free space is checked in the background. spaceCacheTTL is how stale the result
// may be before a write: another process can fill the rest of a disk within milliseconds.
const (
	spacePollInterval = time.Second
	spaceCacheTTL     = time.Millisecond
	// No disk can write ampleHeadroom bytes within ampleCacheTTL.
	ampleHeadroom = 4 << 30
	ampleCacheTTL = 20 * time.Millisecond
)

// SpaceMonitor tracks the free space of the data directory's file system.
type SpaceMonitor struct {
	dir     string
	low     uint64 // the disk.low setting; 0 disables monitoring
	reserve uint64
	stat    func() (free, total uint64, err error)
	log     *slog.Logger
	Writes  SlowDiskDetector // detects slow log writes

	now       atomic.Pointer[status.Space]
	checkedAt atomic.Int64  // time of the last check, in ns since start
	wake      chan struct{} // wakes Run when a write finds the disk full

	start  time.Time
	mu     sync.Mutex // serializes checks
	failed bool       // the last check failed
}

// NewSpaceMonitor returns a monitor that has checked the disk once. If stat is nil, monitoring is disabled and
// space is unlimited.
func NewSpaceMonitor(
	dir string,
	low, reserve uint64,
	stat func() (free, total uint64, err error),
	log *slog.Logger,
) *SpaceMonitor {
	d := &SpaceMonitor{
		dir:     dir,
		low:     low,
		reserve: reserve,
		stat:    stat,
		log:     log,
		wake:    make(chan struct{}, 1),
		start:   time.Now(),
	}
	d.now.Store(new(UnlimitedSpace()))
	if stat == nil {
		d.low = 0
	}
	d.refresh()
	d.maintainReserve()
	return d
}

// Enabled reports whether free space is monitored.
func (d *SpaceMonitor) Enabled() bool { return d.low > 0 }

// watermarks are the amounts of free space, in bytes, at which the level changes.
type watermarks struct {
	full      uint64 // below this the disk is full, and the node stops writing
	low       uint64 // below this the disk is low, and the data must not grow
	recovered uint64 // at or above this a low disk is OK again
	reserve   uint64 // the size of the reserve file
}

// A disk is low when its free space is below disk.low or an eighth of its size, whichever is less. It is full
// below an eighth of that. The space between the two watermarks is for the log entries of commands that free
// space. The space below the lower one is for votes and entries in flight.
const (
	lowFraction        = 8
	fullFraction       = 8
	hysteresisFraction = 4 // a low disk is OK again only 1/hysteresisFraction above the low watermark
)

func (d *SpaceMonitor) watermarks(total uint64) watermarks {
	low := min(d.low, total/lowFraction)
	// The reserve is at most half of the low watermark, so that deleting it does not make a full disk look OK.
	return watermarks{
		full:      low / fullFraction,
		low:       low,
		recovered: low + low/hysteresisFraction,
		reserve:   min(d.reserve, low/2),
	}
}

// logFraction bounds the disk space used by Raft logs. 1/logFraction of the disk is divided equally among the
// groups, and a group's log may grow to four times its share: one share kept behind the last snapshot, one
// written until the next, and two for lagging followers. The files take twice that: bbolt half fills its pages.
const logFraction = 32

// level returns the level for an amount of free space. The previous level provides hysteresis.
func (m watermarks) level(free uint64, was status.SpaceLevel) status.SpaceLevel {
	switch {
	case free < m.full, free < 2*m.full && was == status.SpaceFull:
		return status.SpaceFull
	case free < m.low, free < m.recovered && was != status.SpaceOK:
		return status.SpaceLow
	}
	return status.SpaceOK
}

// Space returns the state of the disk. It refreshes a stale result, unless another goroutine is already doing
// so.
func (d *SpaceMonitor) Space() status.Space {
	if d.Enabled() && d.stale() && d.mu.TryLock() {
		d.refreshLocked()
		d.mu.Unlock()
	}
	now := *d.now.Load()
	now.Slow = d.Writes.Slow()
	return now
}

// stale reports whether the last check is too old for a write to rely on.
func (d *SpaceMonitor) stale() bool {
	age := time.Since(d.start) - time.Duration(d.checkedAt.Load())
	return age > ampleCacheTTL || age > spaceCacheTTL && d.now.Load().Headroom < ampleHeadroom
}

func (d *SpaceMonitor) refresh() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.refreshLocked()
}

func (d *SpaceMonitor) refreshLocked() {
	if !d.Enabled() {
		return
	}
	free, total, err := d.stat()
	d.checkedAt.Store(time.Since(d.start).Nanoseconds())
	if err != nil {
		if !d.failed {
			d.log.Error("cannot read the free space of the disk", "dir", d.dir, "error", err)
		}
		d.failed = true
		return
	}
	d.failed = false

	was := *d.now.Load()
	m := d.watermarks(total)
	now := status.Space{Level: m.level(free, was.Level), Free: free}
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
	case status.SpaceOK:
		d.log.Info("the disk has enough free space again", "dir", d.dir, "free", free)
	case status.SpaceLow:
		d.log.Warn("the disk is nearly full: this node accepts only commands that need no more space",
			"dir", d.dir, "free", free, "below", m.low)
	case status.SpaceFull:
		d.log.Error("the disk is full: this node stops writing until space is freed",
			"dir", d.dir, "free", free, "below", m.full)
		tasks.Wake(d.wake)
	}
}

// Run polls the disk and maintains the reserve file until ctx is done.
func (d *SpaceMonitor) Run(ctx context.Context) {
	if !d.Enabled() {
		return
	}
	t := time.NewTicker(spacePollInterval)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		case <-d.wake:
		}
		d.refresh()
		d.maintainReserve()
	}
}

// WaitForSpace blocks until the disk is not full, or ctx is done. Exiting instead would not help: only an
// operator, or the process that filled the disk, can free space.
func (d *SpaceMonitor) WaitForSpace(ctx context.Context) error {
	var logged time.Time
	for d.Space().Level == status.SpaceFull {
		if time.Since(logged) > spaceLogInterval {
			logged = time.Now()
			d.log.Error("waiting for free disk space before starting", "dir", d.dir, "free", d.Space().Free)
		}
		if !tasks.Sleep(ctx, spacePollInterval) {
			return ctx.Err()
		}
		d.refresh()
		d.maintainReserve()
	}
	return nil
}

// spaceLogInterval is how often WaitForSpace logs that it is waiting.
const spaceLogInterval = 30 * time.Second

// LogShare returns the size in bytes of one group's share of the log space (see logFraction), or 0 if
// monitoring is disabled. Log files never shrink, so a disk that they have filled would stay low forever.
func (d *SpaceMonitor) LogShare(groups int) int64 { return d.Size() / logFraction / int64(groups) }

// Size returns the size of the file system in bytes, or 0 if it is unknown or monitoring is disabled.
func (d *SpaceMonitor) Size() int64 {
	if !d.Enabled() {
		return 0
	}
	_, total, err := d.stat()
	if err != nil {
		return 0
	}
	return int64(total)
}

// UnlimitedSpace returns the Space of a disk that is not monitored.
func UnlimitedSpace() status.Space { return status.Space{Free: 1 << 62, Room: 1 << 62} }
