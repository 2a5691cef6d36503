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

// dedicatedConn is a connection outside the pool, for one command at a time. A command that blocks on it delays
// no other, and is cancelled by closing the connection.
type dedicatedConn struct {
	redis *redis.Client
	mu    sync.Mutex
	conn  net.Conn
	over  bool // the command was cancelled, so a dial in progress must close its connection
}

// newDedicatedConn returns a connection whose dial timeout per node is perNode. Its first dial tries the most
// preferred nodes last; skip is their number.
func (c *Client) newDedicatedConn(perNode time.Duration, skip int) *dedicatedConn {
	l := &dedicatedConn{}
	o := *c.redis.Options()
	o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
		l.mu.Lock()
		over := skip
		skip = 0
		l.mu.Unlock()
		conn, err := c.dialer.dialWithin(ctx, network, perNode, over)
		l.mu.Lock()
		defer l.mu.Unlock()
		l.conn = conn
		if err == nil && l.over {
			conn.Close()
		}
		return conn, err
	}
	o.PoolSize = 1
	o.MinIdleConns = 0
	o.ReadTimeout = -1
	o.MaxRetries = -1 // redis.NewClient has rewritten -1 to 0, which would now mean the default
	o.OnConnect = nil
	l.redis = redis.NewClient(&o)
	return l
}

// do sends a command and returns the reply. If ctx is done first, the outcome is unknown and the connection is
// unusable.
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

// pollInterval is how often waitForGrant polls while a resent request is queued.
const pollInterval = time.Second

// waitForGrant sends an acquire command with WAIT and blocks until it is granted. If the connection breaks, it
// resends the command through another node. The cluster may then grant the first request, in which case leaders
// of earlier releases never answer the second; so waitForGrant also polls without WAIT.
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

// connPool holds idle dedicated connections.
type connPool struct {
	mu     sync.Mutex
	free   []*dedicatedConn
	closed bool
}

// wait sends a blocking command over a dedicated connection.
func (c *Client) wait(ctx context.Context, args ...any) (any, error) {
	c.connPool.mu.Lock()
	var l *dedicatedConn
	if last := len(c.connPool.free) - 1; last >= 0 {
		l = c.connPool.free[last]
		c.connPool.free = c.connPool.free[:last]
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
