package fsm

import (
	"bytes"
	"slices"
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Internal session commands, each addressed to a single group. Package cluster/internal/route/sessionlease implements
// client commands such as SESSION.OPEN with one or more of them, and of [sessionOwnerCommands].
//
// A session lives in its home group, and has a sub-session in each other group where it holds grants. An id can be used
// again, so the argument born gives the incarnation: a number that is higher for a later session with the same id. The
// argument bound names the connection whose closing ends the session, after grace ms.
//
// A precheck runs before its handler, and answers the call itself if it returns true. That is why such handlers can
// assume that the session exists.
var sessionCommands = cmddef.Group("session",
	write("session.put", -8, 0, sessionPutCmd, "id milliseconds name meta client bound grace [born [limit]]",
		"Opens a session, or with born a sub-session of that incarnation. With limit, a sub-session of an earlier incarnation ends as by SESSION.STOP. Replies OK, 0 if already open, or nil while an ended session with this id is draining.").
		Flags(command.Internal).Grows(sessionPutGrows),
	write("session.part", -3, 0, sessionPartCmd, "id group [born]",
		"Registers a sub-session in another group. With born, the session's incarnation, confirms that it is open.").
		Flags(command.Internal).Precheck(sessionPartNoOp),
	write(SessionStop, -4, 0, sessionStopCmd, "id reason limit [bound]",
		"Ends a session, uncleanly if reason is not empty, and releases at most limit grants per entry. With bound, only if it is still bound to that connection. Replies whether it ended the session, whether grants remain, and with the groups of its sub-sessions. Its incarnation follows the groups, if there are any.").
		Flags(command.Internal).Precheck(sessionStopNoOp).Wakes(command.SessionWaiters),
	write(SessionRetire, 5, 0, sessionStopCmd, "id reason limit born",
		"Like SESSION.STOP, but leaves a session open whose incarnation is later than born.").
		Flags(command.Internal).Precheck(sessionRetireNoOp).Wakes(command.SessionWaiters),
	write(SessionDrain, 3, 0, sessionDrainCmd, "id limit",
		"Releases more grants of an ended session, at most limit per entry. Replies whether grants remain.").
		Flags(command.Internal).Wakes(command.SessionWaiters),
	read("session.draining", 2, 0, sessionDrainingCmd, "id", "Reports whether an ended session has grants left.").
		Flags(command.Internal),
	read("session.alive", 2, 0, sessionAliveCmd, "id",
		"Keeps a session alive. Replies with its TTL, its number of lost grants, and the group and open flag of each sub-session.").
		Flags(command.Internal|command.KeepAlive),
	read("session.show", 2, 0, sessionShowCmd, "id", "Describes a session.").
		Flags(command.Internal|command.Clock),
	read(sessionOwns, 2, 0, sessionOwnsCmd, "id", "Lists what a session holds in this group.").
		Flags(command.Internal),
	read("session.all", 2, 0, sessionAllCmd, "cursor",
		"Returns the next cursor (0 at the end), and a page of this group's sessions and of the sub-sessions that have lost a grant.").
		Flags(command.Internal|command.Clock).Scatter(command.AllGroups),
	read(sessionOldest, 3, 0, sessionOldestCmd, "count client",
		"Returns this group's oldest sessions, of one client if it is not empty, and the sub-sessions that have lost a grant.").
		Flags(command.Internal).Scatter(command.AllGroups),
)

// sessionPutCmd implements SESSION.PUT id milliseconds name meta client bound grace [born [limit]].
func sessionPutCmd(t *txn, args [][]byte) resp.Value { return t.openSession(args[1:8], "", args[8:]) }

// openSession opens a session for a user, and returns the reply of SESSION.PUT. args is "id milliseconds name meta
// client bound grace". sub is "born [limit]" for a sub-session, and otherwise empty.
func (t *txn) openSession(args [][]byte, user string, sub [][]byte) resp.Value {
	ttl, _ := numeric.ParseInt(args[1])
	grace, ok := numeric.ParseInt(args[6])
	id := string(args[0])
	if ttl < MinSessionTTL || ttl > MaxSessionTTL || !ok || SessionGroup(id) == "" {
		return resp.ErrSyntax
	}

	// The log index makes a later incarnation higher. The epoch goes above it, because a recovery may lose entries.
	s := sessionState{
		id:          id,
		ttl:         ttl,
		name:        string(args[2]),
		meta:        string(args[3]),
		client:      string(args[4]),
		user:        user,
		bound:       string(args[5]),
		grace:       grace,
		opened:      t.now(),
		incarnation: int64(t.machine().epoch<<tokenBits | t.machine().index),
	}
	old, isSubSession := t.session(id), len(sub) > 0
	if isSubSession {
		s.incarnation, ok = numeric.ParseInt(sub[0])
		if !ok {
			return resp.ErrSyntax
		}
	}

	switch {
	case t.draining(id): // the previous session with this id still has grants, which the new one would inherit
		return resp.NullArray
	case old == nil:
	case isSubSession && old.incarnation > s.incarnation: // a delayed call for an earlier session with the same id
		return errtext.NoSession
	case isSubSession && old.incarnation < s.incarnation:
		// This group still has the sub-session of an earlier session with the same id, which must end first. That may
		// take several entries, and the reply is nil until all its grants are released.
		const reason = "its id is used again"
		if legacyNoLimit(sub) {
			t.legacyEndSession(*old, reason)
			break
		}
		limit, ok := cmdarg.ParseCount(sub[1])
		if !ok {
			return resp.ErrSyntax
		}
		if left := t.stopSession(*old, reason, limit); left {
			return resp.NullArray
		}
	case old.ttl != ttl:
		return errtext.OtherTTL
	case s.bound == "": // the session is already open, and there is no connection to bind it to
		return resp.Int(0)
	default: // the client reopens the session on another connection
		bound, grace := s.bound, s.grace
		s = *old
		s.bound = bound
		s.grace = grace
		t.putSession(s)
		return resp.Int(0)
	}
	t.putSession(s)
	return resp.OK
}

// A full group still opens a session whose name starts with storerPrefix, up to maxSessionsIfFull sessions in all. Such
// a worker stores an aggregator, which is what frees the memory.
const (
	storerPrefix      = "aggregator/"
	maxSessionsIfFull = 10_000
)

// sessionPutGrows reports whether the memory and disk limits apply to a SESSION.PUT. Two kinds of session are exempt:
// one whose name has [storerPrefix], and one whose grants a migration has already loaded here, because their keys are
// unavailable until the session is open.
func sessionPutGrows(v *view, args [][]byte) bool {
	if bytes.HasPrefix(args[3], []byte(storerPrefix)) && v.machine().sessions.Len() < maxSessionsIfFull {
		return false
	}
	for g := range v.machine().grantsOf(string(args[1])) {
		if !v.machine().migration.has(v.machine().cfg.Group, []byte(g.key)) {
			return false
		}
	}
	return true
}

// subSessionOpenTimeout is the time in ms that a node has to open a sub-session, before another node may try.
const subSessionOpenTimeout = 30_000

// sessionPartCmd coordinates opening a sub-session in another group. It replies 1 if the sub-session is already
// open, nil if another node is opening it, and otherwise with the data needed to open it. After opening it, the
// node confirms by calling again with the session's incarnation as a third argument.
//
//	SESSION.PART id group [born]
func sessionPartCmd(t *txn, args [][]byte) resp.Value {
	s := *t.session(string(args[1]))
	s.subSessions = slices.Clone(s.subSessions)
	at := s.subSessionIndex(string(args[2]))
	if at < 0 {
		s.subSessions = append(s.subSessions, subSession{group: string(args[2])})
		at = len(s.subSessions) - 1
	}
	s.subSessions[at].since = t.now()
	s.subSessions[at].opened = len(args) > 3
	t.putSession(s)
	if s.subSessions[at].opened {
		return resp.Int(1)
	}
	reply := resp.List(resp.Int64(s.ttl), resp.Str(s.name), resp.Str(s.meta), resp.Str(s.client), resp.Int64(s.incarnation))
	if s.user != "" {
		reply.Elems = append(reply.Elems, resp.Str(s.user))
	}
	return reply
}

// sessionPartNoOp is the precheck of SESSION.PART id group [born].
func sessionPartNoOp(v *view, args [][]byte) (resp.Value, bool) {
	s := v.session(string(args[1]))
	if s == nil || len(args) > 3 && string(args[3]) != strconv.FormatInt(s.incarnation, 10) {
		return errtext.NoSession, true
	}
	at := s.subSessionIndex(string(args[2]))
	switch {
	case at < 0:
		return resp.Value{}, false
	case s.subSessions[at].opened:
		return resp.Int(1), true
	}
	// A node is opening the sub-session. Its confirmation, which has born, passes. Other calls get nil until it times
	// out.
	return resp.NullArray, len(args) == 3 && v.now()-s.subSessions[at].since < subSessionOpenTimeout
}

// subSessionIndex returns the index of the sub-session in the given group, or -1.
func (s *sessionState) subSessionIndex(group string) int {
	return slices.IndexFunc(s.subSessions, func(p subSession) bool { return p.group == group })
}

func (s *sessionState) appendSubSessionGroups(list []resp.Value) []resp.Value {
	for _, p := range s.subSessions {
		list = append(list, resp.Str(p.group))
	}
	return list
}

// sessionStopCmd implements SESSION.STOP id reason limit [bound], and SESSION.RETIRE.
func sessionStopCmd(t *txn, args [][]byte) resp.Value {
	s := *t.session(string(args[1]))
	limit, _ := cmdarg.ParseCount(args[3])
	left := t.stopSession(s, string(args[2]), limit)
	reply := s.appendSubSessionGroups([]resp.Value{resp.Int(1), resp.Flag(left)})
	if len(s.subSessions) > 0 && !t.legacyStopReply() {
		reply = append(reply, resp.Int64(s.incarnation))
	}
	return resp.List(reply...)
}

// sessionRetireNoOp is the precheck of SESSION.RETIRE id reason limit born.
func sessionRetireNoOp(v *view, args [][]byte) (resp.Value, bool) {
	born, ok := numeric.ParseInt(args[4])
	if !ok {
		return resp.ErrSyntax, true
	}
	reply, answered := sessionStopNoOp(v, args[:4])
	return reply, answered || v.session(string(args[1])).incarnation > born
}

// sessionStopNoOp is the precheck of SESSION.STOP id reason limit [bound].
func sessionStopNoOp(v *view, args [][]byte) (resp.Value, bool) {
	if _, ok := cmdarg.ParseCount(args[3]); !ok {
		return resp.ErrSyntax, true
	}
	id := string(args[1])
	s := v.session(id)
	return resp.List(resp.Int(0), resp.Flag(v.draining(id))), s == nil || len(args) > 4 && s.bound != string(args[4])
}

// sessionDrainCmd implements SESSION.DRAIN id limit.
func sessionDrainCmd(t *txn, args [][]byte) resp.Value {
	limit, ok := cmdarg.ParseCount(args[2])
	if !ok {
		return resp.ErrSyntax
	}
	n := t.machine().draining.Get(args[1])
	if n == nil {
		return resp.Int(0)
	}
	left := t.drain(n.Key, n.Val, limit)
	if !left {
		t.drained = &drainChange{id: n.Key, done: true}
	}
	return resp.Flag(left)
}

// sessionDrainingCmd implements SESSION.DRAINING id.
func sessionDrainingCmd(v *view, args [][]byte) resp.Value {
	return resp.Flag(v.draining(string(args[1])))
}

// sessionAliveCmd implements SESSION.ALIVE id.
func sessionAliveCmd(v *view, args [][]byte) resp.Value {
	s := v.session(string(args[1]))
	if s == nil {
		return errtext.NoSession
	}
	reply := []resp.Value{resp.Int64(s.ttl), resp.Int64(s.losses)}
	for _, p := range s.subSessions {
		reply = append(reply, resp.List(resp.Str(p.group), resp.Flag(p.opened)))
	}
	return resp.List(reply...)
}

// sessionShowCmd implements SESSION.SHOW id.
func sessionShowCmd(v *view, args [][]byte) resp.Value {
	if s := v.session(string(args[1])); s != nil {
		return v.sessionPairs(s)
	}
	return errtext.NoSession
}

func (v *view) sessionPairs(s *sessionState) resp.Value {
	groups := s.appendSubSessionGroups([]resp.Value{resp.Str(SessionGroup(s.id))})
	return resp.Pairs(
		resp.Str("id"), resp.Str(s.id),
		resp.Str("name"), resp.Str(s.name),
		resp.Str("meta"), resp.Str(s.meta),
		resp.Str("ttl-ms"), resp.Int64(s.ttl),
		resp.Str("open-ms"), resp.Int64(v.now()-s.opened),
		resp.Str("client"), resp.Str(s.client),
		resp.Str("conn"), resp.Flag(s.bound != ""),
		resp.Str("losses"), resp.Int64(s.losses),
		resp.Str("groups"), resp.List(groups...),
	)
}

const sessionOwns = "session.owns"

// sessionOwnsCmd implements SESSION.OWNS id.
func sessionOwnsCmd(v *view, args [][]byte) resp.Value {
	var list []resp.Value
	for g := range v.machine().grantsOf(string(args[1])) {
		e := v.findIn(g.db, []byte(g.key))
		if e == nil || e.lock() == nil {
			continue
		}
		h := e.lock().holders.ByToken(g.token)
		list = v.appendElem(list, resp.Pairs(
			resp.Str("db"), resp.Int(g.db),
			resp.Str("key"), resp.Str(g.key),
			resp.Str("mode"), resp.Str(e.lock().mode.String()),
			resp.Str("owner"), resp.Str(h.Owner),
			resp.Str("token"), resp.Int64(int64(h.Token)),
		))
	}
	return resp.List(list...)
}

// sessionPageSize limits the sessions in one reply, because computing it blocks Apply.
const sessionPageSize = 1000

// sessionAllCmd implements SESSION.ALL. It lists a page of this group's sessions, including those of other
// groups that have lost a grant here.
//
//	SESSION.ALL cursor
func sessionAllCmd(v *view, args [][]byte) resp.Value {
	cursor, ok := cmdarg.ParseCursor(args[1])
	if !ok {
		return resp.ErrInvalidCursor
	}
	list := []resp.Value{resp.Null}
	next := v.machine().sessions.Scan(cursor, sessionPageSize, func(id string, s sessionState) {
		if SessionGroup(id) == v.machine().cfg.Group || s.losses > 0 {
			list = v.appendElem(list, v.sessionPairs(&s))
		}
	})
	list[0] = resp.Str(strconv.FormatUint(next, 10))
	return resp.List(list...)
}

const sessionOldest = "session.oldest"

// sessionOldestCmd implements SESSION.OLDEST.
//
//	SESSION.OLDEST count client
func sessionOldestCmd(v *view, args [][]byte) resp.Value {
	count, ok := cmdarg.ParseCount(args[1])
	if !ok {
		return resp.ErrNotInteger
	}
	v = v.current()
	client := clientFilter{Text: string(args[2]), Exact: true}
	mayMatch := client.mayMatch()
	var list []resp.Value
	for r := range v.machine().sessionRankings.own.Scan {
		if int64(len(list)) == count {
			break
		}
		if !mayMatch(r.clients) {
			continue
		}
		if s := v.session(r.name); client.Text == "" || client.matches(s.name, s.id, s.client) {
			list = v.appendElem(list, v.sessionPairs(s))
		}
	}
	for r := range v.machine().sessionRankings.lossy.Scan {
		list = v.appendElem(list, v.sessionPairs(v.session(r.name)))
	}
	return resp.List(list...)
}
