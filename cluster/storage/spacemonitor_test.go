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
)

// fakeDisk is a disk on which other programs leave a given amount of free space. The reserve takes up a
// part of that.
type fakeDisk struct {
	dir   string
	total uint64

	mu   sync.Mutex
	left uint64 // free space if there is no reserve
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

// watched runs a test in virtual time, with a disk that is watched.
func watched(t *testing.T, low, reserve, left uint64, test func(f *fakeDisk, d *SpaceMonitor)) {
	synctest.Test(t, func(t *testing.T) {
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

// reserved returns the length of the reserve in MiB, or -1 if there is none.
func (f *fakeDisk) reserved() int64 {
	info, err := os.Stat(filepath.Join(f.dir, reserveFile))
	if err != nil {
		return -1
	}
	return info.Size() / mib
}

func TestDiskLevels(t *testing.T) {
	watched(t, 64*mib, 0, 1000*mib, func(f *fakeDisk, d *SpaceMonitor) {
		for _, step := range []struct {
			free uint64 // MiB
			want Level
		}{
			{64, SpaceOK}, {63, SpaceLow}, {79, SpaceLow}, {80, SpaceOK},
			{8, SpaceLow}, {7, SpaceFull}, {15, SpaceFull}, {16, SpaceLow}, {0, SpaceFull}, {900, SpaceOK},
		} {
			f.set(step.free*mib, nil)
			time.Sleep(2 * spaceFresh)
			room := max(step.free, 8) - 8
			if got := d.Space(); got != (Space{Level: step.want, Free: step.free * mib, Room: room * mib, Headroom: (max(step.free, 64) - 64) * mib}) {
				t.Errorf("with %d MiB: %+v, not %v", step.free, got, step.want)
			}
		}
		// An error does not change the level.
		f.set(0, errors.New("stale file handle"))
		time.Sleep(time.Minute)
		if got := d.Space().Level; got != SpaceOK {
			t.Errorf("an unknown disk is %v", got)
		}
	})
}

// TestSmallDisksHaveSmallMarks: otherwise nobody could try a node on a small disk.
func TestSmallDisksHaveSmallMarks(t *testing.T) {
	d := &SpaceMonitor{low: 256 * mib, reserve: 64 * mib}
	for total, want := range map[uint64]marks{
		64 * mib:        {full: mib, low: 8 * mib, well: 10 * mib, reserve: 4 * mib},
		100 << 10 * mib: {full: 32 * mib, low: 256 * mib, well: 320 * mib, reserve: 64 * mib},
	} {
		if got := d.marks(total); got != want {
			t.Errorf("of %d MiB: %+v, not %+v", total/mib, got, want)
		}
	}
}

// TestReserveIsGivenUpWhenTheDiskIsFull: it is made again when there is enough space.
func TestReserveIsGivenUpWhenTheDiskIsFull(t *testing.T) {
	watched(t, 64*mib, 16*mib, 1000*mib, func(f *fakeDisk, d *SpaceMonitor) {
		if got := f.reserved(); got != 16 {
			t.Fatalf("the reserve is %d MiB long", got)
		}
		f.set(16*mib, nil) // another program uses all but the reserve
		time.Sleep(2 * spaceEvery)
		if s := d.Space(); f.reserved() != -1 || s.Level != SpaceLow || s.Free != 16*mib {
			t.Errorf("the disk is %+v, the reserve %d", s, f.reserved())
		}
		f.set(90*mib, nil) // enough for the level OK, but not for the reserve
		time.Sleep(2 * spaceEvery)
		if s := d.Space(); f.reserved() != -1 || s.Level != SpaceOK {
			t.Errorf("the disk is %+v, the reserve %d", s, f.reserved())
		}
		f.set(96*mib, nil)
		time.Sleep(2 * spaceEvery)
		if s := d.Space(); f.reserved() != 16 || s.Level != SpaceOK || s.Free != 80*mib {
			t.Errorf("the disk is %+v, the reserve %d", s, f.reserved())
		}
	})
}

// TestFullDiskIsSeenAtOnce: a write checks the disk, and does not rely on the check in the background.
func TestFullDiskIsSeenAtOnce(t *testing.T) {
	watched(t, 64*mib, 16*mib, 1000*mib, func(f *fakeDisk, d *SpaceMonitor) {
		time.Sleep(spaceEvery / 2)
		f.set(16*mib, nil)
		time.Sleep(2 * spaceFresh)
		if got := d.Space().Level; got != SpaceFull {
			t.Errorf("the disk is %v", got)
		}
		synctest.Wait()
		if got := d.Space().Level; got != SpaceLow {
			t.Errorf("the disk is %v: the reserve was not given up", got)
		}
	})
}

// TestLogsFitOnSmallDisks: log files never get shorter. With the limits for large disks, they would
// leave a small disk low for ever.
func TestLogsFitOnSmallDisks(t *testing.T) {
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

// TestUnwatchedDisks: a disk that is not watched always has room.
func TestUnwatchedDisks(t *testing.T) {
	for name, d := range map[string]*SpaceMonitor{
		"turned off": NewSpaceMonitor(t.TempDir(), 0, 16*mib, func() (uint64, uint64, error) { return 0, 1024 * mib, nil }, slog.New(slog.DiscardHandler)),
		"no figures": NewSpaceMonitor(t.TempDir(), 64*mib, 16*mib, nil, slog.New(slog.DiscardHandler)),
	} {
		if got := d.Space(); got.Level != SpaceOK || d.Enabled() {
			t.Errorf("%s: %+v", name, got)
		}
		if _, err := os.Stat(filepath.Join(d.dir, reserveFile)); err == nil {
			t.Errorf("%s: there is a reserve", name)
		}
	}
}

// TestNodeWaitsForRoom: the wait ends when there is space, or when the node is stopped.
func TestNodeWaitsForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fakeDisk{dir: t.TempDir(), total: 1024 * mib}
		d := NewSpaceMonitor(f.dir, 64*mib, 16*mib, f.stat, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		if err := d.WaitForSpace(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("on a full disk: %v", err)
		}
		go func() {
			time.Sleep(time.Minute)
			f.set(100*mib, nil)
		}()
		start := time.Now()
		if err := d.WaitForSpace(t.Context()); err != nil || time.Since(start) < time.Minute || time.Since(start) > time.Minute+2*spaceEvery {
			t.Errorf("%v after %v", err, time.Since(start))
		}
	})
}

// TestReserveTakesSpace: the blocks of the file have to be allocated, so it must not be sparse.
func TestReserveTakesSpace(t *testing.T) {
	dir := t.TempDir()
	for name, make := range map[string]func(f *os.File, n int64) error{"set aside": allocate, "written": fill} {
		f, err := os.Create(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		if err := make(f, 3*mib+1); err != nil {
			t.Fatal(err)
		}
		info, err := f.Stat()
		if err != nil || info.Size() != 3*mib+1 || blocks(info) < 3*mib {
			t.Errorf("%s: it is %d bytes long and takes %d (%v)", name, info.Size(), blocks(info), err)
		}
		f.Close()
	}
	if free, total, err := StatDisk(dir); err != nil || free == 0 || free > total {
		t.Errorf("the disk has %d of %d bytes free (%v)", free, total, err)
	}
	if err := makeReserve(filepath.Join(dir, "none", "reserve"), mib); err == nil {
		t.Error("a reserve was made in no directory")
	}
}

// blocks returns the space that a file takes up on the disk, in bytes.
func blocks(info os.FileInfo) int64 { return info.Sys().(*syscall.Stat_t).Blocks * 512 }
