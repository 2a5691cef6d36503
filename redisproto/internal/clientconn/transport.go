// Package clientconn moves the bytes of package redisproto's connections: TLS, timeouts, the queue of unsent replies,
// and the memory limits of both directions. It runs no command and knows no user. The order of its locks is part of
// redisproto's.
package clientconn

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
	"phonond/redisproto/stats"
)

// maxRejecting limits how many rejected connections are sent an error concurrently. Any others are just closed.
const maxRejecting = 64

// Transport holds what all connections of a server share.
type Transport struct {
	Limits Limits
	Budget Budget
	Stats  *stats.Counters

	Tasks   *sync.WaitGroup // tracks the goroutines that connections start
	Open    context.Context // cancelled when shutdown starts, which leaves less time for queued replies
	Running context.Context // its cancellation closes the connections that are still sending

	rejecting atomic.Int32 // number of connections in Reject
}

// Limits are the limits of each connection, as redisproto.Config describes them. Sizes are in bytes, and durations in
// nanoseconds. The atomic ones may change at any time.
type Limits struct {
	Args, Inline                   int
	WriteTimeout, HandshakeTimeout time.Duration

	Bulk, Query, Output          atomic.Int64
	PubSub, PubSubSoft           atomic.Int64 // the output limits of subscribers
	SoftTimeout, Idle, KeepAlive atomic.Int64
}

// New returns a RESP2 connection over conn, with TLS unless config is nil. Once ctx is cancelled, the connection counts
// as closing, and stops waiting for buffer memory.
func (t *Transport) New(ctx context.Context, conn net.Conn, config *tls.Config) *Conn {
	if tcp, ok := conn.(*net.TCPConn); ok {
		idle := time.Duration(t.Limits.KeepAlive.Load())
		// As in Redis, three unanswered probes close the connection, after twice the idle time in total.
		tcp.SetKeepAliveConfig(net.KeepAliveConfig{
			Enable:   idle > 0,
			Idle:     idle,
			Interval: max(idle/3, time.Second),
			Count:    3,
		})
	}
	c := &Conn{t: t, ctx: ctx, Out: Queue{Conn: conn, t: t, socket: newSocket(conn), progress: make(chan struct{}, 1)}}
	if c.Out.socket != nil {
		c.Out.Conn = c.Out.socket
	}
	c.Conn = &c.Out
	if config != nil {
		c.tls = newSecureConn(&c.Out, config)
		c.Conn = c.tls
	}
	c.In.Args = t.Limits.Args
	c.In.Inline = t.Limits.Inline
	c.SetProto(2)
	return c
}

// Reject closes conn in the background, after sending it an error.
func (t *Transport) Reject(conn net.Conn, errReply resp.Value) {
	if t.rejecting.Add(1) > maxRejecting {
		t.rejecting.Add(-1)
		conn.Close()
		return
	}
	t.Tasks.Go(func() {
		defer t.rejecting.Add(-1)
		defer conn.Close()
		defer context.AfterFunc(t.Running, func() { conn.Close() })()
		conn.SetDeadline(time.Now().Add(lingerTime))
		if _, err := conn.Write(respcodec.AppendReply(nil, errReply, 2)); err == nil && closeWrite(conn) == nil {
			io.CopyN(io.Discard, conn, lingerBytes)
		}
	})
}

// closeWrite shuts down the sending side of conn, if its transport can be closed in one direction.
func closeWrite(conn net.Conn) error {
	if half, ok := conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return errors.ErrUnsupported
}
