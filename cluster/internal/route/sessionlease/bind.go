package sessionlease

import (
	"context"
	"strconv"
	"time"

	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/redisproto/resp"
)

var (
	errBound     = resp.Err("ERR too many sessions on this connection (limit " + strconv.Itoa(maxBound) + "); close some, or omit CONN")
	errContended = resp.Err("TRYAGAIN another connection has just taken the session over; retry to take it from there")
	errGone      = resp.Err("TRYAGAIN this connection has closed, so the session keeps its other one")
)

// takeOver executes the option CONN for an open session: it keeps the session alive, and binds it to c. It returns the
// reply of SESSION.KEEPALIVE.
func (s *Sessions) takeOver(ctx context.Context, c Conn, h head) resp.Value {
	current, reply := s.keepAlive(ctx, h)
	if reply.IsError() {
		return reply
	}
	h.ttl = reply.Elems[0].Int
	if s.ownBinding(c, current) != nil && !isAdopted(current.bound) && current.grace == h.grace {
		return reply
	}
	if errReply := s.bindExplicitly(ctx, c, h); errReply.IsError() {
		return errReply
	}
	return reply
}

// bindExplicitly replaces the binding in h, or any adoption that has replaced it since. It yields to a concurrent
// explicit binding, because it cannot tell which of the two commands the client is still waiting for.
func (s *Sessions) bindExplicitly(ctx context.Context, c Conn, h head) (errReply resp.Value) {
	for {
		// A client that gets no reply connects again and resends. Its first command must not take the session back.
		if h.bound != "" && s.ownBinding(c, h) == nil && c.Disconnected() {
			return errGone
		}
		if replaced, errReply := s.rebind(ctx, c, h, explicit); replaced || errReply.IsError() {
			return errReply
		}
		current, errReply := s.head(ctx, h.id)
		switch {
		case errReply.IsError():
			return errReply
		case current.incarnation != h.incarnation:
			return errtext.NoSession
		case isAdopted(current.bound), s.ownBinding(c, current) != nil:
		case s.findConnState(ctx, current) != connClosed:
			return errContended
		}
		h.bound = current.bound
	}
}

// ownBinding returns the binding in h if it is to c, or else nil.
func (s *Sessions) ownBinding(c Conn, h head) *binding {
	if b := s.bindings.find(h.id, h.bound); b != nil && b.connID == c.ID() {
		return b
	}
	return nil
}

// rebind binds a session to c, unless its binding differs from that in h.
func (s *Sessions) rebind(ctx context.Context, c Conn, h head, how origin) (replaced bool, errReply resp.Value) {
	b := s.bindings.add(c, h.id, how)
	if b == nil {
		return false, errBound
	}
	args := []string{fsm.SessionRebind, h.id, strconv.FormatInt(h.incarnation, 10), h.bound, b.name, strconv.FormatInt(h.grace, 10)}
	switch reply := s.do(ctx, fsm.SessionGroup(h.id), args...); {
	case reply.Kind == resp.Integer:
		h.grace = reply.Int
		s.keep(c, b, h)
		s.bindings.drop(s.bindings.find(h.id, h.bound))
		return true, errReply
	case isUnknown(reply): // if it is applied, the old connection stops keeping the session alive
		s.keep(c, b, h)
		return false, reply
	case reply.IsError():
		errReply = reply
	}
	s.bindings.drop(b)
	return false, errReply
}

// keep keeps a session alive until b's connection c has closed and the grace period has passed. It then closes the
// session. h.bound is the binding that b replaces, which may still be in the log. Any third binding has replaced b.
func (s *Sessions) keep(c Conn, b *binding, h head) {
	ttl := time.Duration(h.ttl) * time.Millisecond
	c.SetPeerTimeout(ttl)
	s.tasks.Go(func() {
		defer s.bindings.drop(b)
		if !s.keepAliveUntil(b.conn, b, h, ttl/3) {
			return
		}
		grace, cancel := context.WithTimeout(b.ctx, time.Duration(h.grace)*time.Millisecond)
		defer cancel()
		if s.keepAliveUntil(grace, b, h, ttl/3) {
			s.closeIfBound(b, h)
		}
	})
}

// keepAliveUntil sends periodic keep-alives, and returns true when until is done. It returns false if the session is
// lost, or b is dropped or replaced first.
func (s *Sessions) keepAliveUntil(until context.Context, b *binding, h head, every time.Duration) bool {
	t := time.NewTicker(every)
	defer t.Stop()
	for {
		select {
		case <-b.ctx.Done():
			return false
		case <-until.Done():
			return b.ctx.Err() == nil
		case <-t.C:
		}
		current, reply := s.keepAlive(b.ctx, h)
		if Lost(reply) || current.bound != b.name && current.bound != h.bound {
			return false
		}
	}
}

// reasonDisconnected is the close reason of a session whose connection has closed.
const reasonDisconnected = "its connection is closed"

// closeIfBound closes a session if b is still its binding.
func (s *Sessions) closeIfBound(b *binding, h head) {
	if reply, _ := s.closeEverywhere(s.cfg.Detached, h, reasonDisconnected, b.name); reply.IsError() {
		s.cfg.Log.Warn("failed to close the session of a disconnected client; its locks are held until its TTL expires",
			"session", h.id, "error", reply.Str)
	}
}
