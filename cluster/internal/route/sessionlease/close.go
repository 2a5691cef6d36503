package sessionlease

import (
	"bytes"
	"context"
	"strconv"
	"time"

	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

var drainLimit = strconv.Itoa(fsm.DrainLimit)

// drainPoll is how often a node checks whether a group has released all locks of a closed session.
const drainPoll = 20 * time.Millisecond

// reasonForced is the close reason for SESSION.CLOSE with FORCE, by which someone other than the holder ends a session.
// The holder may still be at work, so the end is unclean, and starts the lock delays.
const reasonForced = "it was closed by force"

// CloseSession executes SESSION.CLOSE. It replies once everything that the session held is released.
func (s *Sessions) CloseSession(c Conn, args [][]byte) resp.Value {
	reason := ""
	if len(args) == 3 && bytes.EqualFold(args[2], []byte("FORCE")) {
		reason = reasonForced
	} else if len(args) > 2 {
		return resp.ErrSyntax
	}
	ctx, cancel := s.withTimeout(c)
	defer cancel()
	id := string(args[1])
	home, ok := s.groupOf(id)
	if !ok {
		return resp.Int(0)
	}

	reply, draining := resp.Int(0), []string(nil)
	switch h, errReply := s.authorize(ctx, c, id); {
	case !errReply.IsError():
		reply, draining = s.closeEverywhere(ctx, h, reason, "")
		if !reply.IsError() || isUnknown(reply) { // the client has given the session up, so let it expire
			s.bindings.drop(s.bindings.find(id, h.bound))
		}
	case !Lost(errReply):
		return errReply
	case s.do(ctx, home, "session.draining", id).Int == 1:
		draining = []string{home}
	}
	for _, group := range draining {
		if !reply.IsError() && !s.awaitDrained(ctx, group, id) {
			return resp.Err("TIMEOUT the session is closed, but group " + group + " is still releasing its locks and references")
		}
	}
	return reply
}

// closeEverywhere closes a session in all groups; if bound is not empty, only if that is still its binding.
// The group in which it was opened goes first, so that it cannot spread to further groups. reply is the reply
// to SESSION.CLOSE. draining lists the groups whose leaders still have locks to release.
func (s *Sessions) closeEverywhere(
	ctx context.Context, h head, reason, bound string,
) (reply resp.Value, draining []string) {
	home := fsm.SessionGroup(h.id)
	var session closeResult
	if bound != "" { // the name of a binding is unique, so it implies the incarnation
		session = parseStop(s.do(ctx, home, fsm.SessionStop, h.id, reason, drainLimit, bound))
	} else {
		session = s.closeIncarnation(ctx, home, h.id, reason, h.incarnation)
	}
	reply = session.reply
	if session.draining {
		draining = append(draining, home)
	}
	for _, group := range session.subsessions {
		switch sub := s.closeIncarnation(ctx, group, h.id, reason, session.incarnation); {
		case sub.reply.IsError(): // the session is already closed in its own group, so "not applied" would be wrong
			reply = resp.Err("TIMEOUT the session is closed, but its locks and references in group " + group + " remain until its TTL expires")
		case sub.draining:
			draining = append(draining, group)
		}
	}
	return reply, draining
}

// CloseSubsession closes the sub-session that an ended session has left in a group, as if its client had crashed. It
// returns an error reply on failure.
func (s *Sessions) CloseSubsession(ctx context.Context, id, group, reason string) (errReply resp.Value) {
	// A client may have reused the id. A sub-session exists only after its session, so read it first: if the home
	// group then has another incarnation or none, its session has ended.
	sub, errReply := parseHead(id, s.do(ctx, group, fsm.SessionHead, id))
	if errReply.IsError() {
		return unlessLost(errReply)
	}
	current, errReply := s.head(ctx, id)
	if errReply = unlessLost(errReply); errReply.IsError() || current.incarnation == sub.incarnation {
		return errReply
	}
	return s.closeIncarnation(ctx, group, id, reason, sub.incarnation).reply
}

func unlessLost(errReply resp.Value) resp.Value {
	if Lost(errReply) {
		return resp.Value{}
	}
	return errReply
}

// closeResult is the outcome of closing a session in one group.
type closeResult struct {
	reply       resp.Value // 1 if it was closed, 0 if not, or an error
	draining    bool       // locks remain to be released
	subsessions []string   // the other groups in which it is open
	incarnation int64      // 0 without subsessions
}

// closeIncarnation closes a session in one group, unless a client has opened a later one with the same id meanwhile.
func (s *Sessions) closeIncarnation(ctx context.Context, group, id, reason string, incarnation int64) closeResult {
	return parseStop(s.do(ctx, group, fsm.SessionRetire, id, reason, drainLimit, strconv.FormatInt(incarnation, 10)))
}

// parseStop parses a reply of SESSION.STOP: closed draining [group ... [incarnation]].
func parseStop(reply resp.Value) closeResult {
	if len(reply.Elems) < 2 {
		return closeResult{reply: reply}
	}
	result := closeResult{reply: reply.Elems[0], draining: reply.Elems[1].Int == 1}
	for _, v := range reply.Elems[2:] {
		if v.Kind == resp.Integer {
			result.incarnation = v.Int
		} else {
			result.subsessions = append(result.subsessions, v.Str)
		}
	}
	return result
}

// awaitDrained waits until a group has released all locks and other grants of a closed session. It returns
// false if ctx is done first.
func (s *Sessions) awaitDrained(ctx context.Context, group, id string) bool {
	for tasks.Sleep(ctx, drainPoll) {
		if v := s.do(ctx, group, "session.draining", id); v.Kind == resp.Integer && v.Int == 0 {
			return true
		}
	}
	return false
}

// put executes a command line that opens a session, such as SESSION.CREATE. The group replies with a nil array while a
// closed session with that id still has locks to release. put then waits for that, and tries again.
func (s *Sessions) put(ctx context.Context, group string, args ...string) resp.Value {
	for {
		reply := s.do(ctx, group, args...)
		if reply.Kind != resp.NilArray {
			return reply
		}
		if !s.awaitDrained(ctx, group, args[1]) {
			return resp.Err("TRYAGAIN group " + group + " is still cleaning up a closed session with this ID; retry, or use another ID")
		}
	}
}
