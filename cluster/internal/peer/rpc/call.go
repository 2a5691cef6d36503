package rpc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/tasks"
)

// Handler serves one method of [Peers.Call]. It must return within seconds.
type Handler func(in []byte) (out []byte, err error)

// JSON adapts f to a [Handler] whose argument and result are JSON-encoded.
func JSON[Q, A any](f func(Q) (A, error)) Handler {
	return func(in []byte) ([]byte, error) {
		var q Q
		if len(in) > 0 {
			if err := json.Unmarshal(in, &q); err != nil {
				return nil, err
			}
		}
		a, err := f(q)
		if err != nil {
			return nil, err
		}
		return json.Marshal(a)
	}
}

// Action adapts f to a [Handler] with a JSON argument. The reply is the text of f's error, or empty on success.
func Action[Q any](f func(Q) error) Handler {
	return func(in []byte) ([]byte, error) {
		var q Q
		if err := json.Unmarshal(in, &q); err != nil {
			return nil, err
		}
		if err := f(q); err != nil {
			return []byte(err.Error()), nil
		}
		return nil, nil
	}
}

// Register adds handlers by method name. It must be called before [Peers.Serve], and panics on duplicates.
func (p *Peers) Register(handlers map[string]Handler) {
	for method, h := range handlers {
		if p.handlers[method] != nil {
			panic("rpc: duplicate handler for method " + method)
		}
		p.handlers[method] = h
	}
}

func (p *Peers) dispatch(method string, in []byte) ([]byte, error) {
	if h := p.handlers[method]; h != nil {
		return h(in)
	}
	return nil, fmt.Errorf("unknown RPC method %q", method)
}

// Call invokes a method on a node, which may be this one, and waits for the reply. Calls are not ordered. The
// error of a remote handler arrives as [groupapi.ErrUncertain].
//
// If this node learns of a recovery meanwhile, the reply may reflect a replaced replica, so Call repeats the call.
// The method must therefore be idempotent.
func (p *Peers) Call(ctx context.Context, node, method string, in []byte) ([]byte, error) {
	for {
		known := p.recovery.Load()
		out, err := p.CallOnce(ctx, node, method, in)
		if err != nil || p.recovery.Load() == known {
			return out, err
		}
	}
}

// ErrStopped is returned by [Peers.Ask] for a node that is not running.
var ErrStopped = errors.New("node is not running")

// StoppedTimeout is how long a caller that needs all nodes lets [Peers.Ask] find out whether one that refuses
// connections has stopped. It covers a round of probes that was under way at the crash, and the next.
const StoppedTimeout = 8 * time.Second

// Ask is like [Peers.Call], for a call about a node's own clients. It retries until it is clear that the node is not
// running: its machine refuses connections, and no other path leads to it or from it. A refusal alone may come from a
// firewall between the two nodes. The probes that tell the difference can take seconds, so only ctx limits that wait.
//
// A node that is only silent may be paused or partitioned. Ask waits for it for timeout, or fails at once with
// [ErrUnreachable] if the silence is already known.
func (p *Peers) Ask(ctx context.Context, node, method string, in []byte, timeout time.Duration) ([]byte, error) {
	deadline := time.Now().Add(timeout)
	for {
		// A refused dial is repeated, because that is quick, and the node may have started since.
		if p.Silent(node) && !p.Peer(node).Refused() {
			return nil, ErrUnreachable
		}
		attempt, cancel := context.WithDeadline(ctx, deadline)
		out, err := p.CallOnce(attempt, node, method, in)
		cancel()
		switch {
		case err == nil, node == p.Self:
			return out, err
		case p.Peer(node).refuses() && p.Links.Down(node):
			return nil, ErrStopped
		case p.Peer(node).Refused():
			deadline = time.Now().Add(timeout)
		}
		if pause := redialInterval / 2; time.Until(deadline) <= pause || !tasks.Sleep(ctx, pause) {
			return nil, err
		}
	}
}

// CallOnce is like [Peers.Call], but never repeats the call. It is for actions whose reply reveals no group's state.
func (p *Peers) CallOnce(ctx context.Context, node, method string, in []byte) ([]byte, error) {
	if node == p.Self {
		return p.dispatch(method, in)
	}
	got := make(chan Reply, 1)
	p.Peer(node).send(frameCall, func(b []byte) []byte {
		return append(AppendString(b, method), in...)
	}, func(r Reply) { got <- r })
	select {
	case r := <-got:
		return r.data, r.Err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p *Peers) serveCall(payload []byte) Reply {
	method, in, err := cutString(payload)
	if err != nil {
		return failed(ErrRejected)
	}
	out, err := p.dispatch(method, in)
	if err != nil {
		p.Log.Debug("RPC handler failed", "name", method, "error", err)
		return failed(groupapi.ErrUncertain)
	}
	return Reply{data: out}
}

// CallJSON is [Peers.Call] with a JSON-encoded argument and reply. arg is nil if the method takes none.
func CallJSON[A any](ctx context.Context, p *Peers, node, method string, arg any) (a A, err error) {
	var in []byte
	if arg != nil {
		if in, err = json.Marshal(arg); err != nil {
			return a, err
		}
	}
	out, err := p.Call(ctx, node, method, in)
	if err != nil {
		return a, err
	}
	return a, json.Unmarshal(out, &a)
}

// Timeout is the usual time limit of a call.
const Timeout = 2 * time.Second

// CallAll runs call concurrently for every node, with a context that expires after [Timeout]. It returns the
// successful results by node.
func CallAll[A any](p *Peers, call func(ctx context.Context, node string) (A, error)) map[string]A {
	ctx, cancel := context.WithTimeout(p.Ctx, Timeout)
	defer cancel()
	results := map[string]A{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, node := range p.Nodes() {
		wg.Go(func() {
			if a, err := call(ctx, node); err == nil {
				mu.Lock()
				results[node] = a
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	return results
}

// CallAllJSON runs [CallJSON] on every node, as [CallAll] does.
func CallAllJSON[A any](p *Peers, method string, arg any) map[string]A {
	return CallAll(p, func(ctx context.Context, node string) (A, error) {
		return CallJSON[A](ctx, p, node, method, arg)
	})
}
