package owners

import (
	"slices"
	"strings"
	"time"
)

// abandon closes all connections of a session, and watches it through its grace period. It reports whether the session
// has ended. It need not: if its node fails, it lasts for its TTL.
func (a *application) abandon(s *session) (ended bool) {
	watcher := a.dialAny(s.owner)
	defer watcher.close()
	for _, c := range slices.Clone(s.candidates) {
		a.disconnect(c.conn)
	}
	a.sleep(s.grace * 3 / 4)
	for pause := s.grace/4 + time.Millisecond; pause < 4*time.Second; pause *= 3 {
		if a.inspect(s, watcher).is("NOSESSION") {
			s.closing = true
			return true
		}
		a.sleep(pause)
	}
	return false
}

// close closes a session, and reports whether it is known to have ended.
func (a *application) close(s *session) (ended bool) {
	c := a.pooled(s)
	args := []string{"SESSION.CLOSE", s.id}
	if a.rng.IntN(8) == 0 {
		c = a.dialAny(operator)
		defer c.close()
		args = append(args, "FORCE") // as phononctl does
	}
	if !s.spent && len(s.grants) > 0 {
		a.leaveKeepAlives(s)
	}
	s.closing = true
	migrated := a.watchMigrations()
	r := a.do(c, args...)
	s.released = r.ok() && r.Int == 1 && !migrated()
	if r.is("TIMEOUT") && strings.Contains(r.Str, "the session is closed") {
		return true
	}
	if !a.succeeded(s, r) {
		return false
	}
	switch {
	case r.Int == 0:
		lasts := s.lastsUntil(r.returned)
		a.proveOpen(s)
		a.reportUnless(s, endedEarly, r, func() bool { return !lasts() })
	case !s.spent && !s.contested && !s.over && a.rng.IntN(4) == 0: // otherwise the id is reused at once
		a.checkClosed(s, c)
	}
	return true
}

// leaveKeepAlives sends keep-alives through several nodes, and does not wait for them. A slow one meets the end of the
// session in one group, and the next session with the id in another.
func (a *application) leaveKeepAlives(s *session) {
	lead := a.moment()
	for _, node := range slices.Concat(a.Regions...) {
		a.spawn(&a.background, func() {
			c := a.dial(s.owner, node)
			defer c.close()
			a.do(c, "SESSION.KEEPALIVE", s.id)
		})
	}
	a.sleep(lead)
}

// checkClosed checks that SESSION.CLOSE has replied only after the session and its grants were gone.
func (a *application) checkClosed(s *session, c *conn) {
	if r := a.do(c, pick(a.rng, "SESSION.INFO", "SESSION.KEEPALIVE"), s.id); r.ok() {
		a.report(s, wrongReply+" that is closed", r)
	}
	for _, g := range s.grants {
		if g.check != nil && !g.foreign {
			if r := a.do(c, g.check...); r.ok() && r.Int != 0 {
				a.report(s, wrongReply+" that is closed", r)
			}
		}
	}
}
