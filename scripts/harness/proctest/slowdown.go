package proctest

import (
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// Slowdown measures how much longer work takes while other programs use the processors. With it, a test can set a limit for a quiet
// machine, and be right on a busy one as well.
type Slowdown struct {
	pids        []int
	ran, waited time.Duration // by all threads until NewSlowdown
}

// NewSlowdown begins to observe nodes that run on until Stretch is called, or this process if there are none.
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

// SlowdownOf does the same for any processes.
func SlowdownOf(pids ...int) *Slowdown {
	p := &Slowdown{pids: pids}
	p.ran, p.waited = p.schedStats()
	return p
}

// maxStretch caps the factor by which a limit is extended. A process that hangs hardly runs, so a few milliseconds in the
// run queue would otherwise extend its limit without bound.
const maxStretch = 5

// Stretch returns a limit for a machine that is as busy as this one has been since NewSlowdown, at most five times the given one.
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

// schedStats returns for how long the threads have used a processor, and for how long they could have used one, but had to wait for it.
// Both are 0 on systems other than Linux.
func (p *Slowdown) schedStats() (ran, waited time.Duration) {
	for _, pid := range p.pids {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
		for _, file := range threads {
			var r, w time.Duration
			if text, err := os.ReadFile(file); err == nil { // the thread may have ended
				fmt.Sscan(string(text), &r, &w)
			}
			ran, waited = ran+r, waited+w
		}
	}
	return ran, waited
}
