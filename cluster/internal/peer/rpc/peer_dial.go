package rpc

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"
)

// startDial starts connecting in the background, unless [Peers] is closed. The caller holds l.mu.
func (l *Peer) startDial() bool {
	l.peers.mu.Lock()
	defer l.peers.mu.Unlock()
	if l.peers.closed {
		return false
	}
	l.dialing = true
	l.addGreeting()
	l.peers.running.Go(l.connect)
	return true
}

// addGreeting queues the first frame of a connection, which must announce support for chunked replies.
func (l *Peer) addGreeting() {
	l.add(framePing, controlID, func(b []byte) []byte { return append(b, acceptsChunks...) })
}

func (l *Peer) connect() {
	ctx, cancel := context.WithTimeout(l.peers.dialCtx, DialTimeout)
	defer cancel()
	conn, err := l.peers.Links.Dial(ctx, l.node)
	finish := func() {}
	defer func() { finish() }()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dialing = false
	if err == nil && l.peers.dialCtx.Err() != nil {
		conn.Close()
		err = ErrUnreachable
	}
	if err != nil {
		l.failed, l.refused = time.Now(), errors.Is(err, syscall.ECONNREFUSED)
		finish = l.fail(nil, ErrUnreachable) // no frame was sent
		return
	}
	l.use(conn)
}

// refuses reports whether the peer's machine has just refused a connection.
func (l *Peer) refuses() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.conn == nil && l.refused && time.Since(l.failed) < redialInterval
}

// use makes conn the peer's connection. The caller holds l.mu.
func (l *Peer) use(conn net.Conn) {
	c := &clientConn{
		Conn:      conn,
		peer:      l,
		seen:      time.Now(),
		wake:      make(chan struct{}, 1),
		gone:      make(chan struct{}),
		readEnded: make(chan struct{}),
		successor: make(chan net.Conn),
	}
	l.conn = c
	c.wakeWriter()
	l.peers.running.Go(func() { l.write(c) })
	l.peers.running.Go(func() { l.read(c) })
}
