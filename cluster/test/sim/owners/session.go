package owners

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/redisproto/resp"
)

// The starts of the violations.
const (
	endedEarly = "session or grant ended early"
	trespassed = "session used without permission"
	lockedOut  = "session refused to its user"
	wrongReply = "wrong reply about a session"
)

// lineage is what successive sessions with the same id share.
type lineage struct {
	name   string // the argument of ID
	id     string // "" until the first session is open
	region []string
	since  time.Duration
	keys   []string // all that the sessions' rightful users have tried to acquire
	// spent is set once a command with an unknown outcome could affect a later session, so that the id is not reused.
	spent bool
	// contested is set while another user may have opened a session with the id, as it may once that is free.
	contested bool
}

// session is the model of one session.
type session struct {
	*lineage
	binding
	owner      user
	meta       string // tells it from the others of its lineage
	ttl, grace time.Duration
	opened     result
	main       *conn // the connection that the application regards as the session's
	grants     []grant
	acquiring  bool // an acquisition has been sent
	shared     bool // an acquisition of a key that is not the owner's has been sent
	closing    bool // SESSION.CLOSE has been sent by a user who may
	released   bool // it has been closed in all groups, and none of its keys was in transit
	over       bool // it has been seen to have ended, or to have lost a grant
	// reached is the time until which the session's node is known to have reached its groups: see [application.rely].
	reached time.Duration
}

// grant is a lock, a permit or a reference.
type grant struct {
	key     string
	check   []string      // the command that confirms it, if there is one
	at      time.Duration // when it was acknowledged
	foreign bool          // the key is not the owner's
}

// report records a violation.
func (a *application) report(s *session, rule string, r result) {
	a.reportUnless(s, rule, r, func() bool { return false })
}

func (a *application) reportUnless(s *session, rule string, r result, excused func() bool) {
	text := fmt.Sprintf("%s: %v; the session is from %v", rule, r, s.opened)
	a.note(finding{since: s.since, at: r.returned, text: text, excused: excused})
}

// mustHaveEnded records a reply that is right only if the session has ended. If it cannot have, that breaks the rule.
func (a *application) mustHaveEnded(s *session, rule string, r result) {
	s.over = true
	if !s.closing {
		lasts := s.lastsUntil(r.returned)
		a.reportUnless(s, rule, r, func() bool { return !lasts() })
	}
}

// lastsUntil is [binding.lasts] for a session that can also expire.
func (s *session) lastsUntil(t time.Duration) func() bool {
	lasts, mayExpire := s.lasts(t, s.grace), t > max(s.reached, s.opened.sent+atLeast(s.ttl))
	return func() bool { return lasts() && !mayExpire }
}

// succeeded checks the errors of a command that its user may send, and reports whether it has got another reply.
func (a *application) succeeded(s *session, r result) bool {
	switch {
	case r.ok():
		return true
	case r.unknown, r.unavailable():
	case r.is("NOSESSION"):
		a.mustHaveEnded(s, endedEarly, r)
	case r.is("NOPERM") && (s.contested || r.conn.user == s.owner.colleague()):
		a.mustHaveEnded(s, lockedOut, r)
	case r.is("NOPERM"):
		a.report(s, lockedOut, r)
	case !s.contested: // another user's session can have another TTL
		a.report(s, wrongReply, r)
	}
	return false
}

// checkKeepAlive checks the reply to SESSION.KEEPALIVE.
func (a *application) checkKeepAlive(s *session, r result) {
	if a.succeeded(s, r) && show(r.Value) != fmt.Sprint([]int64{s.ttl.Milliseconds(), 0}) {
		a.mustHaveEnded(s, wrongReply, r)
	}
}

// isDescribedBy reports whether v is the session's entry in the reply to SESSION.INFO or SESSION.LIST.
func (s *session) isDescribedBy(v resp.Value) bool {
	return v.Field("id").Str == s.id && v.Field("name").Str == s.owner.name && v.Field("meta").Str == s.meta &&
		v.Field("ttl-ms").Int == s.ttl.Milliseconds() && v.Field("losses").Int == 0 &&
		(v.Field("conn").Int == 1 || len(s.candidates) == 0 || !slices.Contains(s.opened.args, "CONN"))
}

// inspect sends SESSION.INFO, and checks the reply.
func (a *application) inspect(s *session, c *conn) result {
	migrated := a.watchMigrations()
	r := a.do(c, "SESSION.INFO", s.id)
	a.checkInfo(s, r, migrated())
	return r
}

// checkInfo checks the reply to SESSION.INFO. That asks one group after the other, and so can miss a key in transit.
func (a *application) checkInfo(s *session, r result, migrated bool) {
	if !a.succeeded(s, r) {
		return
	}
	if !s.isDescribedBy(r.Value) {
		a.mustHaveEnded(s, wrongReply, r)
		return
	}
	owns := r.Field("owns").Elems
	for _, held := range owns {
		if !slices.ContainsFunc(s.keys, func(key string) bool { return isGrantOn(held, key) }) {
			a.mustHaveEnded(s, trespassed, r)
		}
	}
	for _, g := range s.grants {
		listed := slices.ContainsFunc(owns, func(held resp.Value) bool { return isGrantOn(held, g.key) })
		switch hidden := g.foreign && r.conn.user != operator; {
		case hidden && listed:
			a.report(s, trespassed+": "+g.key, r)
		case !hidden && !listed && g.at <= r.sent && !migrated:
			a.mustHaveEnded(s, endedEarly+": "+g.key, r)
		}
	}
}

// isGrantOn reports whether an element of SESSION.INFO's list is for a key, or for a key of the resource of that name.
func isGrantOn(held resp.Value, key string) bool { return strings.Contains(held.Field("key").Str, key) }

// verify checks that the session has all its grants.
func (a *application) verify(s *session) {
	c := a.pooled(s)
	if len(s.grants) > 0 && a.rng.IntN(2) == 0 {
		if g := pick(a.rng, s.grants...); g.check != nil && !g.foreign {
			if r := a.do(c, g.check...); a.succeeded(s, r) && r.Int != 1 {
				a.mustHaveEnded(s, endedEarly, r)
			}
		}
	}
	a.inspect(s, c)
	a.proveOpen(s)
}

// proveOpen has the connections to which the session may be bound show that they are still open.
func (a *application) proveOpen(s *session) {
	for _, c := range slices.Clone(s.candidates) {
		a.do(c.conn, "PING")
	}
}

func milliseconds(d time.Duration) string { return strconv.FormatInt(d.Milliseconds(), 10) }
