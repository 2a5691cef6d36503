package client

import (
	"context"
	"net"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
)

// dedicatedConn is a connection outside the pool, for one command at a time. A command that blocks on it delays
// no other, and is cancelled by closing the connection.
type dedicatedConn struct {
	redis       *redis.Client
	mu          sync.Mutex
	conn        net.Conn
	interrupted bool // the command was cancelled, so a dial in progress must close its connection
}

// newDedicatedConn returns a connection whose dial timeout per node is perNode. Its first dial tries the most
// preferred nodes last; skip is their number.
func (c *Client) newDedicatedConn(perNode time.Duration, skip int) *dedicatedConn {
	d := &dedicatedConn{}
	o := *c.redis.Options()
	o.Dialer = func(ctx context.Context, network, _ string) (net.Conn, error) {
		d.mu.Lock()
		skipNow := skip
		skip = 0
		d.mu.Unlock()
		conn, err := c.dialer.dialWithin(ctx, network, perNode, skipNow)
		d.mu.Lock()
		defer d.mu.Unlock()
		d.conn = conn
		if err == nil && d.interrupted {
			conn.Close()
		}
		return conn, err
	}
	o.PoolSize = 1
	o.MinIdleConns = 0
	o.ReadTimeout = -1
	o.MaxRetries = -1 // redis.NewClient has rewritten -1 to 0, which would now mean the default
	o.OnConnect = nil
	d.redis = redis.NewClient(&o)
	return d
}

// do sends a command and returns the reply. If ctx is done first, the outcome is unknown and the connection is
// unusable.
func (d *dedicatedConn) do(ctx context.Context, args ...any) (any, error) {
	if ctx.Err() != nil {
		return nil, notSent(ctx)
	}
	defer context.AfterFunc(ctx, d.interrupt)()
	v, err := d.redis.Do(ctx, args...).Result()
	return v, Classify(err)
}

func (d *dedicatedConn) interrupt() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.interrupted = true
	if d.conn != nil {
		d.conn.Close()
	}
}

func (d *dedicatedConn) close() {
	d.interrupt() // also closes a connection that is being opened
	d.redis.Close()
}

// connPool holds idle dedicated connections.
type connPool struct {
	mu     sync.Mutex
	free   []*dedicatedConn
	closed bool
}

// wait sends a blocking command over a dedicated connection.
func (c *Client) wait(ctx context.Context, args ...any) (any, error) {
	conn := c.connPool.take()
	if conn == nil {
		conn = c.newDedicatedConn(c.dialer.timeout, 0)
	}
	v, err := conn.do(ctx, args...)

	c.connPool.mu.Lock()
	defer c.connPool.mu.Unlock()
	reusable := ctx.Err() == nil && !isUnavailable(err)
	hasRoom := !c.connPool.closed && len(c.connPool.free) < c.redis.Options().PoolSize
	if reusable && hasRoom {
		c.connPool.free = append(c.connPool.free, conn)
	} else {
		conn.close()
	}
	return v, err
}

// take removes and returns the most recently used connection, or nil if there is none.
func (p *connPool) take() *dedicatedConn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.free) == 0 {
		return nil
	}
	last := len(p.free) - 1
	conn := p.free[last]
	p.free = p.free[:last]
	return conn
}

func (p *connPool) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for _, conn := range p.free {
		conn.close()
	}
	p.free = nil
}
