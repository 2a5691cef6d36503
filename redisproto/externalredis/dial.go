// Package externalredis has the helpers that the mirror and phononctl share for talking to another Redis server:
// reading and comparing values over RESP2, and reporting why the server closed a connection. It never writes data
// itself.
package externalredis

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Error is a connection error together with the error reply that the server sent before closing.
type Error struct {
	Reason string // the reason that the server sent, without the dash
	Err    error  // the network error
}

func (e *Error) Error() string { return "the server has closed the connection: " + e.Reason }

// Is reports whether the connection failed with target. There is no Unwrap, because go-redis would unwrap the
// error and lose the reason.
func (e *Error) Is(target error) bool { return errors.Is(e.Err, target) }

// Dialer opens connections.
type Dialer = func(ctx context.Context, network, addr string) (net.Conn, error)

// WithCloseReason wraps dial so that its connections fail with an [Error] if the server sent an error before closing. A
// server at maxclients or in protected mode does that without waiting for a command, and a client that is writing would
// otherwise see only a broken connection.
func WithCloseReason(dial Dialer) Dialer {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		raw, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		c := &conn{Conn: raw}
		if s, ok := raw.(syscall.Conn); ok { // go-redis uses it to check whether an idle connection is closed
			return struct {
				*conn
				syscall.Conn
			}{c, s}, nil
		}
		return c, nil
	}
}

// maxReason bounds the server's error reply, in bytes. Redis's protected-mode error takes 900.
const maxReason = 2 << 10

// lastRead is how long a failed Write waits for an error reply that explains why the server closed.
const lastRead = time.Second

type conn struct {
	net.Conn
	mu       sync.Mutex
	received []byte // all bytes received, while they could still be a single error reply
	more     bool   // more than one error reply was received, so there is no close reason to report
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.record(b[:n])
	return n, c.explain(err)
}

func (c *conn) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) && !errors.Is(err, net.ErrClosed) {
		said := make([]byte, maxReason)
		_ = c.Conn.SetReadDeadline(time.Now().Add(lastRead))
		n, _ := c.Conn.Read(said)
		c.record(said[:n])
	}
	return n, c.explain(err)
}

func (c *conn) record(b []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.more || len(b) == 0 {
		return
	}
	c.received = append(c.received, b...)
	end := bytes.IndexByte(c.received, '\n')
	secondLine := end >= 0 && end < len(c.received)-1
	if secondLine || c.received[0] != '-' || len(c.received) > maxReason {
		c.received = nil
		c.more = true
	}
}

// explain adds the server's close reason to err, if the server has sent a single error reply and nothing else.
func (c *conn) explain(err error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	local := errors.Is(err, os.ErrDeadlineExceeded) || errors.Is(err, net.ErrClosed)
	if err == nil || local || !bytes.HasSuffix(c.received, []byte("\n")) {
		return err
	}
	return &Error{Reason: strings.TrimSpace(string(c.received[1:])), Err: err}
}
