package group

import (
	"strconv"
	"sync"
	"time"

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
			signal(l.signal)
		}
	}
}

// awaitEvents blocks a call flagged [command.Tail] until a matching event exists. The call's last argument is
// the timeout in ms.
func (g *Group) awaitEvents(c command.Call) {
	if len(c.Args) < 5 {
		return
	}
	ms, err := strconv.Atoi(string(c.Args[4]))
	if err != nil || ms <= 0 {
		return
	}
	waiting := &eventListener{db: c.DB, pattern: string(c.Args[1]), signal: make(chan struct{}, 1)}
	g.locks.listeners.join(waiting)
	defer g.locks.listeners.leave(waiting)
	g.mu.RLock()
	has := g.machine.HasLockEvents(c)
	g.mu.RUnlock()
	if has {
		return
	}
	over := time.NewTimer(time.Duration(ms) * time.Millisecond)
	defer over.Stop()
	select {
	case <-waiting.signal:
	case <-over.C:
	case <-g.stopped.Done():
	}
}
