package main

import (
	"math"
	"runtime"
	"sync/atomic"
	"testing"
)

func TestGarbageAllowanceFollowsLiveHeapAndMaxMemory(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		live, maxMemory int64
		want            int
	}{
		{0, 0, 200}, {64 * mib, 0, 200}, {64 * mib, 64 * mib, 200}, {128 * mib, 0, 100}, {256 * mib, 0, 50}, {1 << 40, 0, 40},
		{256 * mib, 4096 * mib, 200}, {2048 * mib, 4096 * mib, 100}, {5000 * mib, 4096 * mib, 40}, {1024 * mib, 1 << 44, 200},
		{1024 * mib, math.MaxInt64, 200},
	} {
		if got := gcPercent(c.live, c.maxMemory); got != c.want {
			t.Errorf("GOGC for %d MiB of %d MiB = %d, want %d", c.live/mib, c.maxMemory/mib, got, c.want)
		}
	}
}

func TestCollectorIsTunedAfterEveryCollection(t *testing.T) {
	t.Setenv("GOGC", "")
	var percent, maxMemory atomic.Int64
	tuneGC(t.Context(), maxMemory.Load, func(p int) int { return int(percent.Swap(int64(p))) })
	data := make([]byte, 4*freeGarbage) // never touched, so not resident
	for percent.Load() != minGCPercent {
		runtime.GC()
	}
	maxMemory.Store(1 << 40)
	for percent.Load() != maxGCPercent {
		runtime.GC()
	}
	runtime.KeepAlive(data)
}

func TestExplicitGOGCIsKept(t *testing.T) {
	t.Setenv("GOGC", "300")
	tuneGC(t.Context(), func() int64 { return 0 }, func(p int) int {
		t.Errorf("GOGC was set to %d", p)
		return 0
	})
}
