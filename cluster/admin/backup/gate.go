package backup

import (
	"context"
	"errors"
	"sync/atomic"

	"phonond/redisproto/resp"
)

// ErrRestoring is the reply to data commands while the [Gate] is closed.
var ErrRestoring = resp.Err("LOADING phonond is restoring a backup; see phononctl status")

// Gate shuts out clients' data commands while a backup is restored into an empty cluster. Load reports whether
// it is closed.
type Gate struct {
	atomic.Bool
	inside atomic.Int64 // client requests in flight on this node
	// open is cancelled when the gate closes, which wakes blocked clients.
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

// Set closes or opens the gate. It must not be called concurrently.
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

// Enter counts a request as in flight until Exit. Call it before checking the gate, so that [Gate.Drained]
// cannot miss the request.
func (h *Gate) Enter() { h.inside.Add(1) }
func (h *Gate) Exit()  { h.inside.Add(-1) }

// Drained reports whether the gate is closed and no client request is in flight.
func (h *Gate) Drained() bool { return h.Load() && h.inside.Load() == 0 }

// Wait runs f for a blocked client, with a context that is also cancelled when the gate closes. In that case it
// returns [ErrRestoring], unless f got a reply.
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
