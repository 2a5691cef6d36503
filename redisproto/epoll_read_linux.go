package redisproto

import (
	"time"

	"golang.org/x/sys/unix"

	"phonond/redisproto/command"
	"phonond/redisproto/internal/clientconn"
)

// gather waits for input and reads it into batches. It returns false once the event loop is closed.
func (l *eventLoop) gather() (batches []*loopBatch, ok bool) {
	n := l.poll()
	for ; n == 0; n = l.poll() {
		if !l.sleep() {
			return nil, false
		}
	}

	before := l.served
	l.iteration++
	l.served = 0
	l.again = 0
	batches = l.take(batches, l.events[:n])
	// Clients that were answered together tend to send again together, and one large batch is cheaper than several
	// small ones. So keep polling for the recently active clients, with short pauses while many are missing.
	for polls, pauses := 1, 0; l.served < l.activeClients && polls < gatherPolls; polls++ {
		n = l.poll()
		if n > 0 {
			batches = l.take(batches, l.events[:n])
			continue
		}
		if l.served >= l.awaitedClients() || pauses == gatherPauses {
			break
		}
		pauses++
		pause := unix.NsecToTimespec(int64(gatherPause))
		unix.Nanosleep(&pause, nil)
	}
	// The active clients are those of this iteration and the previous one. l.again of them were in both.
	l.activeClients = l.served + before - l.again
	return batches, true
}

// awaitedClients returns for how many clients an iteration pauses: usually three quarters of the active ones. But a
// client that is left behind stays out of step. If many clients alternate between reads and writes, every iteration
// then pays for both a log entry and a ReadIndex round, which costs more than waiting for all.
func (l *eventLoop) awaitedClients() int {
	if l.activeClients >= manyClients && l.iteration-l.lastWrite <= recentIterations {
		return l.activeClients
	}
	return l.activeClients * 3 / 4
}

// take reads from the ready clients, answers the commands that need no backend, and adds the others to batches.
func (l *eventLoop) take(batches []*loopBatch, ready []unix.EpollEvent) []*loopBatch {
	clients := l.ready[:len(ready)]
	defer clear(clients)
	l.srv.clients.getReady(clients, ready)
	for i, c := range clients {
		if c == nil || !c.inLoop.acquire() {
			continue
		}
		if ready[i].Events&^unix.EPOLLIN != 0 { // epoll reports a hangup or an error
			l.handOff(c)
			continue
		}
		batchKey, received := l.receive(c)
		if !received {
			continue
		}
		l.countServed(&c.inLoop.loopState)
		if batchKey != (BatchKey{}) {
			batches = l.addToBatch(batches, batchKey, c)
		}
	}
	return batches
}

// countServed records that this iteration has served a client, for the estimate of the active clients.
func (l *eventLoop) countServed(state *loopState) {
	if state.iteration != l.iteration {
		l.served++
	}
	if state.iteration == l.iteration-1 {
		l.again++
	}
	state.iteration = l.iteration
}

// receive reads a client's commands and runs those that need no backend. It returns the batch key of the rest;
// if none remain, it sends the replies. If the event loop cannot serve the commands, the client moves to its
// own goroutine, which runs them.
//
// received reports whether the event loop has taken on the commands. The caller still owns the client only if the batch
// key is not zero.
func (l *eventLoop) receive(c *Client) (batchKey BatchKey, received bool) {
	defer func() {
		if why := recover(); why != nil {
			c.panicked(why)
			l.handOff(c)
			batchKey, received = BatchKey{}, false
		}
	}()

	if len(l.input) < maxLoopRead {
		l.input = make([]byte, inputSize)
	}
	n, more, err := c.wire.ReadInto(l.input[:maxLoopRead])
	if err == clientconn.ErrWouldBlock {
		l.release(c)
		return batchKey, false
	}
	if n == 0 {
		l.handOff(c)
		return batchKey, false
	}
	// The parsed arguments point into these n bytes, so later reads must not reuse them.
	l.input = l.input[n:]

	var buf [8][][]byte
	commands, simple := l.parseSimple(c, buf[:0])
	cost := 0
	for _, args := range commands {
		cost += callCost(args)
	}
	// The event loop cannot split a pipeline into several batches, so all of it must have room.
	if !simple || more || !c.reserveBatch(cost) {
		// No command has run yet, so the client's goroutine can parse the same input from its start.
		c.wire.In.Rewind()
		l.handOff(c)
		return batchKey, false
	}
	c.wire.In.Reset(nil)

	c.inLoop.executes = true
	for _, args := range commands {
		c.run(args)
		if c.outage.closing {
			break
		}
	}
	c.inLoop.executes = false
	if c.batch.len() == 0 {
		c.resetBatch()
		l.finish(c, time.Now())
		return batchKey, true
	}

	batchKey = c.srv.backend.BatchKey(c.batch.calls)
	// A shared batch reads in the same way for all its clients. That does not suit a READONLY client, which has its own
	// reader, nor a tracking client if the batch may read locally: see [Client.tryLocalRead].
	readsAlone := c.localReads.reader != nil || (batchKey.Local && c.tracked != nil)
	if batchKey == (BatchKey{}) || readsAlone {
		l.handOff(c)
		return BatchKey{}, false
	}
	return batchKey, true
}

// parseSimple parses a client's buffered commands. It returns false if the last one is incomplete or any of them may
// block.
func (l *eventLoop) parseSimple(c *Client, commands [][][]byte) ([][][]byte, bool) {
	in := &c.wire.In
	if l.srv.pause.active() != nil || c.wire.Draining() {
		return nil, false
	}
	for {
		args, err := in.NextIn(&l.args)
		if err != nil || args == nil {
			return commands, err == nil && in.Empty()
		}
		e, ok := c.srv.table.find(args)
		immediate := ok && (e.simple || l.returnsImmediately(e, c.attrs.db, args))
		if !immediate || c.unsettledSession(command.Call{Spec: e.spec, Args: args}) != "" {
			return nil, false
		}
		commands = append(commands, args)
	}
}

// returnsImmediately reports whether a call of a blocking command will not block, so that executeBlocking would
// return false.
func (l *eventLoop) returnsImmediately(e *entry, db int, args [][]byte) bool {
	if !e.blocks || !e.spec.ArityOK(len(args)) {
		return false
	}
	timeout, errReply := l.srv.backend.Timeout(command.Call{Spec: e.spec, DB: db, Args: args})
	return errReply.IsError() || timeout < 0
}
