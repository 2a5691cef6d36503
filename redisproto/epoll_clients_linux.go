package redisproto

import (
	"slices"
	"sync/atomic"
	"time"
)

// loopState is the event loop's per-client state.
//
// idle works as a lock. It is true while the client waits for input in the event loop. Whoever swaps it to false owns
// the client, until it calls release or handOff.
//
// epoll is edge-triggered, so it reports input only once. If the client is not idle at that time, the event loop sets
// readPending, and release makes epoll report the input again.
type loopState struct {
	idle        atomic.Bool
	readPending atomic.Bool // bytes arrived while the client was not idle
	timer       *time.Timer // fires when the client's idle timeout expires
	iteration   int64       // the last iteration that served the client
}

// adopt moves c into the event loop if it has recently sent only simple commands. If it returns true, c's
// goroutine must stop using c.
func (l *eventLoop) adopt(c *Client) bool {
	state := &c.inLoop
	if state.needsGoroutine || c.wire.Buffered() || !c.isRequestResponse() {
		state.needsGoroutine = false
		state.simplePipelines = 0
		return false
	}
	state.simplePipelines++
	if state.simplePipelines < adoptAfter || !c.wire.Detachable() {
		return false
	}

	l.begin.Do(l.start)
	if l.wakeFD == nil {
		return false
	}
	state.readPending.Store(false) // the event loop sets it again if input arrives before the client is idle
	if !c.wire.Detach(l.epoll, eventFor(c.id)) {
		return false
	}
	l.release(c)
	return true
}

// isRequestResponse reports whether the connection is in its plain state: each command runs at once and gets one
// reply, and nothing else is sent.
func (c *Client) isRequestResponse() bool {
	return !c.tx.open && !c.receivesMessages() && !c.out.drop.now() && !c.box.held
}

// acquire takes ownership of a client that has input. If it is not idle, its owner is told about the input instead.
func (state *loopState) acquire() bool {
	if state.idle.CompareAndSwap(true, false) {
		return true
	}
	state.readPending.Store(true)
	return state.idle.CompareAndSwap(true, false) // the owner may have released the client before it saw the flag
}

// release marks a client idle, or moves it to its own goroutine if the event loop cannot keep serving it.
func (l *eventLoop) release(c *Client) {
	state := &c.inLoop
	if c.quit || state.needsGoroutine || !c.wire.MayStayDetached() {
		l.handOff(c)
		return
	}
	if idle := time.Duration(l.srv.transport.Limits.Idle.Load()); idle > 0 {
		if state.timer == nil {
			state.timer = time.AfterFunc(idle, func() { l.expire(c) })
		} else {
			state.timer.Reset(idle)
		}
	}
	state.idle.Store(true)
	// wake does nothing to a client that is not idle, so look for a kill or shutdown that came before the store.
	if c.ctx.Err() != nil || c.wire.Draining() {
		l.wake(c)
	} else if state.readPending.Swap(false) {
		c.wire.Rearm()
	}
}

// handOff starts a goroutine for a client that the caller owns.
func (l *eventLoop) handOff(c *Client) {
	c.inLoop.simplePipelines = 0
	if c.inLoop.timer != nil {
		c.inLoop.timer.Stop()
	}
	c.copyInput()
	c.wire.Attach()
	go l.srv.serve(c)
}

// copyInput gives a client its own copy of what it has in the event loop's read buffer. The client may go on to block
// for a long time, and a single argument would keep all of that buffer alive.
func (c *Client) copyInput() {
	c.wire.In.Compact()
	count, size := 0, 0
	for _, call := range c.batch.calls {
		count, size = count+len(call.Args), size+textBytes(call.Args)
	}
	lists, text := make([][]byte, 0, count), make([]byte, 0, size)
	for i, call := range c.batch.calls {
		for _, arg := range call.Args {
			text = append(text, arg...)
			lists, text = append(lists, slices.Clip(text)), text[len(text):]
		}
		c.batch.calls[i].Args, lists = slices.Clip(lists), lists[len(lists):]
	}
}

// wake moves an idle client to its own goroutine, to notice a kill or shutdown. Any goroutine may call it.
func (l *eventLoop) wake(c *Client) {
	if c.inLoop.idle.CompareAndSwap(true, false) {
		l.handOff(c)
	}
}

// expire closes the connection of a client that has been idle for too long.
func (l *eventLoop) expire(c *Client) {
	if !c.inLoop.idle.CompareAndSwap(true, false) {
		return
	}
	idle := time.Duration(l.srv.transport.Limits.Idle.Load())
	if idle == 0 || time.Since(time.UnixMilli(c.lastActive.Load())) < idle {
		l.release(c)
		return
	}
	l.srv.stats.IdleTimeouts.Add(1)
	c.wire.Close()
	l.srv.removeClient(c)
}
