package replybudget

import "context"

// TakeTurn reports whether a read that has proved slow may go on. If not, it is abandoned, and [Hold.Wait] queues for a
// turn. A turn lasts until EndTurn, Trim or Release.
func (h *Hold) TakeTurn() bool {
	if h == nil {
		return true
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	b := h.budget
	if b == nil {
		return false
	}
	h.slow = true
	b.mu.Lock()
	defer b.mu.Unlock()
	if !h.turn && len(b.cpus.queue) == 0 && b.room(&b.cpus, 0) > 0 {
		b.take(&b.cpus, 1)
		h.turn = true
	}
	return h.turn
}

// EndTurn lets the next slow read run.
func (h *Hold) EndTurn() {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endTurn()
}

func (h *Hold) endTurn() {
	if !h.turn {
		return
	}
	h.turn = false
	h.budget.mu.Lock()
	defer h.budget.mu.Unlock()
	h.budget.give(&h.budget.cpus, 1, 0)
}

// awaitTurn fails with [ErrNoRoom] once ctx is done. ticket is the hold's place in a queue, or 0.
func (h *Hold) awaitTurn(ctx context.Context, b *Budget, ticket uint64) error {
	w := &waiter{ticket: ticket, bytes: 1, granted: make(chan struct{})}
	if ctx.Err() != nil || !b.await(ctx, &b.cpus, w) {
		return ErrNoRoom
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endTurn() // a concurrent read may have taken one meanwhile
	h.turn, h.ticket = true, w.ticket
	return nil
}
