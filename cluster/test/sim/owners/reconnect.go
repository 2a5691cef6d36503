package owners

import (
	"slices"
	"time"
)

// reconnect moves a session to another connection in one of the ways of client libraries, and checks that it survives
// the grace periods of the connections that it does not depend on.
func (a *application) reconnect(s *session) {
	old, q := s.main, a.newAcquisition(s, s.owner)
	s.main = a.connFor(s)
	other := a.dialAny(s.owner)
	if a.rng.IntN(2) == 0 {
		s.main, other = other, s.main
	}
	rebind := func() { a.rebind(s, s.main) }
	switch a.rng.IntN(8) {
	case 0: // the old connection stays open, and returns to the pool
		rebind()
		a.pool = append(a.pool, old)
	case 1:
		a.disconnect(old)
		rebind()
	case 2:
		a.disconnect(old)
		a.acquire(s, s.main, q)
	case 3: // the client gives up on a reply, and resends the command
		a.do(old, "PING")
		a.race(func() { a.acquire(s, old, q) }, old.close)
		a.acquire(s, s.main, q)
	case 4: // two threads reconnect
		a.disconnect(old)
		a.race(rebind, func() { a.rebind(s, other) })
		a.pool = append(a.pool, other)
		other = old
	case 5: // the session returns to its old connection, whose node need not know that it was away
		a.rebind(s, other)
		a.disconnect(other)
		a.pool, s.main = append(a.pool, s.main), old
		a.acquire(s, old, q)
	default: // one thread reconnects, while another uses the pool
		a.disconnect(old)
		a.race(rebind, func() { a.acquire(s, other, q) })
	}
	a.disconnect(other)
	a.sleep(s.grace + time.Second/2)
	a.verify(s)
}

// rebind binds a session to c explicitly.
func (a *application) rebind(s *session, c *conn) {
	reopens := !c.broken && slices.Contains(s.opened.args, "CONN") && slices.Contains(s.region, c.node) &&
		a.rng.IntN(3) == 0 && a.opensAtHome(c, s.lineage)
	if c.broken {
		return
	}
	args := []string{"SESSION.KEEPALIVE", s.id, "CONN"}
	if reopens {
		args = s.opened.args
	}
	finish := s.request(c)
	c.used = true
	r := a.do(c, args...)
	s.spent = s.spent || r.unknown
	// If the session had ended, SESSION.OPEN opens another one, which lacks the grants.
	if reopens && (r.unknown || !s.lastsUntil(r.returned)()) {
		s.pin()
	}
	finish(r)
	if !reopens {
		a.checkKeepAlive(s, r)
	} else if a.succeeded(s, r) && r.Str != s.id {
		a.report(s, wrongReply, r)
	}
}
