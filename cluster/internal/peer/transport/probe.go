package transport

import (
	"context"
	"errors"
	"io"
	"net"
	"time"
)

const (
	// probeTimeout bounds a probe, which takes four round trips with TLS, and about twice as long through a relay.
	probeTimeout = 3 * time.Second
	// probeBytes is the size of a probe and of its echo. It exceeds a jumbo frame, so both fill a packet on any network.
	probeBytes = 10 << 10
	// probeLinger is how long the acceptor keeps a probe's connection open, which covers the rest of a check.
	probeLinger = 15 * time.Second
	// abandonedNotice follows the echo if the dialler has given up its connections on another path.
	abandonedNotice = 1
)

// answer is the result of a probe.
type answer struct {
	via    string
	err    error
	opened bool // the peer's port accepted the connection
	hung   bool // the connection was opened, and then timed out
	took   time.Duration
	conn   *conn // still open after a success, unless the peer was too busy to take the probe
}

func (a *answer) close() {
	if a.conn != nil {
		a.conn.raw.Close()
		a.conn.Close()
	}
}

// reportAbandoned has the peer close its ends of the connections on a failed path, which cannot carry that news. If
// the notice is lost, they end by their timeouts.
func (a *answer) reportAbandoned() {
	if a.conn != nil && a.conn.SetDeadline(time.Now().Add(tick)) == nil {
		_, _ = a.conn.Write([]byte{abandonedNotice})
	}
}

// probe opens a new connection to the peer over the given path, and has probeBytes echoed.
func (l *link) probe(ctx context.Context, via string, timeout time.Duration) answer {
	m := l.mux
	a := answer{via: via}
	began := time.Now()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	addr, ok := m.resolve(l.peer)
	if !ok {
		a.err = ErrNoAddress
		return a
	}
	raw, err := m.openPath(ctx, addr, l.peer, via)
	a.err = err
	if err != nil {
		return a
	}
	a.opened = true
	a.conn, a.err = m.greet(ctx, raw, m.newFlow(), m.preamble(Probe, l.peer))
	if a.err == nil {
		a.err = interruptible(ctx, raw, func() error { return requestEcho(a.conn) })
	} else if errors.Is(a.err, ErrBusy) {
		a.err = nil // the peer has answered
	}
	a.took = time.Since(began)
	a.hung = errors.Is(a.err, context.DeadlineExceeded)
	return a
}

func requestEcho(c net.Conn) error {
	padding := make([]byte, probeBytes)
	if _, err := c.Write(padding); err != nil {
		return err
	}
	_, err := io.ReadFull(c, padding)
	return err
}

// serveProbe echoes a probe, and acts on a notice that may follow.
func (m *Mux) serveProbe(c *conn) {
	buf := make([]byte, probeBytes)
	if c.SetDeadline(time.Now().Add(probeLinger)) != nil {
		return
	}
	if _, err := io.ReadFull(c, buf); err != nil {
		return
	}
	if _, err := c.Write(buf); err != nil {
		return
	}
	if _, err := io.ReadFull(c, buf[:1]); err != nil || buf[0] != abandonedNotice {
		return
	}
	m.closeSilent(c.peer.From)
	if l := m.link(c.peer.From); l != nil {
		l.requestCheck() // a link usually fails for both ends
	}
}

// closeSilent closes the connections accepted from a node on which nothing has arrived lately. An acceptor cannot
// tell which path a connection takes.
func (m *Mux) closeSilent(node string) {
	m.eachAccepted(node, func(c *conn) {
		if m.ticks.Load()-c.flow.heardAt.Load() >= stallTicks {
			m.work.Go(func() { c.raw.Close() })
		}
	})
}

const (
	// smallTimeout bounds an exchange of small packets, which takes two round trips.
	smallTimeout = 1500 * time.Millisecond
	// A padded probe counts as dropped after largeFactor times the duration of that exchange, and at least slowLead.
	largeFactor = 10
)

// dropsLarge reports whether the direct link carries small packets, but no large ones. The peer must answer both before
// and after the padded probe, or it may just have been paused.
func (l *link) dropsLarge() bool {
	began := time.Now()
	if !l.answersSmall() {
		return false
	}
	large := l.probe(l.mux.ctx, direct, max(slowLead, largeFactor*time.Since(began)))
	large.close()
	return large.hung && l.answersSmall()
}

// emptyClientHello is a TLS record to which a server replies with an alert.
const emptyClientHello = "\x16\x03\x01\x00\x04\x01\x00\x00\x00"

// answersSmall reports whether the peer's process rejects a few invalid bytes. A valid handshake would not do, because
// that of TLS needs large packets. Nor would merely connecting, which a proxy or a paused process allows too.
func (l *link) answersSmall() bool {
	m := l.mux
	ctx, cancel := context.WithTimeout(m.ctx, smallTimeout)
	defer cancel()
	addr, ok := m.resolve(l.peer)
	if !ok {
		return false
	}
	raw, err := m.cfg.Network.Dial(ctx, addr)
	if err != nil {
		return false
	}
	defer raw.Close()
	invalid := []byte(emptyClientHello)
	if m.Plain() {
		invalid = invalid[:len(preambleMagic)] // unread bytes would turn the rejection into a reset
	}
	return interruptible(ctx, raw, func() error {
		if _, err := raw.Write(invalid); err != nil {
			return err
		}
		_, err := io.ReadFull(raw, invalid[:1])
		return err
	}) == nil
}
