//go:build unix

package proctest

import (
	"time"

	"golang.org/x/sys/unix"
)

// CPUTime returns the total CPU time of the processes. It needs Linux.
func CPUTime(pids ...int) (sum time.Duration, err error) {
	for _, pid := range pids {
		var t unix.Timespec
		// The kernel builds the id of a process's clock from the process id, see clock_getcpuclockid(3).
		if err := unix.ClockGettime(int32(^pid)<<3|2, &t); err != nil {
			return 0, err
		}
		sum += time.Duration(t.Nano())
	}
	return sum, nil
}
