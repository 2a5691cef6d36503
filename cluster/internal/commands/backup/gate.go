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
	inFlight atomic.Int64 // client requests in flight on this node
	// open holds a context that is cancelled when the gate closes, which wakes blocked clients.
	open atomic.Pointer[period]
}

type period struct {
	context.Context
	end context.CancelFunc
}

func NewGate() *Gate {
	g := &Gate{}
	g.reopen()
	return g
}

func (g *Gate) reopen() {
	ctx, end := context.WithCancel(context.Background())
	g.open.Store(&period{Context: ctx, end: end})
	g.Store(false)
}

// Set closes or opens the gate. It must not be called concurrently.
func (g *Gate) Set(closed bool) {
	switch {
	case closed == g.Load():
	case closed:
		g.Store(true)
		g.open.Load().end()
	default:
		g.reopen()
	}
}

// Enter counts a request as in flight until Exit. Call it before checking the gate, so that [Gate.Drained]
// cannot miss the request.
func (g *Gate) Enter() { g.inFlight.Add(1) }
func (g *Gate) Exit()  { g.inFlight.Add(-1) }

// Drained reports whether the gate is closed and no client request is in flight.
func (g *Gate) Drained() bool { return g.Load() && g.inFlight.Load() == 0 }

// Wait runs f for a blocked client, with a context that is also cancelled when the gate closes. In that case it
// returns [ErrRestoring], unless f got a reply.
func (g *Gate) Wait(ctx context.Context, f func(context.Context) (resp.Value, bool)) (resp.Value, bool) {
	both, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.open.Load(), cancel)()
	reply, ok := f(both)
	if !ok && ctx.Err() == nil {
		return ErrRestoring, true
	}
	return reply, ok
}

// errClosed is the error form of the reply [ErrRestoring].
var errClosed = errors.New("a backup is being restored")

// Err returns an error while the gate is closed.
func (g *Gate) Err() error {
	if g.Load() {
		return errClosed
	}
	return nil
}
