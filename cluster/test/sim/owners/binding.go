package owners

import (
	"slices"
	"time"

	"phonond/scripts/lab/history"
)

// binding holds the connections to which a session may be bound. The session lasts at least until the first of them has
// been closed for the grace period.
type binding struct {
	candidates []*candidate // none if the session is not bound
	// acquirers have sent an acquisition. One of them may adopt the session, but only from a connection that has
	// closed, which makes the session last longer. So they do not count until one of them must have done so.
	acquirers []*conn
}

type candidate struct {
	*conn
	// settled is when the request for the binding ceased to be able to take effect, or [history.Never].
	settled time.Duration
}

// request records that c asks for the binding. The caller must pass the result to the returned function.
func (b *binding) request(c *conn) (finish func(result)) {
	requested := &candidate{conn: c, settled: history.Never}
	b.candidates = append(b.candidates, requested)
	return func(r result) {
		switch {
		case r.ok():
			b.candidates = slices.DeleteFunc(b.candidates, func(old *candidate) bool { return old.settled <= r.sent })
			requested.settled = r.returned
		case !r.unknown:
			b.candidates = slices.DeleteFunc(b.candidates, func(other *candidate) bool { return other == requested })
		}
	}
}

// pin keeps the present candidates for good.
func (b *binding) pin() {
	for _, c := range b.candidates {
		c.settled = history.Never
	}
}

// isOrphaned reports whether the session was certainly bound to a closed connection at a time.
func (b *binding) isOrphaned(at time.Duration) bool {
	mayHold := func(c *candidate) bool { return c.closedAt > at || c.settled > at }
	return len(b.candidates) > 0 && !slices.ContainsFunc(b.candidates, mayHold)
}

// granted records a successful acquisition, and reports whether the session must have been adopted.
func (b *binding) granted(r result) (adopted bool) {
	if !b.isOrphaned(r.sent) {
		return false
	}
	closed := func(c *conn) bool { return c.closedAt <= r.sent }
	b.candidates, b.acquirers = nil, slices.DeleteFunc(b.acquirers, closed)
	for _, c := range b.acquirers {
		b.candidates = append(b.candidates, &candidate{conn: c, settled: r.returned})
	}
	return true
}

// lasts returns a function that reports whether the session must have lasted until a time. Its answer can change to
// true later, when the connections that are the candidates now prove to be open still.
func (b *binding) lasts(until, grace time.Duration) func() bool {
	candidates := slices.Clone(b.candidates)
	return func() bool {
		return !slices.ContainsFunc(candidates, func(c *candidate) bool { return c.openAt+atLeast(grace) <= until })
	}
}

// atLeast returns how long a period lasts on a clock that runs fast.
func atLeast(d time.Duration) time.Duration { return d - d/50 }
