package clocksync

import (
	"time"

	"golang.org/x/sys/unix"
)

// Uptime returns the time since boot, including time spent suspended.
func Uptime() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		panic(err) // every kernel that Go supports has CLOCK_BOOTTIME
	}
	return time.Duration(t.Nano())
}
