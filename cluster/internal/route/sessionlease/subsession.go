package sessionlease

import (
	"context"
	"strconv"
	"strings"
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

// maxSubsessions bounds the cache of sub-sessions, which represent a session in other groups.
const maxSubsessions = 100_000

// subsessionPoll is how often a node checks whether another node has finished opening a session in a group.
const subsessionPoll = 20 * time.Millisecond

// Ready reports whether the sessions that calls name are known to be open in the groups of their keys. If not,
// the caller must call [Sessions.Prepare] before executing them.
func (s *Sessions) Ready(calls []command.Call) bool {
	for _, c := range calls {
		if !c.Spec.Has(command.SessionAware) { // only session-aware commands name a session
			continue
		}
		if id := fsm.SessionOf(c); id != "" {
			if _, _, open := s.subsessionOf(id, c); !open {
				return false
			}
		}
	}
	return true
}

// subsessionOf returns the session's own group and the group that executes c. open is true if the session need
// not be opened there: it is cached as open, the groups are the same, or c has no single group.
func (s *Sessions) subsessionOf(id string, c command.Call) (home, group string, open bool) {
	home, ok := s.groupOf(id)
	if !ok {
		return "", "", false
	}
	if group, ok = s.cfg.Router.Owner(c); !ok || group == home {
		return home, group, true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	_, open = s.subsessions[subsessionKey{session: id, group: group}]
	return home, group, open
}

// Prepare opens the sub-sessions that calls need in the groups of their keys, or returns an error reply.
//
// A sub-session is opened only once: if it expires, the whole session is lost and must not get a new one. So
// the home group records it twice: before it is opened, so that closing the session cannot miss it, and again
// once it is open.
func (s *Sessions) Prepare(ctx context.Context, calls []command.Call) (errReply resp.Value) {
	for _, c := range calls {
		id := fsm.SessionOf(c)
		if id == "" {
			continue
		}
		home, group, open := s.subsessionOf(id, c)
		switch {
		case home == "":
			return errtext.NoSession
		case open:
			continue
		}
		errReply = s.extend(ctx, id, home, group)
		if errReply.IsError() {
			break
		}
	}
	return errReply
}

// Extend opens a sub-session in a group to which a key held by the session is migrating. It returns an error
// reply if the session is closed.
func (s *Sessions) Extend(ctx context.Context, id, group string) (errReply resp.Value) {
	home, ok := s.groupOf(id)
	switch {
	case !ok:
		return errtext.NoSession
	case home == group:
		return errReply
	}
	return s.extend(ctx, id, home, group)
}

// extend makes sure that a session has a sub-session in group. Several nodes may try that at once, so the home group
// chooses one. Its reply to SESSION.PART is one of:
//
//	1                                       the sub-session is already open
//	[ttl, name, meta, client, incarnation]  this node is to open it, with these properties of the session
//	null                                    it is being opened, so ask again
func (s *Sessions) extend(ctx context.Context, id, home, group string) (errReply resp.Value) {
	for {
		state := s.do(ctx, home, "session.part", id, group)
		switch {
		case state.IsError():
			return unprepared(state, group)
		case state.Kind == resp.Integer:
			s.remember(subsessionKey{session: id, group: group})
			return errReply
		case len(state.Elems) == 5:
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

// openSubsession opens a session in another group, even if the client stops waiting. info is the list [ttl, name, meta,
// client, incarnation] from the home group. The incarnation tells apart sessions that have used the same id.
func (s *Sessions) openSubsession(id, home, group string, info []resp.Value) (errReply resp.Value) {
	ctx, cancel := context.WithTimeout(s.cfg.Detached, openTimeout)
	defer cancel()
	ttl := time.Duration(info[0].Int) * time.Millisecond
	created := strconv.FormatInt(info[4].Int, 10)
	// The arguments "" and "0" say that the sub-session is bound to no connection, and has no grace period.
	put := []string{id, strconv.FormatInt(info[0].Int, 10), info[1].Str, info[2].Str, info[3].Str, "", "0", created}
	if s.canDrain() {
		put = append(put, drainLimit)
	}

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
			s.do(ctx, group, "session.alive", id)
		}
	})
	for {
		reply := s.do(ctx, home, "session.part", id, group, created)
		switch {
		case !reply.IsError():
			s.remember(subsessionKey{session: id, group: group})
			return errReply
		case Lost(reply):
			return reply
		}
		if !tasks.Sleep(ctx, subsessionPoll) {
			return unprepared(reply, group)
		}
	}
}

// unprepared returns the reply to a call whose session could not be opened in the key's group. It turns TIMEOUT
// into TRYAGAIN: the session may be open there, but the call itself was certainly not applied.
func unprepared(errReply resp.Value, group string) resp.Value {
	if strings.HasPrefix(errReply.Str, "TIMEOUT ") {
		return errUnprepared(group)
	}
	return errReply
}

func errUnprepared(group string) resp.Value {
	return resp.Err("TRYAGAIN the session is still being opened in group " + group + "; retry shortly")
}

// Forget drops the sub-session that c needs from the cache, so that the next Prepare checks it again. It
// returns false if c needs none.
//
// The cache is stale if a client has reused the id of a closed session, or if the key has migrated since
// Prepare. In both cases the call's reply satisfies [Lost].
func (s *Sessions) Forget(c command.Call) bool {
	id := fsm.SessionOf(c)
	if id == "" {
		return false
	}
	home, _ := s.groupOf(id)
	group, ok := s.cfg.Router.Owner(c)
	if !ok || home == group {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.subsessions, subsessionKey{session: id, group: group})
	return true
}

// forgetSubsessions forgets in which other groups a session id is open, after the id was opened anew. Those
// entries may belong to an earlier session with the same id, and expire without affecting the new one.
func (s *Sessions) forgetSubsessions(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range s.cfg.Metadata.Regions() {
		delete(s.subsessions, subsessionKey{session: id, group: g})
	}
}

func (s *Sessions) remember(k subsessionKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.subsessions) >= maxSubsessions {
		clear(s.subsessions) // the cache is full: empty it, and let later calls refill it
	}
	s.subsessions[k] = struct{}{}
}
