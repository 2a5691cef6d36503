//go:build linux

package main

import (
	"time"

	"phonond/scripts/harness/proctest"
)

// meter measures the elapsed time and the servers' CPU time during a run.
type meter struct {
	pids  []int // process IDs of the servers under test
	began time.Time
	used  time.Duration // the servers' CPU time at the start of the run
}

func startMeter(pids []int) (meter, error) {
	used, err := proctest.CPUTime(pids...)
	return meter{pids, time.Now(), used}, err
}

// result summarizes the times of all operations since the start.
func (m meter) result(operations int, times []time.Duration) (result, error) {
	took := time.Since(m.began)
	used, err := proctest.CPUTime(m.pids...)
	r := summary(times)
	r.perSecond = float64(operations) / took.Seconds()
	r.cpu = (used - m.used) / time.Duration(max(operations, 1))
	return r, err
}
