package lockstats

import (
	"context"
	"strconv"
	"sync"
	"time"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// eventListeners are the EVENTS calls that wait for the next lock event. An event wakes only the listeners
// whose pattern matches, because waking thousands of goroutines would stall the state machine.
type eventListeners struct {
	mu  sync.Mutex
	all map[*eventListener]struct{}
}

// eventListener is one call waiting for an event on a key that matches its pattern.
type eventListener struct {
	db      int
	pattern string
	signal  chan struct{} // signalled when a matching lock event occurs
}

func (ls *eventListeners) join(l *eventListener) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.all[l] = struct{}{}
}

func (ls *eventListeners) leave(l *eventListener) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	delete(ls.all, l)
}

// wake wakes the listeners whose pattern matches e. ls.mu must be held.
func (ls *eventListeners) wake(e *fsm.LockEvent) {
	for l := range ls.all {
		if e.About(l.db, l.pattern) {
			tasks.Wake(l.signal)
		}
	}
}

// AwaitEvents blocks a call flagged [command.Tail] until a matching event exists, or ctx is done. The call's last
// argument is the timeout in ms.
func (t *Tracker) AwaitEvents(ctx context.Context, state *applied.State, c command.Call) {
	if len(c.Args) < 5 {
		return
	}
	ms, err := strconv.Atoi(string(c.Args[4]))
	if err != nil || ms <= 0 {
		return
	}

	waiting := &eventListener{db: c.DB, pattern: string(c.Args[1]), signal: make(chan struct{}, 1)}
	t.listeners.join(waiting)
	defer t.listeners.leave(waiting)

	// Check only after joining the listeners, so that no event can come unnoticed between the check and the wait.
	has := state.RLock().HasLockEvents(c)
	state.RUnlock()
	if has {
		return
	}

	over := time.NewTimer(time.Duration(ms) * time.Millisecond)
	defer over.Stop()
	select {
	case <-waiting.signal:
	case <-over.C:
	case <-ctx.Done():
	}
}
