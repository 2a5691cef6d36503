package clock

import (
	"time"

	"golang.org/x/sys/unix"
)

// Uptime returns the time since the machine was started, with the time for which it has slept.
func Uptime() time.Duration {
	var t unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &t); err != nil {
		panic(err) // every Linux that Go runs on has this clock
	}
	return time.Duration(t.Nano())
}
