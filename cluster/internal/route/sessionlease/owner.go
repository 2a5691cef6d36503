package sessionlease

import (
	"context"
	"slices"

	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/redisproto/resp"
)

// head identifies one incarnation of a session, and says who may use it.
type head struct {
	id          string
	incarnation int64
	user        string // "" if the session has none, because release 0.5.0 or older has opened it
	bound       string // the name of its [binding], or ""
	ttl, grace  int64  // in ms
}

// parseHead parses a reply of SESSION.HEAD.
func parseHead(id string, reply resp.Value) (h head, errReply resp.Value) {
	if reply.IsError() {
		return head{id: id}, reply
	}
	e := reply.Elems
	return head{id: id, incarnation: e[0].Int, user: e[1].Str, bound: e[2].Str, ttl: e[3].Int, grace: e[4].Int}, errReply
}

// head reads a session's head from its home group.
func (s *Sessions) head(ctx context.Context, id string) (h head, errReply resp.Value) {
	home, ok := s.groupOf(id)
	if !ok {
		return head{id: id}, errtext.NoSession
	}
	return parseHead(id, s.do(ctx, home, fsm.SessionHead, id))
}

// Authorize checks that c may inspect a session, and returns the session's user.
func (s *Sessions) Authorize(c Conn, id string) (owner string, errReply resp.Value) {
	ctx, cancel := s.withTimeout(c)
	defer cancel()
	h, errReply := s.authorize(ctx, c, id)
	return h.user, errReply
}

// authorize returns the head of a session that c may inspect or close. If it cannot tell, it returns the error of a
// read, which says that nothing was applied.
func (s *Sessions) authorize(ctx context.Context, c Conn, id string) (h head, errReply resp.Value) {
	if h, errReply = s.head(ctx, id); errReply.IsError() || mayAlwaysUse(c, h) {
		return h, errReply
	}
	return h, s.authorizeByKeys(ctx, c, h)
}

// authorizeUse is like authorize for a client that renews, binds or acquires. Anyone may do so in a session that has no
// user, because a check of its keys could lock out the client that opened it. A session of the user permitted
// needs no check either.
func (s *Sessions) authorizeUse(ctx context.Context, c Conn, id, permitted string) (h head, errReply resp.Value) {
	if h, errReply = s.head(ctx, id); errReply.IsError() || h.user == "" || h.user == permitted || mayAlwaysUse(c, h) {
		return h, errReply
	}
	return h, s.authorizeByKeys(ctx, c, h)
}

// mayAlwaysUse reports whether c may use a session, whatever it holds.
func mayAlwaysUse(c Conn, h head) bool {
	return h.user != "" && h.user == c.User() || c.MayUseAllKeys()
}

// authorizeByKeys reads the keys of a session twice, and checks them. The groups are asked in turn, so one pass can miss
// a key that migrates meanwhile.
func (s *Sessions) authorizeByKeys(ctx context.Context, c Conn, h head) (errReply resp.Value) {
	for pass := 0; pass < 2 && !errReply.IsError(); pass++ {
		errReply = checkKeys(c, h, s.describe(ctx, h))
	}
	return errReply
}

// checkKeys decides by the keys of a session whether another user may use it. info is the reply of [Sessions.describe].
// Session ids are no secret: every lock shows the session that holds it.
func checkKeys(c Conn, h head, info resp.Value) (errReply resp.Value) {
	if info.IsError() {
		return info
	}
	switch owns := info.Field("owns").Elems; {
	case slices.ContainsFunc(owns, forbiddenTo(c)):
		errReply = resp.Err("NOPERM this user has no permissions to access one of the keys that this session holds")
	case len(owns) == 0 && h.user != "":
		errReply = errtext.ForeignSession
	default:
		return errReply
	}
	c.DenySession(h.id)
	return errReply
}

// forbiddenTo returns a function that reports whether c may use neither the key of a grant, nor its resource.
func forbiddenTo(c Conn) func(grant resp.Value) bool {
	return func(grant resp.Value) bool {
		key := grant.Field("key").Str
		resource, derived := fsm.ResourceOf(key)
		return !c.MayUse(key) && !(derived && c.MayUse(resource))
	}
}
