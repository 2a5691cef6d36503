package lua

import (
	"context"
	"errors"
	"sync"
	"time"
)

// smallScript is the memory that a script may use without passing the [gate], in bytes.
const smallScript = 4 << 20

// gate limits how many scripts may use their full memory at once. A script passes it at most once and then needs
// nothing more, so scripts cannot wait for each other in a cycle.
type gate struct {
	capacity func() int

	mu     sync.Mutex
	inside int
	left   chan struct{} // closed when a script leaves; nil if none waits
}

var errNoRoom = errors.New("script timed out while other scripts held the node's memory for scripts; try again")

// enter waits for room. Unless it returns an error, the caller must call leave.
func (g *gate) enter(ctx context.Context, deadline time.Time) error {
	for {
		left := g.tryEnter()
		if left == nil {
			return nil
		}
		select {
		case <-left:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(time.Until(deadline)):
			return errNoRoom
		}
	}
}

// tryEnter returns nil if it has entered, and otherwise a channel that is closed when there may be room.
func (g *gate) tryEnter() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.inside < g.capacity() {
		g.inside++
		return nil
	}
	if g.left == nil {
		g.left = make(chan struct{})
	}
	return g.left
}

func (g *gate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inside--
	if g.left != nil {
		close(g.left)
		g.left = nil
	}
}

// Enter implements [vm.Gate].
func (r *run) Enter(ctx context.Context, deadline time.Time) error {
	err := r.gate.enter(ctx, deadline)
	r.entered = err == nil
	return err
}

// leaveGate leaves the gate if the script has entered it.
func (r *run) leaveGate() {
	if r.entered {
		r.entered = false
		r.gate.leave()
	}
}
