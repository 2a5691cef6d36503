package fsm

import (
	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// How stored entries replay on sessions. "Up to" names the last release whose entries need each piece.

// Up to 0.2.1: entries have SESSION.END instead of [SessionStop]. Up to 0.5.0: they have SESSION.BIND instead of
// [SessionRebind], and SESSION.BOUND instead of [SessionHead]. Their sessions have no user, so none enters the digest
// or the reply of SESSION.PART.
var legacySessionCommands = cmddef.Group("session",
	write("session.bind", 3, 0, sessionBindCmd, "id bound", "Binds a session to another connection.").
		Flags(command.Internal).Precheck(sessionBindNoOp),
	write("session.end", -3, 0, sessionEndCmd, "id reason [bound]",
		"Ends a session, uncleanly if reason is not empty. With bound, only if it is still bound to that connection. Replies with the groups of its sub-sessions, or 0 if it did not end the session.").
		Flags(command.Internal).Precheck(sessionEndNoOp).Wakes(command.SessionWaiters),
	read("session.bound", 2, 0, sessionBoundCmd, "id",
		"Returns the name of the connection to which a session is bound, or an empty string.").
		Flags(command.Internal),
)

// sessionBindCmd implements SESSION.BIND id bound.
func sessionBindCmd(t *txn, args [][]byte) resp.Value {
	s := *t.session(string(args[1]))
	s.bound = string(args[2])
	t.putSession(s)
	return resp.Int64(s.grace)
}

// sessionBindNoOp replies if the session is unknown, or already bound to the connection.
//
//	SESSION.BIND id bound
func sessionBindNoOp(v *view, args [][]byte) (resp.Value, bool) {
	s := v.session(string(args[1]))
	if s == nil {
		return errtext.NoSession, true
	}
	return resp.Int64(s.grace), s.bound == string(args[2])
}

// sessionBoundCmd implements SESSION.BOUND id.
func sessionBoundCmd(v *view, args [][]byte) resp.Value {
	if s := v.session(string(args[1])); s != nil {
		return resp.Str(s.bound)
	}
	return errtext.NoSession
}

// sessionEndCmd implements SESSION.END id reason [bound].
func sessionEndCmd(t *txn, args [][]byte) resp.Value {
	s := *t.session(string(args[1]))
	t.legacyEndSession(s, string(args[2]))
	return resp.List(s.appendSubSessionGroups([]resp.Value{})...)
}

// sessionEndNoOp is the precheck of SESSION.END id reason [bound].
func sessionEndNoOp(v *view, args [][]byte) (resp.Value, bool) {
	s := v.session(string(args[1]))
	return resp.Int(0), s == nil || len(args) > 3 && s.bound != string(args[3])
}

// Up to 0.2.1: a session ends and releases all its grants in one log entry.
func (t *txn) legacyEndSession(s sessionState, reason string) {
	t.releaseAll(t.machine().releasable(t.machine().migration, s.id), reason)
	t.removeSession(s, reason)
}

// Up to 0.2.1: SESSION.PUT has no limit after born.
func legacyNoLimit(sub [][]byte) bool { return len(sub) < 2 }

// Up to 0.4.0: the reply of SESSION.STOP lacks the incarnation.
func (v *view) legacyStopReply() bool { return !v.hasLevel(oldlevel.Attempts) }

// releasedPanic is the value with which [txn.releaseAll] reproduces a panic of releases up to 0.4.0. A panic rolls back
// its command, so a stored entry would replay differently without it. It is the only panic that a log below feature
// level 7 is known to cause.
const releasedPanic = "fsm: session holds a reference whose node list was deleted"

// legacyPanic follows the grants of [txn.releaseAll], and raises [releasedPanic].
//
// Up to 0.4.0: a replica panics if the session has several references in a node list, and a client has deleted the hash
// field of one, so that releasing the one before it has emptied and deleted the hash.
type legacyPanic struct {
	begun    bool
	last     grant
	nodelist lock // lock record of last.key before any release
}

func (p *legacyPanic) check(t *txn, g grant, key []byte) {
	if !p.begun || g.db != p.last.db || g.key != p.last.key {
		*p = legacyPanic{begun: true, last: g, nodelist: t.lockOfMode(key, references)}
	} else if p.nodelist.holders.ByToken(g.token) != nil && t.find(key) == nil && !t.hasLevel(oldlevel.Attempts) {
		panic(releasedPanic)
	}
}
