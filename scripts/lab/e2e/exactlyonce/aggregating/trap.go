//go:build unix

package aggregating

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// point is a place in the protocol: before a command reaches the cluster, or before its reply reaches the worker.
type point struct {
	command string
	after   bool
}

// paused is a message that waits at a point.
type paused struct {
	link   *rig.Link
	resume chan struct{} // closed when the message may go on
}

// trap pauses the next message of one worker at one point.
type trap struct {
	mu     sync.Mutex
	worker *worker // nil unless the trap is set
	point  point
	since  time.Time
	sprung chan paused
}

func (t *trap) set(w *worker, p point) <-chan paused {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.worker = w
	t.point = p
	t.since = time.Now()
	t.sprung = make(chan paused, 1)
	return t.sprung
}

// take returns the channel that waits for this message, or nil. It lets the replies to earlier requests pass, whose
// connection or process an earlier fault may have ended.
func (t *trap) take(w *worker, m rig.Message) chan<- paused {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := point{command: m.Args[0], after: m.Reply != nil}
	if t.worker != w || t.point != p || p.after && m.Relayed.Before(t.since) {
		return nil
	}
	t.worker = nil
	return t.sprung
}

// awaitsOther reports whether the trap is set for another worker.
func (t *trap) awaitsOther(w *worker) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.worker != nil && t.worker != w
}

// yields reports whether the worker's claims must wait, because another worker is to get a generation.
func (w *worker) yields() bool {
	if sole := w.trial.sole.Load(); sole != nil {
		return sole != w
	}
	return w.trial.trap.awaitsOther(w)
}

// startProxy starts the proxy through which all processes of the worker reach the nodes.
func (w *worker) startProxy() (err error) {
	ctx, cancel := context.WithCancel(context.Background())
	w.proxy, err = rig.StartProxy(w.nodes, rig.Hooks{
		Inspect: func(m rig.Message) func() { return w.inspect(ctx, m) },
		Drain:   isStep,
	})
	if err == nil {
		w.trial.Cleanup(w.proxy.Close)
	}
	w.trial.Cleanup(cancel) // Close waits for the pauses
	return err
}

// isStep reports whether a message belongs to one of the [commands].
func isStep(m rig.Message) bool { return slices.Contains(commands, m.Args[0]) }

// inspect is the proxy's hook. Its pauses end with ctx.
func (w *worker) inspect(ctx context.Context, m rig.Message) (pause func()) {
	if !isStep(m) {
		return nil
	}
	return func() {
		if m.Args[0] == "AGG.CLAIM" && m.Reply == nil {
			w.session.Store(m.Args[4])
			w.awaitTurn(ctx)
		}
		if sprung := w.trial.trap.take(w, m); sprung != nil {
			p := paused{link: m.Link, resume: make(chan struct{})}
			sprung <- p
			select {
			case <-p.resume:
			case <-ctx.Done():
			}
		}
	}
}

// awaitTurn waits until the worker may claim a generation, or ctx is done.
func (w *worker) awaitTurn(ctx context.Context) {
	proctest.Until(ctx, func() error {
		if w.yields() {
			return errors.New("it is another worker's turn")
		}
		return nil
	})
}
