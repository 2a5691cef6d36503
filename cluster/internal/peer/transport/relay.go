package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"syscall"
	"time"
)

// A relay joins a connection from one member to a new connection to another, and copies bytes between them. The two
// ends then shake hands as on a direct connection, so with TLS the relay can neither read nor forge what they say.

// The relay's second reply, after it has accepted the preamble.
const (
	tunnelOpen        byte = iota
	tunnelDenied           // either end is not a member, or the relay has too many tunnels
	tunnelUnreachable      // the relay cannot connect to the destination
	tunnelRefused          // the destination's host refuses connections
)

// onwardTimeout bounds the relay's dial to the destination.
const onwardTimeout = 2 * time.Second

// tunnel is a connection to a relay that leads on to another node.
type tunnel struct{ *conn }

// Close skips the closing alert of TLS, which can block. The connection inside has its own.
func (t tunnel) Close() error {
	err := t.raw.Close()
	t.conn.Close()
	return err
}

// openTunnel connects to a node through a relay, which it always dials directly: a path has one relay at most.
func (m *Mux) openTunnel(ctx context.Context, relay, to string) (net.Conn, error) {
	addr, ok := m.resolve(relay)
	l := m.link(relay)
	if !ok || l == nil {
		return nil, fmt.Errorf("relay %s: %w", relay, ErrNoAddress)
	}
	p := m.preamble(Relay, relay)
	p.Group = to
	c, err := l.dial(ctx, false, func(ctx context.Context, f *flow) (*conn, error) {
		return m.connect(ctx, addr, relay, f, p)
	})
	if err != nil {
		// Not wrapped: the relay's refusal says nothing about the destination.
		return nil, fmt.Errorf("relay %s: %v", relay, err)
	}

	t, reply := tunnel{c}, make([]byte, 1)
	err = interruptible(ctx, c, func() error {
		_, err := io.ReadFull(c, reply)
		return err
	})
	switch {
	case err != nil:
	case reply[0] == tunnelOpen:
		return t, nil
	case reply[0] == tunnelRefused:
		err = syscall.ECONNREFUSED // as on a direct dial, from which followers learn that their leader has exited
	case reply[0] == tunnelDenied:
		err = errors.New("it does not know both nodes as members, or has too many tunnels")
	default:
		err = errors.New("it cannot reach the node either")
	}
	t.Close()
	return nil, fmt.Errorf("relay %s: %w", relay, err)
}

// serveRelay relays one connection until either end closes it. The dialler names a member, never an address.
func (m *Mux) serveRelay(c *conn) {
	defer m.tunnels.Add(-1)
	reply, l := tunnelDenied, m.link(c.peer.Group)
	var onward *conn
	hasRoom := m.tunnels.Add(1) <= int64(m.limits.Tunnels)
	betweenMembers := l != nil && l.peer != c.peer.From && m.link(c.peer.From) != nil
	if hasRoom && betweenMembers {
		onward, reply = m.dialOnward(l)
		if onward != nil {
			defer onward.Close()
		}
	}
	if _, err := c.Write([]byte{reply}); err != nil || onward == nil {
		return
	}

	var back sync.WaitGroup
	back.Go(func() { splice(c, onward) })
	splice(onward, c)
	back.Wait()
}

// dialOnward opens the second half of a tunnel. It is watched like this node's own connections, and closed with them
// if the link fails.
func (m *Mux) dialOnward(l *link) (*conn, byte) {
	ctx, cancel := context.WithTimeout(m.ctx, onwardTimeout)
	defer cancel()
	addr, ok := m.resolve(l.peer)
	if !ok {
		return nil, tunnelUnreachable
	}
	c, err := l.dial(ctx, false, func(ctx context.Context, f *flow) (*conn, error) {
		raw, err := m.cfg.Network.Dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		return m.track(raw, f)
	})
	switch {
	case err == nil:
		return c, tunnelOpen
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, tunnelRefused
	}
	return nil, tunnelUnreachable
}

// spliceBytes is the buffer of each direction of a tunnel.
const spliceBytes = 32 << 10

// splice copies until either connection fails, and then closes both. A blocked write has a timeout, because it keeps
// the relay from noticing that the sender has gone.
func splice(to, from *conn) {
	defer to.raw.Close()
	defer from.raw.Close()
	for buf := make([]byte, spliceBytes); ; {
		n, err := from.Read(buf)
		if n > 0 {
			if to.SetWriteDeadline(time.Now().Add(RaftIdle)) != nil {
				return
			}
			if _, err := to.Write(buf[:n]); err != nil {
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// serve runs one of the Mux's own services until the Mux is closed.
func (m *Mux) serve(s Service, handle func(*conn)) {
	ln := m.Handle(s, "")
	m.work.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			m.work.Go(func() {
				defer c.Close()
				handle(c.(*conn))
			})
		}
	})
}
