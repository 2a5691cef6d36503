package main

import (
	"math"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestGarbageAllowanceFollowsLiveHeapAndMaxMemory(t *testing.T) {
	const mib = 1 << 20
	for _, c := range []struct {
		live, growth, maxMemory int64
		want                    int
	}{
		{want: 200},
		{live: 48 * mib, want: 200},
		{live: 48 * mib, maxMemory: 48 * mib, want: 200},
		{live: 112 * mib, want: 100},
		{live: 224 * mib, want: 50},
		{live: 1 << 40, want: 40},
		{live: 256 * mib, maxMemory: 4096 * mib, want: 200},
		{live: 2048 * mib, maxMemory: 4096 * mib, want: 100},
		{live: 5000 * mib, maxMemory: 4096 * mib, want: 40},
		{live: 1024 * mib, maxMemory: math.MaxInt64, want: 200},
		{live: 1120 * mib, growth: 120 * mib, want: 25},
		{live: 1 << 40, growth: 1<<40 - mib, want: 13},
		{live: 1120 * mib, growth: 120 * mib, maxMemory: 4096 * mib, want: 200},
	} {
		if got := gcPercent(c.live, c.live-c.growth, c.maxMemory); got != c.want {
			t.Errorf("%+v: GOGC = %d", c, got)
		}
	}
}

func TestCollectorIsTunedAfterEveryCollection(t *testing.T) {
	t.Setenv("GOGC", "")
	var percent, maxMemory atomic.Int64
	state := func() (int64, bool) { return maxMemory.Load(), false }
	tuneGC(t.Context(), state, func(p int) int { return int(percent.Swap(int64(p))) })
	data := make([]byte, 4*freeGarbage) // never touched, so not resident
	for percent.Load() != largeHeapPercent {
		runtime.GC()
	}
	maxMemory.Store(1 << 40)
	for percent.Load() != maxGCPercent {
		runtime.GC()
	}
	runtime.KeepAlive(data)
}

func TestAvailableMemoryIsTheLeastKnownLimit(t *testing.T) {
	unknown := func() (uint64, error) { return 1, memlimit.ErrNoCgroup }
	off := memlimit.Limit(math.MaxInt64)
	if got := leastMemory(unknown, memlimit.Limit(8), memlimit.Limit(4), memlimit.Limit(0), off, memlimit.Limit(6)); got != 4 {
		t.Errorf("the least of 8, 4 and 6 is %d", got)
	}
	if got := leastMemory(unknown, off); got != 0 {
		t.Errorf("without a limit, %d bytes are available, want 0", got)
	}
}

func TestExplicitGOGCIsKept(t *testing.T) {
	t.Setenv("GOGC", "300")
	tuneGC(t.Context(), func() (int64, bool) { return 0, false }, func(p int) int {
		t.Errorf("GOGC was set to %d", p)
		return 0
	})
}

// Memory is returned once after many clients disconnect, and not after a few do.
func TestMemoryIsReturnedToOSAfterMassDisconnect(t *testing.T) {
	for _, tt := range []struct {
		name    string
		clients []int // the client count at each sample
		due     int   // index of the sample that triggers the scavenge, or -1
	}{
		{"no disconnects", []int{100, 100, 100}, -1},
		{"clients stay", []int{100, 6000, 6000, 5500, 6000}, -1},
		{"mass disconnect", []int{100, 6000, 6000, 200, 200, 200}, 4},
		{"gradual disconnect", []int{6000, 4000, 3500, 2000, 200, 200}, 4},
		{"clients reconnect", []int{6000, 200, 6000, 6000}, -1},
		{"few disconnects", []int{550, 100, 100, 100}, -1},
		{"less than half disconnect", []int{6000, 4000, 4000, 4000}, -1},
	} {
		now := time.Now()
		x, due := scavenger{}, -1
		for i, n := range tt.clients {
			if x.due(now.Add(time.Duration(i)*scavengeInterval), n) {
				if due >= 0 {
					t.Errorf("%s: scavenged again at sample %d", tt.name, i)
				}
				due = i
			}
		}
		if due != tt.due {
			t.Errorf("%s: scavenged at sample %d, want %d", tt.name, due, tt.due)
		}
	}
	x, now, n := scavenger{}, time.Now(), 0
	for i := range 6 * 60 { // an hour in which the client count spikes every other minute
		if x.due(now.Add(time.Duration(i)*scavengeInterval), 100+6000*(i/6%2)) {
			n++
		}
	}
	if most := int(time.Hour / scavengeCooldown); n < most/2 || n > most {
		t.Errorf("scavenged %d times in an hour, want about one per cooldown", n)
	}
}

func TestHeapThatGrowsDuringSnapshotIsCollectedEarlier(t *testing.T) {
	t.Setenv("GOGC", "")
	var percent atomic.Int64
	var writing atomic.Bool
	state := func() (int64, bool) { return 0, writing.Load() }
	runtime.GC() // frees the data of earlier tests
	tuneGC(t.Context(), state, func(p int) int { return int(percent.Swap(int64(p))) })
	writing.Store(true)
	data := make([]byte, 4*freeGarbage) // never touched, so not resident
	for percent.Load() != largeHeapPercent/3 {
		runtime.GC()
	}
	writing.Store(false)
	for percent.Load() != largeHeapPercent {
		runtime.GC()
	}
	runtime.KeepAlive(data)
}

func TestDefaultMaxMemoryReservesNoRoomForGarbage(t *testing.T) {
	const live, auto = 1 << 30, 16 << 30
	if got := gcPercent(live, live, reservedMemory(auto, auto)); got != largeHeapPercent {
		t.Errorf("GOGC = %d with the default, want %d as without a limit", got, largeHeapPercent)
	}
	if got := gcPercent(live, live, reservedMemory(8<<30, auto)); got != maxGCPercent {
		t.Errorf("GOGC = %d after CONFIG SET, want %d", got, maxGCPercent)
	}
}
