package group

import (
	"context"
	"sync"
	"time"
)

// errKilled is the error of a script that SCRIPT KILL has ended.
var errKilled error = killed{}

// killed is an error with the text that Redis uses.
type killed struct{}

func (killed) Error() string { return "Script killed by user with SCRIPT KILL..." }

// runningScripts are the evaluations that run at this moment.
type runningScripts struct {
	mu  sync.Mutex
	now map[*runningScript]bool
}

type runningScript struct {
	began    time.Time
	kill     context.CancelCauseFunc
	function *RunningFunction // nil while a script runs
}

// RunningFunction is a call of a function that has not ended.
type RunningFunction struct {
	Name    string
	Command []string
	Began   time.Time
}

// begin registers an evaluation as running, until the returned function end is called. The
// evaluation has to use the returned context, by which SCRIPT KILL can end it.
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

// setFunction notes which function an evaluation executes, or nil after its end.
func (r *runningScripts) setFunction(s *runningScript, f *RunningFunction) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s.function = f
}

// RunningFunction returns the function that has run for longest, of those that KillScripts would end. It returns nil if there is
// none.
func (g *Group) RunningFunction() (longest *RunningFunction) {
	r := &g.runningScripts
	r.mu.Lock()
	defer r.mu.Unlock()
	for s := range r.now {
		if f := s.function; f != nil && time.Since(s.began) > slowScriptThreshold && (longest == nil || f.Began.Before(longest.Began)) {
			longest = f
		}
	}
	return longest
}

// KillScripts ends all scripts and functions that have run for longer than slowScriptThreshold, and returns their number.
func (g *Group) KillScripts() int {
	r := &g.runningScripts
	r.mu.Lock()
	defer r.mu.Unlock()
	n := 0
	for s := range r.now {
		if time.Since(s.began) > slowScriptThreshold {
			s.kill(errKilled)
			n++
		}
	}
	return n
}
