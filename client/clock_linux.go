package client

import (
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// minSuspension is the shortest detectable suspension. Smaller differences may come from reading the clocks one
// after the other.
const minSuspension = 5 * time.Millisecond

// slept is the latest result of asleep. It rises only in steps of at least minSuspension, which hides the noise.
var slept atomic.Int64

// asleep returns the total time that the machine has been suspended since its start.
//
// That is the difference between CLOCK_BOOTTIME, which runs during a suspension, and CLOCK_MONOTONIC, which does not.
func asleep() time.Duration {
	for {
		before := clock(unix.CLOCK_MONOTONIC)
		boot := clock(unix.CLOCK_BOOTTIME)
		after := clock(unix.CLOCK_MONOTONIC)
		if after-before > minSuspension/2 {
			continue // the goroutine was preempted between the clock readings
		}
		last := slept.Load()
		total := int64(boot - before)
		if total < last+int64(minSuspension) || slept.CompareAndSwap(last, total) {
			return time.Duration(slept.Load())
		}
	}
}

func clock(id int32) time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(id, &t); err != nil {
		panic(err) // every Linux that Go supports has both clocks
	}
	return time.Duration(t.Nano())
}
