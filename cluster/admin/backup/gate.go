package backup

import (
	"context"
	"errors"
	"sync/atomic"

	"phonond/redisproto/resp"
)

// ErrRestoring is the reply to clients' commands on data during a restore.
var ErrRestoring = resp.Err("LOADING phonond restores a backup; phononctl status says more")

// Gate rejects the commands of clients on data while its value is true: during a restore.
type Gate struct {
	atomic.Bool
	inside atomic.Int64 // requests of clients that this node is executing
	// open ends when the commands are rejected, and the waits of blocked clients with it.
	open atomic.Pointer[period]
}

type period struct {
	context.Context
	end context.CancelFunc
}

func NewGate() *Gate {
	h := &Gate{}
	h.admit()
	return h
}

func (h *Gate) admit() {
	ctx, end := context.WithCancel(context.Background())
	h.open.Store(&period{ctx, end})
	h.Store(false)
}

// Set rejects the commands, or admits them again. Calls follow each other.
func (h *Gate) Set(closed bool) {
	switch {
	case closed == h.Load():
	case closed:
		h.Store(true)
		h.open.Load().end()
	default:
		h.admit()
	}
}

// Enter counts a request until end is called. It comes before the look at the value: see quiet.
func (h *Gate) Enter() { h.inside.Add(1) }
func (h *Gate) Exit()  { h.inside.Add(-1) }

// Drained reports whether no request can change anything any more.
func (h *Gate) Drained() bool { return h.Load() && h.inside.Load() == 0 }

// Wait calls f for a blocked client. The context that f gets also ends when a restore begins. Then the reply says so, unless
// the client has got something.
func (h *Gate) Wait(ctx context.Context, f func(context.Context) (resp.Value, bool)) (resp.Value, bool) {
	both, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(h.open.Load(), cancel)()
	reply, ok := f(both)
	if !ok && ctx.Err() == nil {
		return ErrRestoring, true
	}
	return reply, ok
}

// errClosed is the reason behind [ErrRestoring].
var errClosed = errors.New("a backup is being restored")

// Err returns an error while the gate is closed.
func (h *Gate) Err() error {
	if h.Load() {
		return errClosed
	}
	return nil
}
