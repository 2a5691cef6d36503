package fsm

import (
	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The internal commands of sessions that have an owner.
//
// A node reads a session's head, checks its client's permissions, and then names that incarnation in each command. So
// neither a check nor a delayed command can reach a later session with the same id.
const (
	SessionCreate = "session.create"
	SessionHead   = "session.head"
	SessionRenew  = "session.renew"
	SessionRebind = "session.rebind"
)

var sessionOwnerCommands = cmddef.Group("session",
	write(SessionCreate, -9, 0, sessionCreateCmd, "id milliseconds name meta client bound grace user [born limit]",
		"Like SESSION.PUT, but records the session's user, and leaves an open session unchanged. Replies with the incarnation in a list, 0 if already open, or nil while an ended session with this id is draining.").
		Flags(command.Internal).Grows(sessionPutGrows),
	read(SessionHead, 2, 0, sessionHeadCmd, "id", "Returns a session's incarnation, user, binding, TTL and grace period.").
		Flags(command.Internal),
	read(SessionRenew, 3, 0, sessionRenewCmd, "id born",
		"Like SESSION.ALIVE for one incarnation, or with 0 for any. Replies with the session's head, and the reply of SESSION.ALIVE.").
		Flags(command.Internal|command.KeepAlive),
	write(SessionRebind, 6, 0, sessionRebindCmd, "id born from to grace",
		"Replaces the binding from by to. Replies with the grace period, or nil if the session has another binding.").
		Flags(command.Internal).Precheck(sessionRebindNoOp),
)

// sessionCreateCmd implements SESSION.CREATE id milliseconds name meta client bound grace user [born limit].
func sessionCreateCmd(t *txn, args [][]byte) resp.Value {
	id, isSubSession := string(args[1]), len(args) > 9
	if !isSubSession && t.session(id) != nil {
		return resp.Int(0)
	}
	if reply := t.openSession(args[1:8], string(args[8]), args[9:]); reply.Kind != resp.OK.Kind {
		return reply
	}
	return resp.List(resp.Int64(t.session(id).incarnation))
}

// sessionHeadCmd implements SESSION.HEAD id.
func sessionHeadCmd(v *view, args [][]byte) resp.Value {
	s := v.session(string(args[1]))
	if s == nil {
		return errtext.NoSession
	}
	return resp.List(resp.Int64(s.incarnation), resp.Str(s.user), resp.Str(s.bound), resp.Int64(s.ttl), resp.Int64(s.grace))
}

// sessionRenewCmd implements SESSION.RENEW id born.
func sessionRenewCmd(v *view, args [][]byte) resp.Value {
	if _, errReply := v.incarnation(args[1], args[2]); errReply.IsError() {
		return errReply
	}
	return resp.List(sessionHeadCmd(v, args), sessionAliveCmd(v, args))
}

// KeptAlive returns the session of a [command.KeepAlive] call, and its incarnation, or 0 if the call names none.
func KeptAlive(c command.Call) (id string, incarnation int64) {
	if len(c.Args) > 2 {
		incarnation, _ = numeric.ParseInt(c.Args[2])
	}
	return string(c.Args[1]), incarnation
}

// sessionRebindCmd implements SESSION.REBIND id born from to grace.
func sessionRebindCmd(t *txn, args [][]byte) resp.Value {
	s := *t.session(string(args[1]))
	s.bound = string(args[4])
	s.grace, _ = cmdarg.ParseCount(args[5])
	t.putSession(s)
	return resp.Int64(s.grace)
}

// sessionRebindNoOp is the precheck of SESSION.REBIND id born from to grace.
func sessionRebindNoOp(v *view, args [][]byte) (resp.Value, bool) {
	if _, ok := cmdarg.ParseCount(args[5]); !ok {
		return resp.ErrSyntax, true
	}
	s, errReply := v.incarnation(args[1], args[2])
	if errReply.IsError() {
		return errReply, true
	}
	return resp.Null, s.bound != string(args[3])
}

// incarnation returns the open session with an id, provided that born is its incarnation or 0.
func (v *view) incarnation(id, born []byte) (s *sessionState, errReply resp.Value) {
	want, ok := numeric.ParseInt(born)
	if !ok {
		return nil, resp.ErrSyntax
	}
	s = v.session(string(id))
	if s == nil || want != 0 && s.incarnation != want {
		return nil, errtext.NoSession
	}
	return s, errReply
}

// inForeignSession reports whether a restricted user's call would acquire something in another user's session. Nodes
// check that once per connection, but another user may have reused the id since.
func (v *view) inForeignSession(c *command.Call) bool {
	return c.User() != "" && v.isForeign(SessionOf(*c), c.User())
}

// isForeign reports whether a session belongs to another user. The user "" is unrestricted.
func (v *view) isForeign(id, user string) bool {
	if user == "" {
		return false
	}
	s := v.session(id)
	return s != nil && s.user != "" && s.user != user
}
