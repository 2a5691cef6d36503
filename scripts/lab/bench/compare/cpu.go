//go:build linux

package main

import (
	"time"

	"golang.org/x/sys/unix"
)

// cpuTime returns the total CPU time of the processes.
func cpuTime(pids []int) (sum time.Duration, err error) {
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

// meter measures the elapsed time and the servers' CPU time during a run.
type meter struct {
	pids  []int // process IDs of the servers under test
	began time.Time
	used  time.Duration // the servers' CPU time at the start of the run
}

func startMeter(pids []int) (meter, error) {
	used, err := cpuTime(pids)
	return meter{pids, time.Now(), used}, err
}

// result summarizes the times of all operations since the start.
func (m meter) result(operations int, times []time.Duration) (result, error) {
	took := time.Since(m.began)
	used, err := cpuTime(m.pids)
	r := summary(times)
	r.perSecond = float64(operations) / took.Seconds()
	r.cpu = (used - m.used) / time.Duration(max(operations, 1))
	return r, err
}
