package client

import (
	"context"
	"errors"
	"sync"

	"github.com/redis/go-redis/v9"

	"phonond/client/admin"
)

// Admin returns the API that inspects and operates the cluster: see package [admin].
func (c *Client) Admin() admin.Admin { return admin.New(adminConn{c}) }

// adminConn implements [admin.Conn] without adding to the methods of Client.
type adminConn struct{ *Client }

func (c adminConn) DB() int { return c.options.DB }

func (adminConn) IsUnavailable(err error) bool { return isUnavailable(err) }

// readAttempts is how many times a read-only command is sent if its reply is lost. A retry uses a new
// connection, possibly to another node.
const readAttempts = 2

func (c adminConn) Read(ctx context.Context, args ...any) (v any, err error) {
	for range readAttempts {
		v, err = c.Do(ctx, args...)
		_, replied := errors.AsType[redis.Error](err)
		replyLost := !replied && errors.Is(err, ErrUnknownOutcome)
		if !replyLost || ctx.Err() != nil {
			break
		}
	}
	return v, err
}

func (c adminConn) Pipeline(ctx context.Context, commands [][]any) ([]any, []error) {
	replies := make([]any, len(commands))
	errs := make([]error, len(commands))
	for i, r := range c.pipeline(ctx, commands) {
		replies[i], errs[i] = r.value, r.err
	}
	return replies, errs
}

// siblings holds a client's pools for other databases.
type siblings struct {
	mu      sync.Mutex
	clients map[int]*Client
}

func (c adminConn) In(db int) admin.Conn {
	s := c.siblings
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clients[db] == nil {
		options := c.options
		options.DB = db
		s.clients[db] = &Client{
			open:     c.open,
			end:      c.end,
			asleep:   c.asleep,
			dialer:   c.dialer,
			timeout:  c.timeout,
			siblings: s,
		}
		s.clients[db].connect(options)
		if c.open.Err() != nil {
			s.clients[db].redis.Close()
		}
	}
	return adminConn{s.clients[db]}
}
