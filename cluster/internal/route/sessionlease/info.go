package sessionlease

import (
	"context"
	"slices"

	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Info executes SESSION.INFO.
func (s *Sessions) Info(c Conn, args [][]byte) resp.Value {
	ctx, cancel := s.withTimeout(c)
	defer cancel()
	h, errReply := s.head(ctx, string(args[1]))
	if errReply.IsError() {
		return errReply
	}
	info := s.describe(ctx, h)
	if info.IsError() {
		return info
	}
	if !mayAlwaysUse(c, h) {
		if errReply := checkKeys(c, h, info); errReply.IsError() {
			return errReply
		}
	}
	// Even the user's own session can hold other keys, which a user with more permissions has acquired in it.
	owns := &info.Elems[len(info.Elems)-1]
	owns.Elems = slices.DeleteFunc(owns.Elems, forbiddenTo(c))
	return info
}

// describe returns the reply of SESSION.INFO for one incarnation of a session. Its last field lists the grants.
func (s *Sessions) describe(ctx context.Context, h head) resp.Value {
	home := fsm.SessionGroup(h.id)
	info, owns, errReply := s.describeIn(ctx, home, h)
	if errReply.IsError() {
		return errReply
	}
	for _, g := range info.Field("groups").Elems {
		if g.Str == home {
			continue
		}
		sub, more, errReply := s.describeIn(ctx, g.Str, h)
		if errReply.IsError() && !Lost(errReply) {
			return errReply
		}
		addLosses(info, sub)
		owns = append(owns, more...)
	}
	info.Elems = append(info.Elems, resp.Str("owns"), resp.List(owns...))
	return info
}

// describeIn returns the reply of SESSION.SHOW in one group, and the session's grants there.
func (s *Sessions) describeIn(ctx context.Context, group string, h head) (shown resp.Value, owns []resp.Value, errReply resp.Value) {
	calls := []command.Call{
		s.cfg.Commands.Call("session.show", h.id),
		s.cfg.Commands.Call("session.owns", h.id),
		s.cfg.Commands.Call(fsm.SessionHead, h.id),
	}
	replies, err := s.cfg.Router.Run(ctx, group, calls) // one request, so that the reads see the same state
	if err != nil {
		return shown, nil, s.cfg.ErrorReply(err)
	}
	if i := slices.IndexFunc(replies, resp.Value.IsError); i >= 0 {
		return shown, nil, replies[i]
	}
	// The group may have an earlier or a later session with this id.
	if found, _ := parseHead(h.id, replies[2]); found.incarnation != h.incarnation {
		return shown, nil, errtext.NoSession
	}
	return replies[0], replies[1].Elems, errReply
}

// addLosses adds the number of locks that a session has lost in another group to its SESSION.INFO reply.
func addLosses(shown, sub resp.Value) {
	for i := 0; i+1 < len(shown.Elems); i += 2 {
		if shown.Elems[i].Str == "losses" {
			shown.Elems[i+1].Int += sub.Field("losses").Int
		}
	}
}
