package sessionlease

import (
	"context"
	"strconv"
	"strings"

	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/redisproto/resp"
)

// KeepAlive executes SESSION.KEEPALIVE in the session's own group and in every other group where it is open.
func (s *Sessions) KeepAlive(c Conn, args [][]byte) resp.Value {
	withConn := len(args) == 3 && strings.EqualFold(string(args[2]), "CONN")
	if len(args) > 2 && !withConn {
		return resp.ErrSyntax
	}
	ctx, cancel := s.withTimeout(c)
	defer cancel()

	h := head{id: string(args[1])}
	if withConn || !c.MayUseAllKeys() {
		var errReply resp.Value
		if h, errReply = s.authorizeUse(ctx, c, h.id, c.User()); errReply.IsError() {
			return errReply
		}
	}
	if withConn {
		return s.takeOver(ctx, c, h)
	}
	_, reply := s.keepAlive(ctx, h)
	return reply
}

// RenewEarly renews a session for a keep-alive that waits behind a blocked command of c.
func (s *Sessions) RenewEarly(ctx context.Context, c Conn, id string) {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	if h, errReply := s.authorizeUse(ctx, unlogged{c}, id, c.User()); !errReply.IsError() {
		s.keepAlive(ctx, h)
	}
}

// unlogged is a connection whose denials are not logged, because the command logs its own when it runs.
type unlogged struct{ Conn }

func (unlogged) DenySession(string) {}

// keepAlive renews a session in its home group, and then its sub-sessions. reply is the list [ttl, losses]: the TTL in
// ms, and the number of grants that the session has lost in all groups. current is as for [Sessions.renew].
func (s *Sessions) keepAlive(ctx context.Context, h head) (current head, reply resp.Value) {
	home, ok := s.groupOf(h.id)
	if !ok {
		return h, errtext.NoSession
	}
	current, reply = s.renew(ctx, home, h)
	if reply.IsError() || len(reply.Elems) < 2 {
		return current, reply
	}

	// The reply is [ttl, losses, [group, opened], ...], with one pair for each sub-session. opened is 0 until the home
	// group has recorded that the sub-session exists.
	ttl := reply.Elems[0]
	losses := reply.Elems[1].Int
	subsessions := reply.Elems[2:]
	replies := tasks.Map(subsessions, func(p resp.Value) resp.Value {
		_, reply := s.renew(ctx, p.Elems[0].Str, current)
		return reply
	})
	for i, v := range replies {
		if Lost(v) && subsessions[i].Elems[1].Int == 0 {
			continue // the session is still being opened in this group
		}
		if Lost(v) { // a session that has expired in one group is lost in all
			s.closeEverywhere(ctx, current, "a sub-session has expired", "")
			return current, errtext.NoSession
		}
		if v.IsError() || len(v.Elems) < 2 {
			return current, v
		}
		losses += v.Elems[1].Int
	}
	return current, resp.List(ttl, resp.Int64(losses))
}

// renew renews a session in one group, and returns the reply of SESSION.ALIVE. current is the session's head in that
// group. It is h after an error.
func (s *Sessions) renew(ctx context.Context, group string, h head) (current head, reply resp.Value) {
	reply = s.do(ctx, group, fsm.SessionRenew, h.id, strconv.FormatInt(h.incarnation, 10))
	if reply.IsError() {
		return h, reply
	}
	current, _ = parseHead(h.id, reply.Elems[0])
	return current, reply.Elems[1]
}
