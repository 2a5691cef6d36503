package rpc

import (
	"context"
	"net"
	"slices"
	"time"

	"phonond/cluster/internal/group/groupapi"
)

// When the route to a peer changes, a connection that still works is replaced without losing a frame:
//
//  1. The new connection is dialled while the old one stays in use.
//  2. New frames are held for one round trip, until the peer has answered a ping on the old connection. It handles
//     frames in order, so no frame on the new connection can overtake one on the old.
//  3. Blocking calls fail with [groupapi.ErrUncertain]. They are resent, and keep their queue positions.
//  4. The old connection is closed when its other frames have their replies.

// drainTimeout bounds how long a replaced connection waits for replies.
const drainTimeout = 30 * time.Second

// superseded reports whether a new connection would take a better path than c: see transport.Rerouted.
func (c *clientConn) superseded() bool {
	r, ok := c.Conn.(interface{ Superseded() bool })
	return ok && r.Superseded()
}

// dialSuccessor dials the connection that replaces c, and passes it to the writer goroutine of c.
func (p *Peer) dialSuccessor(c *clientConn) {
	ctx, cancel := context.WithTimeout(p.peers.dialCtx, DialTimeout)
	defer cancel()
	if conn, err := p.peers.Links.Dial(ctx, p.node); err == nil {
		select {
		case c.successor <- conn:
		case <-c.gone:
			conn.Close()
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	c.replacing = false
}

// replace moves the peer's traffic from c to conn. It runs on the writer goroutine of c, which must go on if c is
// still the peer's connection afterwards.
func (p *Peer) replace(c *clientConn, conn net.Conn) {
	last, ok := p.holdFrames(c)
	p.mu.Lock()
	if !ok || p.conn != c {
		p.mu.Unlock()
		conn.Close()
		return
	}

	close(c.gone)
	p.use(conn)
	var waits, others []uint64
	for id, q := range p.pending {
		if id <= last && q.kind == frameWait {
			waits = append(waits, id)
		} else if id <= last {
			others = append(others, id)
		}
	}
	p.mu.Unlock()
	p.failFrames(waits)
	p.drain(c, others)
}

// holdFrames writes what is queued for c, keeps later frames in the queue, and waits until the peer has handled the
// last frame, whose id it returns.
func (p *Peer) holdFrames(c *clientConn) (last uint64, ok bool) {
	p.mu.Lock()
	if p.conn != c || c.sending { // a sender is writing; the next ping interval brings another attempt
		p.mu.Unlock()
		return 0, false
	}

	handled := make(chan error, 1)
	p.next++
	last, start := p.next, p.queued
	p.add(framePing, last, noPayload)
	p.pending[last] = pendingFrame{
		done:  func(r Reply) { handled <- r.Err },
		kind:  framePing,
		start: start,
		end:   p.queued,
	}

	// Take the queue, which ends with the ping, for the old connection, and start a fresh one for the new connection.
	// c.sending stays set, so that no sender flushes the new queue to the old connection.
	queued := p.out
	p.out = nil
	p.announced = nil
	p.origin = Origin{}
	c.sending = true
	p.addGreeting()
	p.mu.Unlock()

	for alive := sendAll(c, queued, c.noteActivity) == nil; alive; {
		select {
		case err := <-handled:
			alive = false
			if err == nil {
				return last, true
			}
		case <-time.After(deadTimeout):
			alive = p.Alive() // the ping may be queued behind large frames
		}
	}
	p.closeBroken(c)
	return 0, false
}

// drain closes a replaced connection once the given frames have their replies, and fails those that get none.
func (p *Peer) drain(c *clientConn, ids []uint64) {
	defer c.Close()
	defer p.failFrames(ids)
	pending := func(id uint64) bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		_, ok := p.pending[id]
		return ok
	}
	for end := time.Now().Add(drainTimeout); slices.ContainsFunc(ids, pending) && time.Now().Before(end); {
		select {
		case <-time.After(pingInterval / 4):
		case <-c.readEnded:
			return
		case <-p.peers.dialCtx.Done():
			return
		}
		ping := appendFrame(nil, framePing, controlID, noPayload) // the peer checks this node's liveness
		if sendAll(c.Conn, ping, func() {}) != nil {
			return
		}
	}
}

// failFrames fails those of the given frames that are still pending, oldest first. The replies name the peer as
// the leader: without a hint, the sender would forget it and try other replicas, which may be down.
func (p *Peer) failFrames(ids []uint64) {
	slices.Sort(ids)
	for _, id := range ids {
		p.mu.Lock()
		q, ok := p.pending[id]
		delete(p.pending, id)
		p.mu.Unlock()
		if ok {
			q.done(Reply{Result: groupapi.Result{Err: groupapi.ErrUncertain}, Leader: p.node})
		}
	}
}
