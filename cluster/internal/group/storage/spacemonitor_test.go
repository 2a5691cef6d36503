package storage

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/status"
	"phonond/scripts/harness/virtualtime"
)

// fakeDisk simulates a disk on which other processes leave a given amount of space. The reserve file counts
// against it.
type fakeDisk struct {
	dir   string
	total uint64

	mu   sync.Mutex
	left uint64 // free space if the reserve file did not exist
	err  error
}

func (f *fakeDisk) stat() (free, total uint64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	free = f.left
	if info, err := os.Stat(filepath.Join(f.dir, reserveFile)); err == nil {
		free -= min(free, uint64(info.Size()))
	}
	return free, f.total, f.err
}

func (f *fakeDisk) set(left uint64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.left, f.err = left, err
}

const mib = 1 << 20

// withMonitor runs a test in virtual time with a running SpaceMonitor.
func withMonitor(t *testing.T, low, reserve, left uint64, test func(f *fakeDisk, d *SpaceMonitor)) {
	virtualtime.Test(t, func(t *testing.T) {
		f := &fakeDisk{dir: t.TempDir(), total: 1024 * mib, left: left}
		d := NewSpaceMonitor(f.dir, low, reserve, f.stat, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { d.Run(ctx) })
		test(f, d)
		cancel()
		wg.Wait()
	})
}

// reserved returns the size of the reserve file in MiB, or -1 if it does not exist.
func (f *fakeDisk) reserved() int64 {
	info, err := os.Stat(filepath.Join(f.dir, reserveFile))
	if err != nil {
		return -1
	}
	return info.Size() / mib
}

func TestSpaceLevelsHaveHysteresis(t *testing.T) {
	withMonitor(t, 64*mib, 0, 1000*mib, func(f *fakeDisk, d *SpaceMonitor) {
		for _, step := range []struct {
			free uint64 // free disk space in MiB
			want status.SpaceLevel
		}{
			{64, status.SpaceOK}, {63, status.SpaceLow}, {79, status.SpaceLow}, {80, status.SpaceOK},
			{8, status.SpaceLow}, {7, status.SpaceFull}, {15, status.SpaceFull}, {16, status.SpaceLow}, {0, status.SpaceFull}, {900, status.SpaceOK},
		} {
			f.set(step.free*mib, nil)
			time.Sleep(2 * spaceCacheTTL)
			room := max(step.free, 8) - 8
			if got := d.Space(); got != (status.Space{Level: step.want, Free: step.free * mib, Room: room * mib, Headroom: (max(step.free, 64) - 64) * mib}) {
				t.Errorf("with %d MiB free: Space() = %+v, want level %v", step.free, got, step.want)
			}
		}
		// A failed check leaves the level unchanged.
		f.set(0, errors.New("stale file handle"))
		time.Sleep(time.Minute)
		if got := d.Space().Level; got != status.SpaceOK {
			t.Errorf("level after a failed check = %v, want it unchanged", got)
		}
	})
}

// The default watermarks would make a small disk count as low on space from the start.
func TestWatermarksScaleDownOnSmallDisks(t *testing.T) {
	d := &SpaceMonitor{low: 256 * mib, reserve: 64 * mib}
	for total, want := range map[uint64]watermarks{
		64 * mib:        {full: mib, low: 8 * mib, recovered: 10 * mib, reserve: 4 * mib},
		100 << 10 * mib: {full: 32 * mib, low: 256 * mib, recovered: 320 * mib, reserve: 64 * mib},
	} {
		if got := d.watermarks(total); got != want {
			t.Errorf("watermarks of a %d MiB disk = %+v, want %+v", total/mib, got, want)
		}
	}
}

// The reserve file is deleted when the disk is full, and recreated once there is enough space.
func TestReserveFileIsDeletedWhenDiskIsFull(t *testing.T) {
	withMonitor(t, 64*mib, 16*mib, 1000*mib, func(f *fakeDisk, d *SpaceMonitor) {
		if got := f.reserved(); got != 16 {
			t.Fatalf("reserve file = %d MiB, want 16", got)
		}
		f.set(16*mib, nil) // another process takes everything but the reserve
		time.Sleep(2 * spacePollInterval)
		if s := d.Space(); f.reserved() != -1 || s.Level != status.SpaceLow || s.Free != 16*mib {
			t.Errorf("unexpected space %+v with a reserve file of %d MiB", s, f.reserved())
		}
		f.set(90*mib, nil) // enough for status.SpaceOK, but not for recreating the reserve
		time.Sleep(2 * spacePollInterval)
		if s := d.Space(); f.reserved() != -1 || s.Level != status.SpaceOK {
			t.Errorf("unexpected space %+v with a reserve file of %d MiB", s, f.reserved())
		}
		f.set(96*mib, nil)
		time.Sleep(2 * spacePollInterval)
		if s := d.Space(); f.reserved() != 16 || s.Level != status.SpaceOK || s.Free != 80*mib {
			t.Errorf("unexpected space %+v with a reserve file of %d MiB", s, f.reserved())
		}
	})
}

// A write checks the disk itself instead of relying on the background poll.
func TestFullDiskIsDetectedBetweenPolls(t *testing.T) {
	withMonitor(t, 64*mib, 16*mib, 1000*mib, func(f *fakeDisk, d *SpaceMonitor) {
		time.Sleep(spacePollInterval / 2)
		f.set(16*mib, nil)
		time.Sleep(2 * spaceCacheTTL)
		if got := d.Space().Level; got != status.SpaceFull {
			t.Errorf("level = %v, want full", got)
		}
		synctest.Wait()
		if got := d.Space().Level; got != status.SpaceLow {
			t.Errorf("level = %v, want low after the reserve file is deleted", got)
		}
	})
}

// Log files never shrink, so the limits for large disks would leave a small disk low forever.
func TestLogSizeLimitScalesWithDiskSize(t *testing.T) {
	for _, c := range []struct {
		total uint64
		share int64
	}{{128 * mib, 1 * mib}, {1024 * mib, 8 * mib}, {1 << 40, 8 << 30}} {
		f := &fakeDisk{dir: t.TempDir(), total: c.total, left: c.total}
		d := NewSpaceMonitor(f.dir, 256*mib, 0, f.stat, slog.New(slog.DiscardHandler))
		if got := d.LogShare(4); got != c.share {
			t.Errorf("LogShare on a disk of %d MiB = %d, want %d", c.total/mib, got, c.share)
		}
	}
}

// A disk that is not monitored always reports SpaceOK.
func TestDisabledSpaceMonitorReportsOK(t *testing.T) {
	for name, d := range map[string]*SpaceMonitor{
		"turned off": NewSpaceMonitor(t.TempDir(), 0, 16*mib,
			func() (uint64, uint64, error) { return 0, 1024 * mib, nil }, slog.New(slog.DiscardHandler)),
		"no stat function": NewSpaceMonitor(t.TempDir(), 64*mib, 16*mib, nil, slog.New(slog.DiscardHandler)),
	} {
		if got := d.Space(); got.Level != status.SpaceOK || d.Enabled() {
			t.Errorf("%s: %+v", name, got)
		}
		if _, err := os.Stat(filepath.Join(d.dir, reserveFile)); err == nil {
			t.Errorf("%s: reserve file exists, want none", name)
		}
	}
}

// WaitForSpace returns when space is freed or the node is stopped.
func TestWaitForSpaceBlocksWhileDiskIsFull(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		f := &fakeDisk{dir: t.TempDir(), total: 1024 * mib}
		d := NewSpaceMonitor(f.dir, 64*mib, 16*mib, f.stat, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := d.WaitForSpace(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("WaitForSpace on a full disk = %v, want DeadlineExceeded", err)
		}
		go func() {
			time.Sleep(time.Minute)
			f.set(100*mib, nil)
		}()
		start := time.Now()
		if err := d.WaitForSpace(t.Context()); err != nil || time.Since(start) < time.Minute || time.Since(start) > time.Minute+2*spacePollInterval {
			t.Errorf("WaitForSpace = %v after %v, want nil after a minute", err, time.Since(start))
		}
	})
}

// The reserve file is useful only if its blocks are really allocated.
func TestReserveFileIsNotSparse(t *testing.T) {
	dir := t.TempDir()
	for name, make := range map[string]func(f *os.File, n int64) error{"fallocate": allocate, "written": fill} {
		f, err := os.Create(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		if err := make(f, 3*mib+1); err != nil {
			t.Fatal(err)
		}
		info, err := f.Stat()
		if err != nil || info.Size() != 3*mib+1 || blocks(info) < 3*mib {
			t.Errorf("%s: size %d with %d bytes allocated (%v), want 3 MiB allocated", name, info.Size(), blocks(info), err)
		}
		f.Close()
	}
	if free, total, err := StatDisk(dir); err != nil || free == 0 || free > total {
		t.Errorf("the disk has %d of %d bytes free (%v)", free, total, err)
	}
	if err := createReserve(filepath.Join(dir, "none", "reserve"), mib); err == nil {
		t.Error("createReserve succeeded in a missing directory")
	}
}

// blocks returns the bytes that a file occupies on disk.
func blocks(info os.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Blocks * 512 }
