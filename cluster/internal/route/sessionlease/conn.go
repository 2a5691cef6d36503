package sessionlease

import (
	"context"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
)

// Conn is a client connection.
type Conn interface {
	ID() int64
	Addr() string
	Name() string
	// Context is canceled when the connection closes.
	Context() context.Context
	// SetPeerTimeout makes the connection close once the client's host has been unresponsive for the given time.
	SetPeerTimeout(time.Duration)
}

// Describe returns a client's address, and its name if it has one.
func Describe(c Conn) string { return strings.TrimSpace(c.Addr() + " " + c.Name()) }

// connName returns the cluster-wide name under which state machines record a connection.
func (s *Sessions) connName(c Conn) string { return s.run + "-" + strconv.FormatInt(c.ID(), 10) }

// maxBound limits the sessions bound to one connection, since each costs a goroutine.
const maxBound = 1000

var errBound = resp.Err("ERR too many sessions on this connection (limit " + strconv.Itoa(maxBound) + "); close some, or omit CONN")

// full reports whether the named connection has reached maxBound sessions, so that session id cannot be added.
func (s *Sessions) full(bound, id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.bindings[id]
	return s.bound[bound] >= maxBound && (b == nil || b.to != bound)
}

// binding ties a session to the connection that keeps it alive.
type binding struct {
	to     string          // the name of the connection; see connName
	conn   context.Context // done once the connection has closed
	cancel context.CancelFunc
}

// bind keeps a session alive until the connection has closed and the grace period has passed. It then closes the
// session, unless another connection has taken it over. bound is the name of c, and ttl and grace are in ms.
func (s *Sessions) bind(c Conn, id, bound string, ttl, grace int64) {
	c.SetPeerTimeout(time.Duration(ttl) * time.Millisecond)
	ctx, cancel := context.WithCancel(s.cfg.Detached)
	b := &binding{to: bound, conn: c.Context(), cancel: cancel}
	s.mu.Lock()
	old := s.bindings[id]
	s.bindings[id] = b
	s.bound[bound]++
	s.mu.Unlock()
	if old != nil {
		old.cancel()
	}

	s.tasks.Go(func() {
		defer cancel()
		every := time.Duration(ttl) * time.Millisecond / 3
		if s.keepAliveUntil(ctx, c.Context(), id, every) {
			alone, cancel := context.WithTimeout(ctx, time.Duration(grace)*time.Millisecond)
			defer cancel()
			if s.keepAliveUntil(ctx, alone, id, every) {
				s.closeIfBound(ctx, id, bound)
			}
		}
		s.dropBinding(id, b)
	})
}

// dropBinding forgets b, which a later binding of the session may have replaced already.
func (s *Sessions) dropBinding(id string, b *binding) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.bindings[id] == b {
		delete(s.bindings, id)
	}
	s.bound[b.to]--
	if s.bound[b.to] == 0 {
		delete(s.bound, b.to)
	}
}

// unbind stops keeping a session alive.
func (s *Sessions) unbind(id string) {
	s.mu.Lock()
	b := s.bindings[id]
	s.mu.Unlock()
	if b != nil {
		b.cancel()
	}
}

// keepAliveUntil sends periodic keep-alives, and returns true when the second context is done. It returns false
// if the session is lost or ctx is done first.
func (s *Sessions) keepAliveUntil(ctx, until context.Context, id string, every time.Duration) bool {
	t := time.NewTicker(every)
	defer t.Stop()
	for {
		select {
		case <-ctx.Done():
			return false
		case <-until.Done():
			return ctx.Err() == nil
		case <-t.C:
		}
		if Lost(s.keepAlive(ctx, id)) {
			return false
		}
	}
}

// reasonDisconnected is the close reason of a session whose connection has closed.
const reasonDisconnected = "its connection is closed"

// closeIfBound closes a session if it is still bound to the named connection.
func (s *Sessions) closeIfBound(ctx context.Context, id, bound string) {
	if reply, _ := s.closeEverywhere(ctx, id, reasonDisconnected, bound); reply.IsError() {
		s.cfg.Log.Warn("failed to close the session of a disconnected client; its locks are held until its TTL expires",
			"session", id, "error", reply.Str)
	}
}
