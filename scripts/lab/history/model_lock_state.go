package history

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// lockState is a state of [lockModel].
type lockState struct {
	holders []lockHolder  // the current holders in grant order; the slice is immutable
	token   uint64        // the largest fencing token seen in any reply
	clock   time.Duration // the earliest possible time of the last state change
	at      time.Duration // the earliest possible time of the last operation
	freed   []freed       // keys that became free after the faults ended
}

// freed is a key without a holder, and the latest time at which it can have become free.
type freed struct {
	key string
	by  time.Duration
}

// lockHolder is the holder of a lock or of permits.
type lockHolder struct {
	key, owner, session string
	// token is the fencing token if known is true. Otherwise no reply has shown it, and token is an exclusive
	// lower bound.
	token  uint64
	known  bool
	shared bool
	sem    bool
	count  int64         // the hold count or the number of permits; 0 if unknown
	ttl    time.Duration // the largest value that PTTL can show; Never if the grant lasts as long as the session
	from   time.Duration // the earliest time at which the grant can end
	until  time.Duration // the latest time at which the grant can end
	// outdated is the time after which a forced recovery may have revoked the lock, or Never. A revoked lock
	// still excludes others for a while; see [lockModel.revoked].
	outdated time.Duration
	// undelivered is true while the client may have disconnected before it got the lock; its node then releases
	// the lock.
	undelivered bool
	// renewed is true if the client has renewed or reacquired the lock. It may then end at a different time
	// than the other locks of its LOCK.MULTI.
	renewed bool
}

// grant is the reply to a successful acquire.
type grant struct {
	token uint64
	left  time.Duration
	holds int64
}

// earliest returns the earliest time at which the grant can have ended.
func (h *lockHolder) earliest() time.Duration {
	if h.session == "" {
		return h.from
	}
	return min(h.from, h.outdated)
}

func (h *lockHolder) mayHave(token uint64) bool {
	return h.token == token || !h.known && h.token < token
}

// knows reports whether call c certainly refers to holder h: c has no fencing token, or h's is known.
func (h *lockHolder) knows(c *lockCall) bool { return c.token == 0 || h.known }

// leaves reports whether n is a valid remaining hold count after h releases its lock once.
func (h *lockHolder) leaves(n int64) bool {
	if h.sem {
		return n == 0
	}
	return n >= 0 && (h.count == 0 || n == h.count-1)
}

// find returns the index of the holder that c refers to, or -1.
func (s *lockState) find(c *lockCall) int {
	found := -1
	for i := range s.holders {
		h := &s.holders[i]
		switch {
		case h.key != c.key:
		case c.token == 0:
			if c.owner != "" && h.owner == c.owner && h.session == c.session {
				return i
			}
		case h.mayHave(c.token) && (found < 0 || h.token > s.holders[found].token):
			found = i
		}
	}
	return found
}

// holds reports whether holder i's lock may still be unexpired.
func (s *lockState) holds(i int) bool { return s.at <= s.holders[i].until }

// held returns an upper bound on key's current holders, counting each semaphore permit as one. If owner is not
// "", it counts only that owner and holders of a shared lock, whose name GET may return.
func (s *lockState) held(key, owner string) (n int64) {
	for i := range s.holders {
		h := &s.holders[i]
		if h.key != key || !s.holds(i) || owner != "" && owner != h.owner && !h.shared {
			continue
		}
		n++
		if h.sem {
			n += h.count - 1
		}
	}
	return n
}

// mayBeExclusive reports whether key may have an exclusive holder.
func (s *lockState) mayBeExclusive(key string) bool {
	for i := range s.holders {
		if h := &s.holders[i]; h.key == key && !h.shared && s.holds(i) {
			return true
		}
	}
	return false
}

// allowsTTL reports whether PTTL may return ttl at time at.
func (s *lockState) allowsTTL(key string, ttl, at time.Duration) bool {
	most, least := time.Duration(-1), time.Duration(0)
	for i := range s.holders {
		h := &s.holders[i]
		switch {
		case h.key != key || !s.holds(i):
		case h.ttl == Never:
			if ttl == -time.Millisecond || at >= h.outdated {
				return true
			}
		default:
			most, least = max(most, h.ttl), max(least, h.earliest()-at-time.Millisecond)
		}
	}
	return ttl >= least && ttl <= most
}

// conflicting returns a predicate for the holders that must have lost their locks for acquire c to succeed.
func (s *lockState) conflicting(c *lockCall, own int) func(*lockHolder) bool {
	return func(h *lockHolder) bool {
		return h.key == c.key && (own >= 0 && h == &s.holders[own] || c.permits == 0 && !(c.shared && h.shared))
	}
}

// after returns s, updated with the keys that were locked in the previous state and are free in s. Nothing is
// tracked until the faults have ended, because until then waiters may wait indefinitely.
func (s lockState) after(before *lockState, by, stable time.Duration) lockState {
	if stable == 0 || by <= stable {
		return s
	}
	holds := func(key string) bool {
		return slices.ContainsFunc(s.holders, func(h lockHolder) bool { return h.key == key })
	}
	s.freed = slices.DeleteFunc(slices.Clone(s.freed), func(f freed) bool { return holds(f.key) })
	for i := range before.holders {
		key := before.holders[i].key
		if !holds(key) && !slices.ContainsFunc(s.freed, func(f freed) bool { return f.key == key }) {
			s.freed = append(s.freed, freed{key: key, by: by})
		}
	}
	return s
}

// freeBy returns the latest time at which key can have become free, or 0 if it was free when the faults ended.
func (s *lockState) freeBy(key string) (by time.Duration) {
	for _, f := range s.freed {
		if f.key == key {
			by = f.by
		}
	}
	for i := range s.holders {
		if h := &s.holders[i]; h.key == key {
			by = max(by, h.until)
		}
	}
	return by
}

// with returns a copy of the state in which holder i is replaced by h.
func (s lockState) with(i int, h lockHolder) lockState {
	s.holders = slices.Clone(s.holders)
	s.holders[i] = h
	return s
}

// withToken returns the state in which a reply has revealed the token of holder i.
func (s lockState) withToken(i int, token uint64) lockState {
	s.token = max(s.token, token)
	h := s.holders[i]
	if token == 0 || h.known && !h.undelivered {
		return s
	}
	h.token = token
	h.known = true
	h.undelivered = false
	return s.with(i, h)
}

// released returns the state after a release that leaves a hold count of n.
func (s lockState) released(i int, op *Op, n int64) lockState {
	s.clock = max(s.clock, op.Call)
	h := s.holders[i]
	if op.Outcome == Unknown && !h.sem {
		n = h.count - 1
	}
	h.count = n
	if n > 0 {
		return s.with(i, h)
	}
	s.holders = slices.Delete(slices.Clone(s.holders), i, i+1)
	return s
}

// maybeReacquired returns the state after a holder has reacquired its lock with an unknown outcome. It either
// has the same grant, or lost it and got a new one.
func (s lockState) maybeReacquired(own int, c *lockCall) (changed bool, next lockState) {
	h := s.holders[own]
	if h.known {
		h.token--
		h.known = false
	}
	if !h.sem && (c.reentrant || h.count > 1) {
		h.count = 0
	}
	h.ttl = max(h.ttl, c.ttl)
	h.until = Never
	h.renewed = true
	return h != s.holders[own], s.with(own, h)
}

func (l *lockModel) describe(state any) string {
	s := state.(lockState)
	var lines []string
	for i := range s.holders {
		h := &s.holders[i]
		text := fmt.Sprintf("%s holds %s", h.owner, h.key)
		switch {
		case h.known:
			text += fmt.Sprintf(" with token %d", h.token)
		case h.token > 0:
			text += fmt.Sprintf(" with a token above %d", h.token)
		}
		text += ", expiring no earlier than " + instant(h.from)
		if h.until != Never {
			text += " and no later than " + instant(h.until)
		}
		lines = append(lines, text)
	}
	if lines == nil {
		return "the lock is free"
	}
	return strings.Join(lines, "; ")
}

func (l *lockModel) expected(state any, op *Op) string {
	s := state.(lockState)
	c := &l.parse(op)[0]
	own := s.find(c)
	_, free := l.lost(&s, op.Return, s.conflicting(c, own))
	held := s.held(c.key, "") > 0
	switch c.action {
	case setNX:
		return oneOf(free, `"OK"`, held, "nil")
	case acquire:
		return oneOf(free, fmt.Sprintf("a token above %d", s.token), held, "nil")
	case getOwner:
		name := ""
		for _, h := range s.holders {
			if h.key == c.key {
				name = strconv.Quote(h.owner)
			}
		}
		return oneOf(free, "nil", held, name)
	case getTTL:
		return oneOf(free, "-2", held, "its remaining TTL")
	}
	return oneOf(own < 0 || free, "\"not held\"", own >= 0, "\"held\"")
}

func oneOf(a bool, textA string, b bool, textB string) string {
	switch {
	case a && b:
		return textA + " or " + textB
	case a:
		return textA
	}
	return textB
}
