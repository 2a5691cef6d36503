package history

import (
	"slices"
	"time"
)

// granted returns the state after acquire c succeeded. The new lock starts after conflicting ones end.
func (l *lockModel) granted(s lockState, c *lockCall, op *Op, back time.Duration) lockState {
	began := max(op.Call, s.clock)
	with := l.bounds(c.session)
	h := lockHolder{
		key:     c.key,
		owner:   c.owner,
		session: c.session,
		token:   s.token,
		shared:  c.shared,
		sem:     c.permits > 0,
		count:   max(c.permits, 1),
		ttl:     c.ttl,
		from:    min(l.end(began, c.ttl), with.from),
		until:   min(l.latest(back, c.ttl), with.until),
	}
	h.outdated = Never
	if c.action == acquire {
		h.outdated = l.recoveredAfter(began)
	}
	if c.action == acquire && back == Never {
		h.undelivered = true
		h.from = began
		if op.Disconnected && c.waits && l.stable > 0 && op.Return >= l.stable { // a node releases a disconnected client's lock only if the call was blocking
			h.until = min(h.until, op.Return+l.wakeWithin)
		}
	}
	s.clock = began
	s.holders = append(s.holders[:len(s.holders):len(s.holders)], h)
	return s
}

// reacquired returns the state after a holder was granted its lock again. The new TTL applies only if it ends
// later.
func (l *lockModel) reacquired(s lockState, own int, c *lockCall, op *Op, g grant) (fits bool, next lockState) {
	h, with := s.holders[own], l.bounds(c.session)
	if c.reentrant && h.count > 0 {
		h.count++
	}
	if h.shared && !c.shared || h.count > 0 && g.holds != h.count {
		return false, s
	}
	h.shared = c.shared
	h.count = g.holds
	h.ttl = max(h.ttl, c.ttl)
	if h.ttl == Never && g.left != Never || g.left < c.ttl || g.left > h.ttl {
		return false, s
	}
	s.clock = max(s.clock, op.Call)
	h.from = max(h.from, min(l.end(s.clock, c.ttl), with.from))
	h.until = min(max(h.until, l.latest(op.Return, c.ttl)), with.until)
	return true, s.with(own, h).withToken(own, g.token)
}

// extended returns the state after a renewal or an extension.
func (l *lockModel) extended(s lockState, own int, c *lockCall, op *Op, back time.Duration) lockState {
	h, with := s.holders[own], l.bounds(s.holders[own].session)
	s.clock = max(s.clock, op.Call)
	if c.action == extend {
		h.ttl += c.ttl
		h.from = l.end(max(h.from, op.Call), c.ttl) // the lock was still held when the extension was requested
		if h.until != Never {
			h.until += c.ttl
		}
	} else {
		h.ttl, h.from, h.until = c.ttl, l.end(s.clock, c.ttl), l.latest(back, c.ttl)
	}
	h.from = min(h.from, with.from)
	h.until = min(h.until, with.until)
	h.renewed = true
	return s.with(own, h)
}

// lost returns the state in which the selected holders have lost their locks by the given time. ok is false if
// one of them cannot have expired that early. Losing a session-bound lock ends the session and, unless sessions
// end in steps, all its other locks. Losing a lock whose reply never reached the client frees all locks of the
// same acquire.
func (l *lockModel) lost(s *lockState, by time.Duration, which func(*lockHolder) bool) (next lockState, ok bool) {
	next = *s
	ended := []string(nil)
	gone := []string(nil)
	next.holders = nil
	for i := range s.holders {
		h := &s.holders[i]
		switch {
		case !which(h):
			next.holders = append(next.holders, *h)
			continue
		case by < h.earliest():
			return *s, false
		case h.undelivered && h.renewed:
		case h.undelivered:
			gone = append(gone, h.owner)
		case h.ttl == Never && by < h.outdated && !l.endInSteps:
			ended = append(ended, h.session)
		}
		next.at, next.clock = max(next.at, h.earliest()), max(next.clock, h.earliest())
	}
	if ended != nil || gone != nil {
		next.holders = slices.DeleteFunc(next.holders, func(h lockHolder) bool {
			return slices.Contains(ended, h.session) || h.undelivered && !h.renewed && slices.Contains(gone, h.owner)
		})
	}
	return next, true
}

// taken returns the number of semaphore permits that other clients certainly still held at the given time.
func (l *lockModel) taken(s *lockState, c *lockCall, by time.Duration) (n int64) {
	for i := range s.holders {
		h := &s.holders[i]
		if h.key == c.key && (h.earliest() > by || h.known && l.seen[h.token] > by) {
			n += h.count
		}
	}
	return n
}

// recoveredAfter returns the first quorum loss from the given time on that led to a recovery, or Never.
func (l *lockModel) recoveredAfter(at time.Duration) time.Duration {
	next := Never
	for _, t := range l.recovered {
		if t >= at {
			next = min(next, t)
		}
	}
	return next
}

// revoked returns the state after a recovery has revoked grant i. The grant gets a new token that no client
// knows, and excludes others until its TTL has passed. If it was bound to a session, it ends no later than the
// session would have without keepalives.
func (l *lockModel) revoked(s lockState, i int) lockState {
	h := s.holders[i]
	h.token++
	h.known = false
	if h.session != "" {
		h.from = h.earliest()
		h.session = ""
		h.ttl = min(h.ttl, Never-1)
	}
	h.outdated = l.recoveredAfter(h.outdated + 1)
	return s.with(i, h)
}

// end returns the earliest time at which a TTL with the given start can expire.
func (l *lockModel) end(began, ttl time.Duration) time.Duration {
	if ttl == Never {
		return Never
	}
	return began + l.least(ttl)
}

// least returns the shortest real time that a TTL can last, allowing for clock drift.
func (l *lockModel) least(ttl time.Duration) time.Duration {
	return max(0, time.Duration(float64(ttl)*l.rate)-l.slack)
}

// latest returns the latest time at which a lock can expire if its reply arrived at the given time.
func (l *lockModel) latest(back, ttl time.Duration) time.Duration {
	if back == Never || ttl == Never || l.healed == 0 {
		return Never
	}
	return max(back, l.healed) + ttl + l.grace
}

// bounds returns the bounds on the end of a session. The empty session never ends; an unknown one may end at
// any time.
func (l *lockModel) bounds(session string) sessionBounds {
	if session == "" {
		return sessionBounds{from: Never, until: Never}
	}
	if known, ok := l.sessions[session]; ok {
		return known
	}
	return sessionBounds{until: Never}
}
