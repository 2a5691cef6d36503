package owners

import (
	"slices"
	"time"
)

// intrudeUntilStopped sends forbidden commands. It runs beside the application, so that it also does so while that
// waits for a group without a quorum, and while one session follows another.
func (a *application) intrudeUntilStopped() {
	for !a.stopped() {
		a.think()
		a.think()
		if s := a.target; s != nil {
			a.intruding <- struct{}{}
			a.intrude(s)
			<-a.intruding
		}
	}
}

// intrude sends one command that names a session, as a user who has no right to it.
func (a *application) intrude(s *session) {
	var c *conn
	if a.formers = slices.DeleteFunc(a.formers, func(c *conn) bool { return c.broken }); len(a.formers) > 0 {
		c, a.formers = a.formers[0], a.formers[1:]
	} else {
		c = a.dialAny(pick(a.rng, append(s.owner.otherTenants(), auditor)...))
	}
	defer c.close() // which ends a session that has been bound to it

	var r result
	switch kind := a.rng.IntN(8); {
	case kind < 2 && c.user != auditor:
		r = a.send(c, a.newAcquisition(s, c.user))
	case kind == 2:
		r = a.do(c, "SUBSCRIBE", "__session__:"+s.id)
	case kind == 3:
		r = a.do(c, "SESSION.KEEPALIVE", s.id, "CONN")
	default:
		r = a.do(c, pick(a.rng, "SESSION.CLOSE", "SESSION.CLOSE", "SESSION.INFO", "SESSION.KEEPALIVE"), s.id)
	}
	a.checkForbidden(s, r, !s.contested)
	// During an outage the user insists, so that some command meets its end between the check and the execution.
	for r.unavailable() && !c.broken && a.target == s && !a.stopped() {
		a.sleep(time.Second / 4)
		r = a.do(c, "SESSION.CLOSE", s.id)
		a.checkForbidden(s, r, !s.contested)
	}
}

// checkForbidden checks the reply to a command that its user may not send. Unless always is set, the user may send it
// once the session has ended or lost its grants. The other checks show that the command has changed nothing.
func (a *application) checkForbidden(s *session, r result, always bool) {
	name := r.args[0]
	switch {
	case r.is("NOPERM"):
		a.count(Refusals)
	case r.unavailable():
	case r.is("TIMEOUT") && always && !slices.Contains(r.args, "SESSION"): // only an acquisition is checked in the log
		a.mustHaveEnded(s, trespassed, r)
	case r.unknown:
		s.spent = true // its user may be the next owner
	case r.is("NOSESSION"), r.ok() && name == "SESSION.CLOSE" && r.Int == 0:
		a.mustHaveEnded(s, endedEarly, r)
	case r.IsError() && always:
		a.report(s, wrongReply, r)
	case len(r.Elems) == 0 && slices.Contains(r.args, "SESSION") && r.ok(): // the key was not free
	case always:
		a.report(s, trespassed, r)
	default:
		a.mustHaveEnded(s, trespassed, r)
	}
}

// openAsStranger has another user open a session with the same id.
func (a *application) openAsStranger(s *session) {
	c := a.dial(pick(a.rng, s.owner.otherTenants()...), pick(a.rng, s.region...))
	defer c.close()
	if !a.opensAtHome(c, s.lineage) {
		return
	}
	args := []string{"SESSION.OPEN", milliseconds(s.ttl), "ID", s.name, "CONN"}
	contested := s.contested
	s.contested = true
	r := a.do(c, args[:4+a.rng.IntN(2)]...)
	s.contested = contested || !r.is("NOPERM") && !r.unavailable()
	a.checkForbidden(s, r, false)
}

// askAsColleague has another user with the owner's rules use the session. It may do so exactly if the session holds
// keys, all of them the owner's.
func (a *application) askAsColleague(s *session) {
	c := a.dialAny(s.owner.colleague())
	defer c.close()
	migrated := a.watchMigrations()
	r := a.do(c, pick(a.rng, "SESSION.INFO", "SESSION.KEEPALIVE"), s.id)
	switch {
	case !s.acquiring, slices.ContainsFunc(s.grants, func(g grant) bool { return g.foreign }):
		a.checkForbidden(s, r, false)
	case len(s.grants) == 0, s.shared: // an acquisition has an unknown outcome
	case r.args[0] == "SESSION.INFO":
		a.checkInfo(s, r, migrated())
	default:
		a.checkKeepAlive(s, r)
	}
}
