package replybudget

import "context"

// Claim says what a batch of reads may use. The zero Claim has no limit.
type Claim struct {
	Hold *Hold
	// Part, unless 0, lets the batch stop early: before a reply that would take it above that many bytes, or above the
	// time to build them, or for which Hold has no room or turn. Otherwise all calls get replies, or none.
	Part int64
	// Large is the number of leading calls that are exempt from Part, so that a pipeline always advances.
	Large int
}

// Next returns the claim of the next reads of a pipeline. large is [Claim.Large]: it must be 0 while earlier calls lack
// their replies, because these could not be sent before.
func (h *Hold) Next(large int) Claim {
	if h == nil {
		return Claim{}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.shared {
		large = 0
	}
	return Claim{Hold: h, Part: max(h.partLeft(), 1), Large: large}
}

// Shared reports whether the hold was opened with [Hold.BeginShared].
func (h *Hold) Shared() bool {
	if h == nil {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.shared
}

// Full reports whether a pipeline must send its replies before it goes on.
func (h *Hold) Full() bool {
	if h == nil {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.partLeft() <= 0
}

func (h *Hold) partLeft() int64 { return h.budget.Limits().Part + h.free - h.used - h.kept }

// Context carries a hold. Unlike [context.WithValue], it can be embedded, which saves allocations.
type Context struct {
	context.Context
	Hold *Hold
}

type holdKey struct{}

func (c *Context) Value(key any) any {
	if key == (holdKey{}) {
		return c.Hold
	}
	return c.Context.Value(key)
}

// From returns the hold of the nearest [Context], or nil.
func From(ctx context.Context) *Hold {
	h, _ := ctx.Value(holdKey{}).(*Hold)
	return h
}
