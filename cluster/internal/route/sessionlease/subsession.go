package sessionlease

import (
	"context"
	"slices"
	"strconv"
	"time"

	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/errtext"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// subsessionKey identifies a sub-session. A session is stored in its home group, but a grant is stored in the group of
// its key. If that is another group, it needs its own copy of the session, the sub-session, so that it can release the
// grant when the session expires.
type subsessionKey struct{ session, group string }

// subsessionPoll is how often a node checks whether another node has finished opening a session in a group.
const subsessionPoll = 20 * time.Millisecond

// NeedsSubsession reports whether c must not be executed without [Sessions.Prepare].
func (s *Sessions) NeedsSubsession(c command.Call) bool {
	_, needed := s.subsessionOf(c)
	return needed
}

// subsessionOf returns the sub-session in which c runs. needed is false if c names no session, runs in the session's
// home group, or has no single group. It is true if the session's id is invalid.
func (s *Sessions) subsessionOf(c command.Call) (key subsessionKey, needed bool) {
	if !c.Spec.Has(command.SessionAware) {
		return key, false
	}
	if key.session = fsm.SessionOf(c); key.session == "" {
		return key, false
	}
	home, ok := s.groupOf(key.session)
	if !ok {
		return key, true
	}
	key.group, ok = s.cfg.Router.Owner(c)
	return key, ok && key.group != home
}

// Prepare opens the sub-sessions that calls need in the groups of their keys, or returns an error reply.
//
// A sub-session is opened only once: if it expires, the whole session is lost and must not get a new one. So
// the home group records it twice: before it is opened, so that closing the session cannot miss it, and again
// once it is open.
func (s *Sessions) Prepare(ctx context.Context, calls []command.Call) (errReply resp.Value) {
	return new(Prepared).Prepare(ctx, s, calls)
}

// Prepared holds the outcomes of [Sessions.Prepare] for calls that have arrived together. The zero value is empty.
//
// An outcome says nothing about a call that arrives later. By then a client may have reused the id, and the call's
// grant would end with a sub-session that the earlier session has left behind.
type Prepared struct{ errors map[subsessionKey]resp.Value }

// Prepare is [Sessions.Prepare], but asks about each sub-session only once.
func (p *Prepared) Prepare(ctx context.Context, s *Sessions, calls []command.Call) (errReply resp.Value) {
	for _, c := range calls {
		key, needed := s.subsessionOf(c)
		if !needed {
			continue
		}
		var known bool
		if errReply, known = p.errors[key]; !known {
			errReply = s.Extend(ctx, key.session, key.group)
			if p.errors == nil {
				p.errors = map[subsessionKey]resp.Value{}
			}
			p.errors[key] = errReply
		}
		if errReply.IsError() {
			break
		}
	}
	return errReply
}

// Forget drops the outcome for c, so that the next Prepare asks again. It returns false if c needs no sub-session.
//
// The outcome is stale if the key has migrated, or the session was reopened, since Prepare. In both cases the call's
// reply satisfies [Lost].
func (p *Prepared) Forget(s *Sessions, c command.Call) bool {
	key, needed := s.subsessionOf(c)
	delete(p.errors, key)
	return needed
}

// Extend makes sure that a session has a sub-session in group, unless that is its home. It returns an error reply if
// the session is closed.
//
// Several nodes may try that at once, so the home group chooses one. Its reply to SESSION.PART is one of:
//
//	1                                             the sub-session is already open
//	[ttl, name, meta, client, incarnation, user]  this node is to open it; user is absent if the session has none
//	null                                          it is being opened, so ask again
func (s *Sessions) Extend(ctx context.Context, id, group string) (errReply resp.Value) {
	home, ok := s.groupOf(id)
	switch {
	case !ok:
		return errtext.NoSession
	case home == group:
		return errReply
	}
	for {
		state := s.do(ctx, home, "session.part", id, group)
		switch {
		case state.IsError():
			return unprepared(state, group)
		case state.Kind == resp.Integer:
			return errReply
		case len(state.Elems) >= 5:
			return s.open(ctx, id, home, group, state.Elems)
		}
		if !tasks.Sleep(ctx, subsessionPoll) { // another node is opening the sub-session
			return errUnprepared(group)
		}
	}
}

// open opens a session in another group, once its own (home) group has recorded that this is about to happen.
func (s *Sessions) open(ctx context.Context, id, home, group string, info []resp.Value) (errReply resp.Value) {
	opened := make(chan resp.Value, 1)
	s.tasks.Go(func() { opened <- s.openSubsession(id, home, group, info) })
	select {
	case errReply = <-opened:
		return errReply
	case <-ctx.Done():
		return errUnprepared(group)
	}
}

// openTimeout limits how long a node tries to open a session in another group. It is shorter than the time
// after which another node may try instead.
const openTimeout = 25 * time.Second

// openSubsession opens a session in another group, even if the client stops waiting. info is the home group's reply
// to SESSION.PART.
func (s *Sessions) openSubsession(id, home, group string, info []resp.Value) (errReply resp.Value) {
	ctx, cancel := context.WithTimeout(s.cfg.Detached, openTimeout)
	defer cancel()
	ttl := time.Duration(info[0].Int) * time.Millisecond
	created := strconv.FormatInt(info[4].Int, 10)
	put := subsessionCommand(id, info)
	for slow := true; slow; { // if opening was slow, the session may already have expired in that group
		began := time.Now()
		reply := s.put(ctx, group, put...)
		if reply.IsError() {
			return unprepared(reply, group)
		}
		slow = time.Since(began) >= ttl/2
	}

	// SESSION.PART with the incarnation tells the home group that the sub-session is open. From then on, a missing
	// sub-session closes the whole session. That call may take longer than the TTL, so keep the sub-session alive until
	// this function returns.
	s.tasks.Go(func() {
		for range tasks.Ticks(ctx, ttl/4) {
			s.renew(ctx, group, head{id: id, incarnation: info[4].Int})
		}
	})
	for {
		reply := s.do(ctx, home, "session.part", id, group, created)
		switch {
		case !reply.IsError():
			return errReply
		case Lost(reply):
			return reply
		}
		if !tasks.Sleep(ctx, subsessionPoll) {
			return unprepared(reply, group)
		}
	}
}

// subsessionCommand returns the command that opens a sub-session. info is the home group's reply to SESSION.PART.
func subsessionCommand(id string, info []resp.Value) []string {
	// The arguments "" and "0" say that the sub-session is bound to no connection, and has no grace period.
	session := []string{id, strconv.FormatInt(info[0].Int, 10), info[1].Str, info[2].Str, info[3].Str, "", "0"}
	sub := []string{strconv.FormatInt(info[4].Int, 10), drainLimit}
	if hasUser := len(info) > 5; !hasUser {
		return slices.Concat([]string{"session.put"}, session, sub)
	}
	return slices.Concat([]string{fsm.SessionCreate}, session, []string{info[5].Str}, sub)
}

// unprepared returns the reply to a call whose session could not be opened or bound in a group. It turns TIMEOUT into
// TRYAGAIN: the session may have changed there, but the call itself was certainly not applied.
func unprepared(errReply resp.Value, group string) resp.Value {
	if isUnknown(errReply) {
		return errUnprepared(group)
	}
	return errReply
}

func errUnprepared(group string) resp.Value {
	return resp.Err("TRYAGAIN the session is still being opened in group " + group + "; retry shortly")
}
