package proctest

import (
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// Slowdown measures how much CPU contention slows processes down. A test uses it to scale a time limit chosen
// for an idle machine.
type Slowdown struct {
	pids        []int
	ran, waited time.Duration // the threads' total CPU and run-queue time when observation began
}

// NewSlowdown starts observing nodes, or this process if there are none. The nodes must keep running until
// Stretch is called.
func NewSlowdown(nodes ...*Node) *Slowdown {
	var pids []int
	for _, n := range nodes {
		pids = append(pids, n.Pid())
	}
	if pids == nil {
		pids = []int{os.Getpid()}
	}
	return SlowdownOf(pids...)
}

// SlowdownOf is like [NewSlowdown], for arbitrary processes.
func SlowdownOf(pids ...int) *Slowdown {
	p := &Slowdown{pids: pids}
	p.ran, p.waited = p.schedStats()
	return p
}

// maxStretch caps the factor by which a time limit is extended. A hung process hardly runs, so a few
// milliseconds in the run queue would otherwise extend its limit without bound.
const maxStretch = 5

// Stretch scales limit by the slowdown observed so far, by a factor of at most five.
func (p *Slowdown) Stretch(limit time.Duration) time.Duration {
	ran, waited := p.schedStats()
	return stretch(limit, ran-p.ran, waited-p.waited)
}

func stretch(limit, ran, waited time.Duration) time.Duration {
	if ran <= 0 || waited <= 0 {
		return limit
	}
	return time.Duration(float64(limit) * min(1+float64(waited)/float64(ran), maxStretch))
}

// schedStats returns the total time that the threads have run on a CPU, and have waited in the run queue. Both
// are 0 except on Linux.
func (p *Slowdown) schedStats() (ran, waited time.Duration) {
	for _, pid := range p.pids {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
		for _, file := range threads {
			var r, w time.Duration
			if text, err := os.ReadFile(file); err == nil { // the thread may have exited
				fmt.Sscan(string(text), &r, &w)
			}
			ran, waited = ran+r, waited+w
		}
	}
	return ran, waited
}
