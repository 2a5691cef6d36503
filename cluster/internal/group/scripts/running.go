package scripts

import (
	"context"
	"sync"
	"time"
)

// errKilled is the error of a script aborted by SCRIPT KILL.
var errKilled error = killed{}

// killed is an error with the text that Redis uses.
type killed struct{}

func (killed) Error() string { return "Script killed by user with SCRIPT KILL..." }

// runningScripts tracks the scripts and functions that are running.
type runningScripts struct {
	mu  sync.Mutex
	now map[*runningScript]bool
}

type runningScript struct {
	began    time.Time
	kill     context.CancelCauseFunc
	function *RunningFunction // the FCALL in progress, or nil
}

// RunningFunction describes an FCALL in progress.
type RunningFunction struct {
	Name    string
	Command []string
	Began   time.Time
}

// begin registers a running script until end is called. The script must use the returned context, which SCRIPT
// KILL cancels.
func (rs *runningScripts) begin(parent context.Context) (ctx context.Context, s *runningScript, end func()) {
	ctx, kill := context.WithCancelCause(parent)
	s = &runningScript{began: time.Now(), kill: kill}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.now == nil {
		rs.now = map[*runningScript]bool{}
	}
	rs.now[s] = true
	return ctx, s, func() {
		rs.mu.Lock()
		delete(rs.now, s)
		rs.mu.Unlock()
		kill(nil)
	}
}

// setFunction records the FCALL function that a request is running; f is nil once it has returned.
func (rs *runningScripts) setFunction(s *runningScript, f *RunningFunction) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	s.function = f
}

// RunningFunction returns the longest-running function that Kill would abort, or nil.
func (r *Runner) RunningFunction() (longest *RunningFunction) {
	r.running.mu.Lock()
	defer r.running.mu.Unlock()
	for s := range r.running.now {
		f := s.function
		if f == nil || time.Since(s.began) <= r.cfg.SlowAfter {
			continue
		}
		if longest == nil || f.Began.Before(longest.Began) {
			longest = f
		}
	}
	return longest
}

// Kill aborts all scripts and functions that have run for longer than Config.SlowAfter, and returns
// their number.
func (r *Runner) Kill() int {
	r.running.mu.Lock()
	defer r.running.mu.Unlock()
	n := 0
	for s := range r.running.now {
		if time.Since(s.began) > r.cfg.SlowAfter {
			s.kill(errKilled)
			n++
		}
	}
	return n
}
