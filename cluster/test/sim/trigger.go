package sim

import (
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/fsm"
	"phonond/fsm/oplog"
)

// The events that can trigger a fault, besides the commands that [isProcedureStep] accepts. A fault at a random time
// would rarely hit the instant between two steps of a procedure.
const (
	snapshotInstalled   = "snapshot"
	configurationStored = "configuration"
)

// isProcedureStep reports whether a logged command belongs to a migration, a restore, an upgrade or the end of a session.
func isProcedureStep(name string) bool {
	return strings.HasPrefix(name, "move.") || strings.HasPrefix(name, "restore.") ||
		name == fsm.SetLevel || name == fsm.SessionStop || name == fsm.SessionRetire
}

// triggers passes events to the faults that wait for one.
type triggers struct {
	mu      sync.Mutex
	waiting []*trigger
}

type trigger struct {
	accepts func(event string) bool
	node    chan string
}

// fire reports an event on a node.
func (t *triggers) fire(event, node string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waiting = slices.DeleteFunc(t.waiting, func(w *trigger) bool {
		accepted := w.accepts(event)
		if accepted {
			w.node <- node
		}
		return accepted
	})
}

// applied reports the steps in an entry that a leader has applied.
func (t *triggers) applied(e *oplog.Entry, node string) {
	for _, r := range e.Requests {
		for _, c := range r.Calls {
			if name := string(c.Args[0]); isProcedureStep(name) {
				t.fire(name, node)
			}
		}
	}
}

// await waits for an event that accepts returns true for, and returns its node. It returns "" after limit, or if stop is
// closed first.
func (t *triggers) await(limit time.Duration, stop <-chan struct{}, accepts func(event string) bool) (node string) {
	w := &trigger{accepts: accepts, node: make(chan string, 1)}
	t.mu.Lock()
	t.waiting = append(t.waiting, w)
	t.mu.Unlock()
	select {
	case node = <-w.node:
	case <-time.After(limit):
	case <-stop:
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waiting = slices.DeleteFunc(t.waiting, func(other *trigger) bool { return other == w })
	return node
}

// awaitEvent is like [triggers.await], until the episode ends.
func (s *nemesis) awaitEvent(limit time.Duration, accepts func(event string) bool) (node string) {
	return s.r.monitor.triggers.await(limit, s.over, accepts)
}

// maxTriggerWait is how long a fault waits for an event before it starts anyway.
const maxTriggerWait = 3 * time.Second

// awaitTrigger delays a third of the faults until some event, and aims them at its node.
func (s *nemesis) awaitTrigger(rng *rand.Rand) {
	if rng.IntN(3) > 0 {
		return
	}
	if node := s.awaitEvent(maxTriggerWait, func(string) bool { return rng.IntN(3) == 0 }); node != "" {
		s.r.triggered.Store(&node)
		s.note(triggeredFault)
	}
}

// triggeredFault counts, among the faults, those that an event has started.
const triggeredFault = "triggered"
