package rpc

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"
)

// startDial starts connecting in the background, unless [Peers] is closed. The caller holds p.mu.
func (p *Peer) startDial() bool {
	p.peers.mu.Lock()
	defer p.peers.mu.Unlock()
	if p.peers.closed {
		return false
	}
	p.dialing = true
	p.dialed = time.Now()
	p.addGreeting()
	p.peers.running.Go(p.connect)
	return true
}

// addGreeting queues the first frame of a connection. Up to 0.7.0: a node sends chunked replies only after it.
func (p *Peer) addGreeting() {
	p.add(framePing, controlID, func(b []byte) []byte { return append(b, controlGreeting) })
}

func (p *Peer) connect() {
	ctx, cancel := context.WithTimeout(p.peers.dialCtx, DialTimeout)
	defer cancel()
	conn, err := p.peers.Links.Dial(ctx, p.node)
	finish := func() {}
	defer func() { finish() }()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.dialing = false
	if err == nil && p.peers.dialCtx.Err() != nil {
		conn.Close()
		err = ErrUnreachable
	}
	if err != nil {
		p.failed = time.Now()
		p.refused = errors.Is(err, syscall.ECONNREFUSED)
		finish = p.fail(nil, ErrUnreachable) // no frame was sent
		return
	}
	p.use(conn)
}

// refuses reports whether the peer's machine has just refused a connection.
func (p *Peer) refuses() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.conn == nil && p.refused && time.Since(p.failed) < redialInterval
}

// Refused reports whether the latest dial was refused, and no other has been hanging since.
func (p *Peer) Refused() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.conn == nil && p.refused && (!p.dialing || time.Since(p.dialed) < pingInterval)
}

// use makes conn the peer's connection. The caller holds p.mu.
func (p *Peer) use(conn net.Conn) {
	c := &clientConn{
		Conn:      conn,
		peer:      p,
		seen:      time.Now(),
		wake:      make(chan struct{}, 1),
		gone:      make(chan struct{}),
		readEnded: make(chan struct{}),
		successor: make(chan net.Conn),
	}
	p.conn = c
	c.wakeWriter()
	p.peers.running.Go(func() { p.write(c) })
	p.peers.running.Go(func() { p.read(c) })
}
