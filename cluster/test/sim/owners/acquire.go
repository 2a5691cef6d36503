package owners

import (
	"fmt"
	"slices"
	"time"
)

// acquisition is a command that acquires a key that nobody else wants.
type acquisition struct {
	grant
	args    []string
	checker string // the command that confirms the grant, given its token
}

// newAcquisition returns an acquisition of one of a user's keys.
func (a *application) newAcquisition(s *session, u user) acquisition {
	key := fmt.Sprintf("%s{%s}%s", u.prefix, pick(a.rng, a.Tags...), a.unique())
	q := acquisition{grant: grant{key: key, foreign: u.prefix != s.owner.prefix}, checker: "LOCK.CHECK"}
	switch kind := a.rng.IntN(6); {
	case kind < 2 && u.hasAllCommands():
		q.args, q.checker = []string{"REF.ACQUIRE", key, u.name, "SESSION", s.id}, ""
		return q
	case kind == 2:
		q.args, q.checker = []string{"SEM.ACQUIRE", key, u.name, "0", "LIMIT", "2"}, "SEM.CHECK"
	case kind == 3:
		q.args = []string{"LOCK.MULTI", "2", key, key + "too", u.name, "0"}
	default:
		q.args = []string{"LOCK.ACQUIRE", key, u.name, "0"}
	}
	q.args = append(q.args, "SESSION", s.id)
	if a.rng.IntN(3) == 0 {
		q.args = append(q.args, "WAIT", "2000")
	}
	return q
}

// send sends an acquisition alone, in a pipeline, or in a transaction. In the pipeline, it may have to wait for a lock.
func (a *application) send(c *conn, q acquisition) result {
	switch form := a.rng.IntN(4); {
	case form == 0 && c.user.hasAllCommands():
		return a.pipe(c, []string{"MULTI"}, q.args, []string{"EXEC"})
	case form == 1 && q.checker == "LOCK.CHECK" && slices.Contains(q.args, "WAIT"):
		return a.pipe(c, []string{"LOCK.ACQUIRE", q.key, "rival", milliseconds(time.Millisecond + a.moment())}, q.args)
	case form == 1:
		return a.pipe(c, []string{"LOCK.CHECK", q.key, "1"}, q.args)
	}
	return a.do(c, q.args...)
}

// acquire sends an acquisition as a user who may, and reports whether it was granted.
func (a *application) acquire(s *session, c *conn, q acquisition) bool {
	if c.broken || c.used && s.isOrphaned(a.Now()) { // see the exemptions of package sim
		return false
	}
	c.used = true
	s.keys, s.acquirers = append(s.keys, q.key), append(s.acquirers, c)
	s.acquiring, s.shared = true, s.shared || q.foreign
	r := a.send(c, q)
	s.spent = s.spent || r.unknown
	if !a.succeeded(s, r) || len(r.Elems) == 0 {
		return false
	}
	q.at = r.returned
	if q.checker != "" {
		q.check = []string{q.checker, q.key, fmt.Sprint(r.Elems[0].Int)}
	}
	s.grants = append(s.grants, q.grant)
	if s.granted(r) {
		a.count(Adoptions)
	}
	return true
}

// acquirePooled acquires a key through the pool, which resends the command once on another connection.
func (a *application) acquirePooled(s *session) {
	q := a.newAcquisition(s, s.owner)
	if !a.acquire(s, a.pooled(s), q) {
		a.acquire(s, a.pooled(s), q)
	}
}

// share has the operator add a key that the owner has no access to. The session remains its owner's.
func (a *application) share(s *session) {
	c := a.dialAny(operator)
	defer c.close()
	a.acquire(s, c, a.newAcquisition(s, operator))
}
