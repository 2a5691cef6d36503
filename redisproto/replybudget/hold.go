package replybudget

import (
	"cmp"
	"context"
	"slices"
	"sync"
)

// Hold is the part of a [Budget] that one batch of calls uses, from Begin to Release. At other times it grants nothing,
// so a reply that arrives late cannot leak memory. It is safe for concurrent use, except that Wait must not overlap
// with Begin, Release, Restart or another Wait. A nil Hold grants everything.
type Hold struct {
	mu     sync.Mutex // taken before the budget's
	budget *Budget    // nil unless the hold is open
	shared bool
	free   int64 // what the hold may use without a charge
	used   int64
	peak   int64  // the most that used has been since the last trim
	ticket uint64 // the hold's place in a queue, which it keeps if its reservation proves too small; 0 for none
	wanted int64  // the most that used would have been without a refusal
	lane   *lane  // where held is charged
	held   int64  // at least used-free
	kept   int64  // see Restart; charged to the small lane
	slow   bool   // a read has asked for a turn, and may do so again
	turn   bool   // see TakeTurn
}

// NewHold returns an open hold for a number of calls, or nil if b is nil.
func (b *Budget) NewHold(calls int) *Hold {
	if b == nil {
		return nil
	}
	h := new(Hold)
	h.Begin(b, calls)
	return h
}

// Begin opens the hold for a number of calls.
func (h *Hold) Begin(b *Budget, calls int) { h.begin(b, calls, false) }

// BeginShared is like Begin for the calls of several clients. None may have a large reply, which would delay the others.
func (h *Hold) BeginShared(b *Budget, calls int) { h.begin(b, calls, true) }

func (h *Hold) begin(b *Budget, calls int, shared bool) {
	free := b.Limits().Free
	h.mu.Lock()
	defer h.mu.Unlock()
	h.budget, h.shared, h.free = b, shared, free+int64(calls)*(free/freeCalls)
}

// Release returns all memory, and closes the hold.
func (h *Hold) Release() {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.restart(0)
	h.budget, h.ticket, h.slow = nil, 0, false
}

// Restart returns all memory but kept bytes. Those belong to replies that cannot be sent before some that are still
// missing.
func (h *Hold) Restart(kept int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.restart(kept)
	h.ticket, h.slow = 0, false
}

func (h *Hold) restart(kept int64) {
	h.used, h.wanted = 0, 0
	h.trim()
	if b := h.budget; kept != h.kept {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.take(&b.small, kept)
		b.give(&b.small, h.kept, h.kept)
		h.kept = kept
	}
}

// Take charges at least the given bytes and, if they are at hand, up to spare more. It returns how many, or false if
// there is no room.
func (h *Hold) Take(bytes, spare int64) (taken int64, ok bool) {
	if h == nil {
		return bytes + spare, true
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.budget == nil {
		return 0, false
	}
	if left := h.free + h.held - h.used; bytes <= left {
		taken = min(bytes+spare, left)
	} else if h.grow(bytes+spare-left, false) {
		taken = bytes + spare
	} else if h.grow(bytes-left, false) {
		taken = bytes
	} else {
		h.wanted = max(h.wanted, h.used+bytes)
		return 0, false
	}
	h.used += taken
	h.peak = max(h.peak, h.used)
	return taken, true
}

// Charge is like Take, without spare bytes. It returns [ErrNoRoom] if there is no room.
func (h *Hold) Charge(bytes int64) error {
	if _, ok := h.Take(bytes, 0); !ok {
		return ErrNoRoom
	}
	return nil
}

// Force charges memory that is already in use, even if that overdraws the budget.
func (h *Hold) Force(bytes int64) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.budget == nil {
		return
	}
	h.used += bytes
	h.peak = max(h.peak, h.used)
	if missing := h.used - h.free - h.held; missing > 0 {
		h.grow(missing, true)
	}
}

// grow adds to h.held without waiting, and moves it to the lane that suits its size. It overtakes a lane's queue only
// if it is in that lane already: to give up halfway would waste the work so far.
func (h *Hold) grow(bytes int64, force bool) bool {
	b := h.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	total := h.held + bytes
	fits := func(l *lane) bool {
		if l == h.lane {
			return bytes <= b.room(l, h.held)
		}
		return len(l.queue) == 0 && total <= b.room(l, 0)
	}
	to := &b.large
	if h.lane != &b.large && total <= b.limits().Small && fits(&b.small) {
		to = &b.small
	} else if !force && !fits(to) {
		return false
	}

	b.take(to, bytes)
	if from := h.lane; from != nil && from != to {
		to.used += h.held
		from.used -= h.held
		b.serve(from)
	}
	h.lane, h.held = to, total
	return true
}

// Used returns the bytes that are charged.
func (h *Hold) Used() int64 {
	if h == nil {
		return 0
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.used
}

// Refund undoes charges. The hold keeps the memory for later ones, until Trim.
func (h *Hold) Refund(bytes int64) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.used = max(h.used-bytes, 0)
}

// Free undoes charges, and returns their memory.
func (h *Hold) Free(bytes int64) {
	h.Refund(bytes)
	h.Trim()
}

// Trim returns the memory that is reserved but not charged, and ends the turn.
func (h *Hold) Trim() {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.trim()
}

func (h *Hold) trim() {
	h.endTurn()
	surplus, dropped := h.held-max(h.used-h.free, 0), h.peak-h.used
	h.peak = h.used
	if surplus <= 0 {
		return
	}
	h.budget.mu.Lock()
	defer h.budget.mu.Unlock()
	h.budget.give(h.lane, surplus, min(dropped, surplus))
	if h.held -= surplus; h.held == 0 {
		h.lane = nil
	}
}

type noWaitKey struct{}

// WithoutWaiting returns a context in which [Hold.Wait] gets no memory. It is for a caller that has another hold.
func WithoutWaiting(ctx context.Context) context.Context {
	return context.WithValue(ctx, noWaitKey{}, true)
}

// Wait follows a refused charge. The caller must have dropped the replies that are charged. Wait returns their memory,
// and blocks until it has reserved more than was refused. It fails with [ErrTooLarge], or with [ErrNoRoom] once ctx is
// done. For a slow read, it then waits for a turn. A hold that has a turn never waits, so that cannot deadlock.
//
// A read learns its size only as it runs. So the reservation is twice the size so far, which at most doubles the work.
// A large one is at least an eighth of the budget, or many reads would start at once, and all run out halfway.
func (h *Hold) Wait(ctx context.Context) error {
	h.mu.Lock()
	b, wanted, kept, ticket, slow := h.budget, h.wanted, h.kept, h.ticket, h.slow
	h.restart(kept)
	h.mu.Unlock()
	limits := b.Limits()
	switch {
	case wanted > limits.Total:
		return ErrTooLarge
	case wanted == 0 && slow:
		return h.awaitTurn(ctx, b, ticket)
	case ctx.Err() != nil || ctx.Value(noWaitKey{}) != nil:
		return ErrNoRoom
	case wanted == 0: // it was another node that had no room
		return nil
	}

	l, w := &b.small, &waiter{ticket: ticket, bytes: 2 * wanted, granted: make(chan struct{})}
	if w.bytes > limits.Small || kept > 0 { // to wait in a lane while holding part of it could deadlock
		l, w.bytes = &b.large, min(max(w.bytes, limits.Total/8), limits.Total)
	}
	if !b.await(ctx, l, w) {
		return ErrNoRoom
	}

	h.mu.Lock()
	h.restart(kept) // a late reply may have been charged meanwhile
	h.lane, h.held, h.ticket = l, w.bytes, w.ticket
	h.mu.Unlock()
	if slow {
		return h.awaitTurn(ctx, b, w.ticket)
	}
	return nil
}

// await queues w, and reports whether it was granted before ctx was done.
func (b *Budget) await(ctx context.Context, l *lane, w *waiter) bool {
	b.mu.Lock()
	if w.ticket == 0 {
		b.tickets++
		w.ticket = b.tickets
	}
	at, _ := slices.BinarySearchFunc(l.queue, w, func(a, b *waiter) int { return cmp.Compare(a.ticket, b.ticket) })
	l.queue = slices.Insert(l.queue, at, w)
	b.serve(l)
	b.mu.Unlock()
	select {
	case <-w.granted:
		return true
	case <-ctx.Done():
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(l.queue, w)
	if i >= 0 {
		l.queue = slices.Delete(l.queue, i, i+1)
		b.serve(l)
	}
	return i < 0
}

// Demand describes who needs the memory that a [Hold] has.
type Demand struct {
	Charged   bool // the hold has some
	Waiting   int  // the holds that are queued for it
	Overdrawn bool // the hold and others together exceed the budget
}

// Demand returns the current demand for the hold's memory.
func (h *Hold) Demand() (d Demand) {
	h.mu.Lock()
	defer h.mu.Unlock()
	b := h.budget
	if h.held == 0 && h.kept == 0 {
		return d
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	d.Charged = true
	if h.lane == &b.small || h.kept > 0 {
		d.Waiting = len(b.small.queue)
	}
	if h.lane == &b.large {
		d.Waiting += len(b.large.queue)
		d.Overdrawn = b.large.used > max(b.limits().Total, h.held)
	}
	return d
}
