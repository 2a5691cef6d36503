package sessionlease

import (
	"context"
	"slices"

	"phonond/fsm"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// Up to 0.5.0: old nodes know neither a session's user nor the commands that name its incarnation, and the names of
// their bindings lack the node. A session that was opened in such a cluster has no user for as long as it lasts.

// legacyOwnerless reports whether the cluster may have such a node.
func (s *Sessions) legacyOwnerless() bool { return !s.cfg.Metadata.Supports(feature.Owners) }

// legacyPut is SESSION.CREATE without the user. If the session is open, it compares the TTLs and binds the session,
// whereas SESSION.CREATE leaves it unchanged.
const legacyPut = "session.put"

// legacyOrigin names a binding after its connection, because binding is unconditional, and a repeated attempt must
// change nothing.
const legacyOrigin origin = "u"

// legacyHead returns a head with only id and bound. Up to 0.4.0: old nodes cannot answer [methodConnState], so it knows
// only the bindings of this node.
func (s *Sessions) legacyHead(ctx context.Context, home, id string) (h head, errReply resp.Value) {
	h.id = id
	if !s.cfg.Metadata.Supports(feature.Attempts) {
		for _, b := range s.bindings.of(id) {
			h.bound = b.name
		}
		return h, errReply
	}
	reply := s.do(ctx, home, fsm.SessionBound, id)
	if reply.IsError() {
		return h, reply
	}
	h.bound = reply.Str
	return h, errReply
}

// legacy reports whether h comes from [Sessions.legacyHead].
func (h head) legacy() bool { return h.incarnation == 0 }

// legacyBind returns the command that replaces a session's binding, whichever that is.
func legacyBind(b *binding) []string { return []string{"session.bind", b.session, b.name} }

// legacyRenew renews any incarnation of a session.
func (s *Sessions) legacyRenew(ctx context.Context, group, id string) resp.Value {
	return s.do(ctx, group, "session.alive", id)
}

// legacyPart reports whether a reply of SESSION.PART lacks the user.
func legacyPart(info []resp.Value) bool { return len(info) <= 5 }

// legacyPutSubsession returns the command that opens a sub-session without a user.
func (s *Sessions) legacyPutSubsession(args []string, created string) []string {
	put := slices.Concat([]string{legacyPut}, args, []string{created})
	if s.legacyNoDrain() {
		return put
	}
	return append(put, drainLimit)
}

// Up to 0.2.1: old nodes cannot release a session's locks over several entries ([fsm.SessionStop]).

// legacyNoDrain reports whether the cluster may have such a node.
func (s *Sessions) legacyNoDrain() bool { return !s.cfg.Metadata.Supports(feature.Merge) }

// legacyEnd closes a session with SESSION.END, which releases everything in one log entry. That replies with the list
// of the other groups, or with 0 if it has closed nothing.
func (s *Sessions) legacyEnd(ctx context.Context, group, id, reason string, bound ...string) closeResult {
	reply := s.do(ctx, group, append([]string{"session.end", id, reason}, bound...)...)
	if reply.Kind != resp.Array {
		return closeResult{reply: reply}
	}
	result := closeResult{reply: resp.Int(1)}
	for _, v := range reply.Elems {
		result.subsessions = append(result.subsessions, v.Str)
	}
	return result
}

// Up to 0.2.1: old nodes lack SESSION.OLDEST.

// legacyLacksOldest reports whether reply may come from such a leader.
func legacyLacksOldest(ctx context.Context, reply resp.Value) bool {
	return reply.IsError() && ctx.Err() == nil
}
