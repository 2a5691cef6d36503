package history

import (
	"slices"
	"strings"
	"time"

	"phonond/redisproto/resp"
)

// lockModel is the model of locks and semaphores. It covers two families of commands: SET NX PX with redis-py's
// release and extend scripts, GET and PTTL; and the LOCK and SEM commands, whose grants are bound to a TTL, a
// session, or both.
//
// The guarantee: a lock with a TTL is not granted to anyone else until that much real time has passed since it
// was requested or extended. It may last longer, by the time the group had no leader. The TTL starts when the
// leader receives the request, so it includes the disk writes, as in Redis. Only the earliest possible expiry
// is therefore known.
//
// The model does not guess the expiry. A state with a holder means that the holder either still has the lock or
// lost it after the earliest expiry; the first reply that depends on it decides. The next state thus follows
// from the reply alone. This loses no precision: once a reply has shown the lock free, no later reply can show
// the old holder. The same goes for locks bound to a session; see [sessionBounds].
//
// The instant at which an operation executed is also unknown. The model assumes the earliest one that the
// linearization allows, which constrains later operations least.
type lockModel struct {
	// rate is the fraction of a TTL that must pass before a lock may expire, and slack is subtracted from that.
	// Both allow for clock differences.
	rate  float64
	slack time.Duration
	// healed is the time after which the group has a leader and no faults, or 0 if unknown. A lock must expire
	// within its TTL plus grace, counted from its grant or from healed, whichever is later.
	healed, grace time.Duration
	// After the time in stable, a disconnected client must lose its locks within wakeWithin.
	stable, wakeWithin time.Duration
	subSessionDelay    time.Duration   // extra time allowed for opening a session in a lock's group; see [CheckOptions]
	endInSteps         bool            // an ended session may lose its grants one by one
	recovered          []time.Duration // when groups were recovered after losing their quorum; see [CheckOptions]
	sessions           map[string]sessionBounds
	calls              map[*Op][]lockCall
	// seen is the last time at which a reply confirmed each token as valid.
	seen map[uint64]time.Duration
	// waiting lists the operations that wait in a lock's queue. They can cause others to be denied although the
	// lock is free.
	waiting []*Op
}

func newLockModel(o *CheckOptions, sessions map[string]sessionBounds, ops []*Op) *lockModel {
	l := &lockModel{
		rate:            1 - float64(o.Drift)/1e6,
		slack:           o.Slack,
		healed:          o.Healed,
		grace:           o.Grace,
		stable:          o.Stable,
		wakeWithin:      o.WakeWithin,
		subSessionDelay: o.SubSessionDelay,
		endInSteps:      o.SessionsEndInSteps,
		recovered:       o.Recovered,
		sessions:        sessions,
		calls:           map[*Op][]lockCall{},
		seen:            map[uint64]time.Duration{},
	}
	for _, op := range ops {
		c := l.parse(op)[0]
		if c.waits {
			l.waiting = append(l.waiting, op)
		}
		if c.token != 0 && op.Outcome == Answered && !c.lost(op.Reply) {
			l.seen[c.token] = max(l.seen[c.token], op.Call)
		}
	}
	return l
}

// parse returns the parsed commands of op.
func (l *lockModel) parse(op *Op) []lockCall {
	calls := l.calls[op]
	if calls != nil {
		return calls
	}
	commands := op.Calls
	if commands == nil {
		commands = [][]string{op.Args}
	}
	for _, args := range commands {
		for _, args := range splitMulti(args) {
			c, _ := parseLock(args)
			calls = append(calls, c)
		}
	}
	l.calls[op] = calls
	return calls
}

func (l *lockModel) start() any { return lockState{} }

func (l *lockModel) equal(a, b any) bool {
	x, y := a.(lockState), b.(lockState)
	return x.at == y.at && x.clock == y.clock && x.token == y.token && slices.Equal(x.holders, y.holders) && slices.Equal(x.freed, y.freed)
}

func (l *lockModel) step(state any, op *Op) (bool, any) {
	s, calls := state.(lockState), l.parse(op)
	back := op.Return
	if op.Outcome == Unknown {
		back = Never
	}
	s.at = max(s.at, l.earliest(op, &calls[0]))
	if s.at > back {
		return false, state // real-time order is violated: an operation linearized before op ran after op returned
	}
	var fits bool
	var next lockState
	switch {
	case op.Calls == nil && len(calls) > 1:
		fits, next = l.applyMulti(s, calls, op)
	case op.Outcome == Unknown:
		fits, next = l.applyUnknown(s, &calls[0], op)
	case op.Calls == nil:
		fits, next = l.applyAnswered(s, &calls[0], op, op.Reply)
	default:
		fits, next = l.applyReads(s, calls, op)
	}
	return fits, next.after(&s, back, l.stable)
}

// applyMulti applies a LOCK.MULTI, which acquires all of its locks with one token, or none.
func (l *lockModel) applyMulti(s lockState, calls []lockCall, op *Op) (fits bool, next lockState) {
	if op.Outcome == Answered && len(op.Reply.Elems) != 3 {
		return slices.ContainsFunc(calls, func(c lockCall) bool {
			fits, _ := l.applyAnswered(s, &c, op, op.Reply)
			return fits
		}), s
	}
	before := s.token
	for i := range calls {
		if op.Outcome == Unknown {
			fits, s = l.applyUnknown(s, &calls[i], op)
		} else {
			s.token = before
			fits, s = l.applyAnswered(s, &calls[i], op, op.Reply)
		}
		if !fits {
			return false, s
		}
	}
	return true, s
}

// applyReads applies a read-only transaction.
func (l *lockModel) applyReads(s lockState, calls []lockCall, op *Op) (fits bool, next lockState) {
	if len(op.Reply.Elems) != len(calls) {
		return false, s
	}
	for range 2 { // a second pass checks earlier replies against what later ones revealed
		for i := range calls {
			fits, s = l.applyAnswered(s, &calls[i], op, op.Reply.Elems[i])
			if !fits {
				return false, s
			}
		}
	}
	return true, s
}

// earliest returns the earliest time at which op can have executed. A waiter that got nothing was denied only
// after its timeout.
func (l *lockModel) earliest(op *Op, c *lockCall) time.Duration {
	if c.waits && op.Outcome == Answered && isNil(op.Reply) {
		return op.Call + l.least(c.wait)
	}
	return op.Call
}

// applyUnknown applies an operation with an unknown outcome as if it had executed.
func (l *lockModel) applyUnknown(s lockState, c *lockCall, op *Op) (fits bool, next lockState) {
	own := s.find(c)
	switch {
	case c.action == acquire && own >= 0:
		return s.maybeReacquired(own, c)
	case c.action == setNX || c.action == acquire:
		next, fits = l.lost(&s, Never, s.conflicting(c, own))
		if fits {
			next = l.granted(next, c, op, Never)
		}
		return fits, next
	case own < 0 || !s.holds(own):
		return false, s
	case c.action == release || c.action == releaseToken:
		return true, s.released(own, op, 0)
	}
	return true, l.extended(s, own, c, op, Never)
}

// applyAnswered applies an operation that has a reply.
func (l *lockModel) applyAnswered(s lockState, c *lockCall, op *Op, reply resp.Value) (fits bool, next lockState) {
	own := s.find(c)
	switch {
	case c.action == acquire:
		return l.applyAcquire(s, c, own, op, reply)
	case c.action == setNX && reply.Str != "OK":
		return isNil(reply) && s.held(c.key, "") > 0, s
	case c.action == setNX, c.action == getOwner && isNil(reply), c.action == getTTL && reply.Int == -2:
		next, fits = l.lost(&s, op.Return, s.conflicting(c, own))
		if fits && c.action == setNX {
			next = l.granted(next, c, op, op.Return)
		}
		return fits, next
	case c.action == setOwner && isNil(reply): // an older reader may hold the lock too
		return true, s
	case c.action == setOwner:
		if reply.Str != "OK" || own < 0 || !s.holds(own) {
			return false, s
		}
		return true, l.extended(s, own, c, op, op.Return)
	case c.action == getOwner:
		return reply.Kind != resp.Error && s.held(c.key, reply.Str) > 0, s
	case c.action == getTTL:
		return reply.Kind == resp.Integer && s.allowsTTL(c.key, time.Duration(reply.Int)*time.Millisecond, op.Return), s
	case c.lost(reply):
		if own < 0 || !s.holders[own].knows(c) {
			return true, s // the caller is not a holder, so the reply fits any state
		}
		if c.token != 0 && op.Return >= s.holders[own].outdated {
			return true, l.revoked(s, own)
		}
		next, fits = l.lost(&s, op.Return, func(h *lockHolder) bool { return h == &s.holders[own] })
		return fits, next
	case reply.Kind != resp.Integer || own < 0 || !s.holds(own):
		return false, s
	}
	s = s.withToken(own, c.token)
	switch c.action {
	case release:
		return reply.Int == 1, s.released(own, op, 0)
	case releaseToken:
		return s.holders[own].leaves(reply.Int), s.released(own, op, reply.Int)
	case checkToken:
		return reply.Int == 1, s
	}
	return reply.Int == 1, l.extended(s, own, c, op, op.Return)
}

// applyAcquire applies LOCK.ACQUIRE or SEM.ACQUIRE. own is the caller's index among the holders, or -1.
func (l *lockModel) applyAcquire(s lockState, c *lockCall, own int, op *Op, reply resp.Value) (fits bool, next lockState) {
	with := l.bounds(c.session)
	if own >= 0 && op.Return >= s.holders[own].outdated && (len(reply.Elems) != 3 || !s.holders[own].mayHave(uint64(reply.Elems[0].Int))) {
		s = l.revoked(s, own)
		own = s.find(c)
	}
	switch {
	case strings.HasPrefix(reply.Str, "NOSESSION "):
		return c.session != "" && op.Return >= with.from, s
	case strings.HasPrefix(reply.Str, "UPGRADE "):
		return own >= 0 && s.holds(own) && s.holders[own].shared && !c.shared, s
	case isNil(reply):
		return l.applyDenied(s, c, own, op)
	case len(reply.Elems) != 3 || max(op.Call, s.clock) > with.until:
		return false, s
	}
	g := grant{token: uint64(reply.Elems[0].Int), left: Never, holds: reply.Elems[2].Int}
	if ms := reply.Elems[1].Int; ms >= 0 {
		g.left = time.Duration(ms) * time.Millisecond
	}
	if own >= 0 && s.holders[own].mayHave(g.token) && s.holds(own) {
		// If the token of the earlier grant is unknown, that grant may have expired and this one may be new.
		fits, next = l.reacquired(s, own, c, op, g)
		if fits || s.holders[own].known {
			return fits, next
		}
	}
	wakeWithin := l.wakeWithin
	if c.session != "" {
		wakeWithin += l.subSessionDelay
	}
	servedLate := c.waits && !c.shared && c.permits == 0 && l.stable > 0 && op.Return-wakeWithin > max(op.Call, l.stable, s.freeBy(c.key))
	tooMany := c.permits > 0 && l.taken(&s, c, op.Return) > c.limit-c.permits
	if g.token <= s.token || g.left != c.ttl || g.holds != max(c.permits, 1) || servedLate || tooMany {
		return false, s
	}
	next, fits = l.lost(&s, op.Return, s.conflicting(c, own))
	if fits {
		next = l.granted(next, c, op, op.Return).withToken(len(next.holders), g.token)
	}
	return fits, next
}

// applyDenied applies an acquire that was denied.
func (l *lockModel) applyDenied(s lockState, c *lockCall, own int, op *Op) (fits bool, next lockState) {
	next = s
	if own >= 0 { // a current holder would have been granted the lock again
		next, fits = l.lost(&s, op.Return, func(h *lockHolder) bool { return h == &s.holders[own] })
		if !fits {
			return false, s
		}
	}
	held := next.held(c.key, "")
	// A waiter ahead in the queue blocks op if it could not be served because the disks were full, or if its
	// grant was still being committed.
	before := func(w *Op) bool { return w.Outcome == Rejected || len(w.Reply.Elems) == 3 && w.Return > op.Return }
	switch {
	case c.waits && l.queuedDuring(c.key, op, before):
		return true, next
	case c.permits > 0:
		fits = held+c.permits > c.limit
	case c.shared:
		fits = next.mayBeExclusive(c.key)
	default:
		return held > 0, next
	}
	return fits || held > 0 && l.queuedDuring(c.key, op, func(*Op) bool { return true }), next
}

// queuedDuring reports whether another operation matching the predicate may have waited for key during op.
func (l *lockModel) queuedDuring(key string, op *Op, kind func(*Op) bool) bool {
	return slices.ContainsFunc(l.waiting, func(w *Op) bool {
		return w != op && kind(w) && l.calls[w][0].key == key && w.Call < op.Return && (w.Outcome == Unknown || w.Return > op.Call)
	})
}
