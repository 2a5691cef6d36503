package session

import (
	"context"
	"strconv"
	"strings"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

type subsessionKey struct{ session, group string }

// maxSubsessions is how many open parts a node remembers.
const maxSubsessions = 100_000

// subsessionPoll is how often a node checks whether another node has finished opening a part.
const subsessionPoll = 20 * time.Millisecond

// Ready reports whether this node knows that the sessions of all calls have the parts that they need.
// If not, the caller has to call Prepare before it executes the calls.
func (s *Sessions) Ready(calls []command.Call) bool {
	for _, c := range calls {
		if !c.Spec.Has(command.SessionAware) { // no other call names a session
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

// subsessionOf returns the group that a session lives in, and the group in which the call needs a part of it.
// open is set if no part has to be opened: this node knows an open one, or the session lives in that
// group, or the call has no group.
func (s *Sessions) subsessionOf(id string, c command.Call) (home, group string, open bool) {
	home, ok := s.groupOf(id)
	if !ok {
		return "", "", false
	}
	if group, ok = s.cfg.Owner(c); !ok || group == home {
		return home, group, true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	_, open = s.subsessions[subsessionKey{id, group}]
	return home, group, open
}

// Prepare opens the parts that the sessions of calls need in the groups of their keys. If a part cannot be opened, the refusal is an
// error.
//
// A part is opened only once. If it ends, the session is lost and must not get a new part there.
// Therefore the group that the session lives in notes the part twice: before it is opened, so that its
// end cannot be missed, and when it is open.
func (s *Sessions) Prepare(ctx context.Context, calls []command.Call) (errReply resp.Value) {
	for _, c := range calls {
		id := fsm.SessionOf(c)
		if id == "" {
			continue
		}
		home, group, open := s.subsessionOf(id, c)
		switch {
		case home == "":
			return fsm.ErrNoSession
		case open:
			continue
		}
		if errReply = s.extend(ctx, id, home, group); errReply.IsError() {
			break
		}
	}
	return errReply
}

// Extend opens the part of a session in a group, because a key that the session holds moves there. The refusal is an error
// if the session has ended.
func (s *Sessions) Extend(ctx context.Context, id, group string) (errReply resp.Value) {
	home, ok := s.groupOf(id)
	switch {
	case !ok:
		return fsm.ErrNoSession
	case home == group:
		return errReply
	}
	return s.extend(ctx, id, home, group)
}

func (s *Sessions) extend(ctx context.Context, id, home, group string) (errReply resp.Value) {
	for {
		asked := s.do(ctx, home, "session.part", id, group)
		switch {
		case asked.IsError():
			return unprepared(asked, group)
		case asked.Kind == resp.Integer:
			s.remember(subsessionKey{id, group})
			return errReply
		case len(asked.Elems) == 5:
			return s.open(ctx, id, home, group, asked.Elems)
		}
		select { // another node is opening the part
		case <-ctx.Done():
			return errUnprepared(group)
		case <-time.After(subsessionPoll):
		}
	}
}

// open opens a part after the group that the session lives in has noted it.
func (s *Sessions) open(ctx context.Context, id, home, group string, made []resp.Value) (errReply resp.Value) {
	opened := make(chan resp.Value, 1)
	s.tasks.Go(func() { opened <- s.openSubsession(id, home, group, made) })
	select {
	case errReply = <-opened:
		return errReply
	case <-ctx.Done():
		return errUnprepared(group)
	}
}

// openTimeout is how long a node tries to open a part. It is shorter than the time after which another
// node may try.
const openTimeout = 25 * time.Second

// openSubsession opens a part even if the client does not wait for it. The end of a part that is noted as open
// ends the session. So the part must not end before it is noted, however long that takes.
func (s *Sessions) openSubsession(id, home, group string, made []resp.Value) (errReply resp.Value) {
	ctx, cancel := context.WithTimeout(s.cfg.Detached, openTimeout)
	defer cancel()
	ttl, born := time.Duration(made[0].Int)*time.Millisecond, strconv.FormatInt(made[4].Int, 10)
	put := []string{id, strconv.FormatInt(made[0].Int, 10), made[1].Str, made[2].Str, made[3].Str, "", "0", born}
	if s.canDrain() {
		put = append(put, drainLimit)
	}
	for slow := true; slow; { // a part that was opened slowly may have ended already
		began := time.Now()
		reply := s.put(ctx, group, put...)
		if reply.IsError() {
			return unprepared(reply, group)
		}
		slow = time.Since(began) >= ttl/2
	}
	s.tasks.Go(func() {
		for t := time.NewTicker(ttl / 4); ; {
			select {
			case <-ctx.Done():
				t.Stop()
				return
			case <-t.C:
				s.do(ctx, group, "session.alive", id)
			}
		}
	})
	for {
		reply := s.do(ctx, home, "session.part", id, group, born)
		switch {
		case !reply.IsError():
			s.remember(subsessionKey{id, group})
			return errReply
		case Lost(reply):
			return reply
		}
		select {
		case <-ctx.Done():
			return unprepared(reply, group)
		case <-time.After(subsessionPoll):
		}
	}
}

// unprepared returns the reply to a call that was not executed because a part could not be opened. A
// TIMEOUT leaves open whether the part exists, but the call itself was certainly not applied.
func unprepared(errReply resp.Value, group string) resp.Value {
	if strings.HasPrefix(errReply.Str, "TIMEOUT ") {
		return errUnprepared(group)
	}
	return errReply
}

func errUnprepared(group string) resp.Value {
	return resp.Err("TRYAGAIN the session is being made known in " + group)
}

// Forget makes the next Prepare ask again for the part that a call needs. It returns false if the call
// needs none.
//
// This is needed when a client opens a session with the id of one that has ended: the new session has
// none of the old parts, but this node may still remember them. It is also needed when the key has moved
// to another group after Prepare. The node notices both by the reply: see [Lost].
func (s *Sessions) Forget(c command.Call) bool {
	id := fsm.SessionOf(c)
	if id == "" {
		return false
	}
	home, _ := s.groupOf(id)
	group, ok := s.cfg.Owner(c)
	if !ok || home == group {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.subsessions, subsessionKey{id, group})
	return true
}

// forgetSubsessions makes the next calls ask again for all parts of a session that was just opened. The
// remembered parts may belong to an earlier session with the same id; they end without ending the new
// session.
func (s *Sessions) forgetSubsessions(id string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range s.cfg.Groups() {
		delete(s.subsessions, subsessionKey{id, g})
	}
}

func (s *Sessions) remember(k subsessionKey) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.subsessions) >= maxSubsessions {
		clear(s.subsessions) // the next calls ask for their parts again
	}
	s.subsessions[k] = struct{}{}
}
