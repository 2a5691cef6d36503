package group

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
func (r *runningScripts) begin(parent context.Context) (ctx context.Context, s *runningScript, end func()) {
	ctx, kill := context.WithCancelCause(parent)
	s = &runningScript{began: time.Now(), kill: kill}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.now == nil {
		r.now = map[*runningScript]bool{}
	}
	r.now[s] = true
	return ctx, s, func() {
		r.mu.Lock()
		delete(r.now, s)
		r.mu.Unlock()
		kill(nil)
	}
}

// setFunction records the FCALL function that a request is running; f is nil once it has returned.
func (r *runningScripts) setFunction(s *runningScript, f *RunningFunction) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.function = f
}

// RunningFunction returns the longest-running function that KillScripts would abort, or nil.
func (g *Group) RunningFunction() (longest *RunningFunction) {
	r := &g.runningScripts
	r.mu.Lock()
	defer r.mu.Unlock()
	for s := range r.now {
		if f := s.function; f != nil && time.Since(s.began) > g.cfg.Limits.SlowScript && (longest == nil || f.Began.Before(longest.Began)) {
			longest = f
		}
	}
	return longest
}

// KillScripts aborts all scripts and functions that have run for longer than slowScriptThreshold, and returns
// their number.
func (g *Group) KillScripts() int {
	r := &g.runningScripts
	r.mu.Lock()
	defer r.mu.Unlock()
	n := 0
	for s := range r.now {
		if time.Since(s.began) > g.cfg.Limits.SlowScript {
			s.kill(errKilled)
			n++
		}
	}
	return n
}
