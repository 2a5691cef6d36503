package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// dedicatedConn is a connection for one command at a time. A command that waits blocks no other one, and is cancelled by closing
// the connection.
type dedicatedConn struct {
	redis *redis.Client
	mu    sync.Mutex
	conn  net.Conn
	over  bool // the command is cancelled: close a connection that is still being opened
}

// newDedicatedConn returns a line. When it connects, each node has the given time to answer. The first connection tries the
// first skip nodes last.
func (c *Client) newDedicatedConn(each time.Duration, skip int) *dedicatedConn {
	l := &dedicatedConn{}
	o := *c.redis.Options()
	o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
		l.mu.Lock()
		over := skip
		skip = 0
		l.mu.Unlock()
		conn, err := c.dialer.dialWithin(ctx, network, each, over)
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.conn = conn; err == nil && l.over {
			conn.Close()
		}
		return conn, err
	}
	o.PoolSize, o.MinIdleConns, o.ReadTimeout = 1, 0, -1
	o.MaxRetries = -1 // redis.NewClient has changed it to 0, which stands for the default here
	o.OnConnect = nil
	l.redis = redis.NewClient(&o)
	return l
}

// do sends a command, and returns the reply. If ctx ends before, the outcome is unknown, and the line cannot be used
// any more.
func (l *dedicatedConn) do(ctx context.Context, args ...any) (any, error) {
	if ctx.Err() != nil {
		return nil, notSent(ctx)
	}
	defer context.AfterFunc(ctx, l.interrupt)()
	v, err := l.redis.Do(ctx, args...).Result()
	return v, Classify(err)
}

func (l *dedicatedConn) interrupt() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.over = true
	if l.conn != nil {
		l.conn.Close()
	}
}

func (l *dedicatedConn) close() {
	l.interrupt() // also closes a connection that is being opened
	l.redis.Close()
}

// pollInterval is the interval at which stand asks for the grant while a repeated request waits.
const pollInterval = time.Second

// waitForGrant sends a command with WAIT, and returns when the cluster serves it. If the connection breaks meanwhile, stand
// sends the command again over another node. The cluster may then serve the first request, and leaders of earlier
// releases do not answer the second one in that case. So stand also asks regularly, without WAIT, whether the owner has
// the grant.
func (p *Process) waitForGrant(ctx context.Context, args ...any) (any, error) {
	wait := func() (any, error) {
		return p.noteUnknownOutcome(p.c.wait(ctx, append(slices.Clip(args), "WAIT", 0)...))
	}
	v, err := wait()
	if !isUnavailable(err) {
		return v, err
	}
	return race(ctx, func(ctx context.Context) (any, error) { return retry(ctx, wait) }, func(ctx context.Context) (any, error) {
		for pause(ctx, pollInterval) {
			if v, err := p.noteUnknownOutcome(p.c.doCancelable(ctx, args...)); !isUnavailable(err) && !errors.Is(err, redis.Nil) {
				return v, err
			}
		}
		return nil, fmt.Errorf("%w: %w", ErrUnknownOutcome, context.Cause(ctx))
	})
}

// connPool holds the lines that are free.
type connPool struct {
	mu     sync.Mutex
	free   []*dedicatedConn
	closed bool
}

// wait sends a command that may take long over its own line.
func (c *Client) wait(ctx context.Context, args ...any) (any, error) {
	c.connPool.mu.Lock()
	var l *dedicatedConn
	if last := len(c.connPool.free) - 1; last >= 0 {
		l, c.connPool.free = c.connPool.free[last], c.connPool.free[:last]
	}
	c.connPool.mu.Unlock()
	if l == nil {
		l = c.newDedicatedConn(c.dialer.timeout, 0)
	}
	v, err := l.do(ctx, args...)
	c.connPool.mu.Lock()
	defer c.connPool.mu.Unlock()
	if ctx.Err() != nil || isUnavailable(err) || c.connPool.closed || len(c.connPool.free) >= c.redis.Options().PoolSize {
		l.close()
	} else {
		c.connPool.free = append(c.connPool.free, l)
	}
	return v, err
}

func (ls *connPool) close() {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ls.closed = true
	for _, l := range ls.free {
		l.close()
	}
	ls.free = nil
}
