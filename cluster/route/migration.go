package route

import (
	"sync/atomic"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
)

// Places are two tables: where keys live before and after a move.
type Places struct {
	Before, After *Table
	// Halted is not nil if the move was cancelled and has stopped. Halted[from][to] is the slot below which the keys had moved from one
	// group to another by then. With Return they move back, else no key moves.
	Halted map[string]map[string]int
	Return bool
}

// Of implements [fsm.MigrationPlan].
func (p Places) Of(key []byte) (from, to string, slot int) {
	tag := Tag(key)
	if from, to = p.Before.place(tag), p.After.place(tag); from == to {
		return from, to, 0 // the key does not move
	}
	switch slot = int(slotOf(tag)); {
	case p.Halted == nil:
		return from, to, slot
	case slot >= p.Halted[from][to]:
		return from, from, 0
	case p.Return:
		return to, from, slot
	}
	return to, to, 0
}

// Progress is what a node has heard of a move: up to which slot each group has closed the keys that leave it. It may be
// behind, which costs a call for such a key a detour.
type Progress struct {
	move   uint64
	first  uint64                         // the number that the move had before it was halted, else move
	closed atomic.Pointer[map[string]int] // the map never changes
}

// NewProgress returns the progress of a move that has just begun.
func NewProgress(move uint64) *Progress {
	p := &Progress{move: move, first: move}
	p.closed.Store(&map[string]int{})
	return p
}

// Halt returns the progress of a move that gets the next number, because it is cancelled: see [fsm.MoveHalt]. Groups use either number.
func (p *Progress) Halt() *Progress {
	next := &Progress{move: p.move + 1, first: p.move}
	next.closed.Store(p.closed.Load())
	return next
}

// Move returns the number of the move, 0 if there is none.
func (p *Progress) Move() uint64 {
	if p == nil {
		return 0
	}
	return p.move
}

// Record notes which slots a group has closed, and reports whether that is news.
func (p *Progress) Record(e *fsm.WrongGroup) bool {
	for p != nil && p.first <= e.Move && e.Move <= p.move {
		old := p.closed.Load()
		if (*old)[e.Group] >= e.Closed {
			return false
		}
		next := map[string]int{e.Group: e.Closed}
		for group, slot := range *old {
			next[group] = max(next[group], slot)
		}
		if p.closed.CompareAndSwap(old, &next) {
			return true
		}
	}
	return false
}

// During returns the table that applies while keys move.
func (p Places) During(progress *Progress) *Table {
	t := &Table{epoch: p.Before.epoch, migration: &p, progress: progress, latest: progress.Move(), regions: map[string]bool{}}
	for _, of := range []*Table{p.Before, p.After} {
		for region := range of.regions {
			t.regions[region] = true
		}
	}
	if p.Before.primary == p.After.primary {
		t.primary = p.Before.primary
	}
	return t
}

// Progress returns how far the present move is, nil if there is none.
func (t *Table) Progress() *Progress { return t.progress }

// AfterMigration returns the table of a cluster in which the move with this number was the latest.
func (t *Table) AfterMigration(latest uint64) *Table {
	next := *t
	next.latest = latest
	return &next
}

// WithHomes returns the table with the home regions of groups, for messages.
func (t *Table) WithHomes(homes map[string]string) *Table {
	next := *t
	next.homes = homes
	return &next
}

// latestMigration returns the lower bits of the number of the latest move.
func (t *Table) latestMigration() uint64 { return t.latest & (1<<moveBits - 1) }

// Migrating reports whether keys are being moved.
func (t *Table) Migrating() bool { return t.migration != nil }

// Region returns the region whose group owns the key, as far as this node knows.
func (t *Table) Region(key []byte) string {
	if t.migration == nil {
		return t.place(Tag(key))
	}
	from, to, slot := t.migration.Of(key)
	if from != to && slot < (*t.progress.closed.Load())[from] {
		return to
	}
	return from
}

// The pauses between attempts to find moving keys. They are closed for a few round trips.
const (
	minRedirectDelay = 2 * time.Millisecond
	maxRedirectDelay = 50 * time.Millisecond
)

// splitTimeout is how long a call waits until its keys are in one group again. Then the client gets an error: most of the
// time it would wait in vain until the end of the move.
const splitTimeout = time.Second

// redirects is the search for the groups that have the keys of some calls, while keys move.
type redirects struct {
	redirect bool          // keys of calls in this round are on their way
	learned  bool          // the table has learnt where they are
	pause    time.Duration // the last one
	split    bool          // keys of a call in this round are in several groups
	since    time.Time     // when the first such round was over: its other requests may have taken long
}

// note notes that a group does not have the keys of some calls.
func (d *redirects) note(table *Table, redirect *fsm.WrongGroup) {
	d.learned = table.progress.Record(redirect) || d.learned
	d.redirect = true
}

// splitByMigration reports whether the keys of calls are in several groups only until a move has ended.
func (p *pipeline) splitByMigration(table *Table, watched []command.KeyVersion, calls []command.Call) bool {
	together := func(t *Table) bool {
		_, whole := p.commonGroup(t, watched, calls)
		return whole
	}
	m, d := table.migration, &p.redirects
	if m == nil || !together(m.Before) || !together(m.After) {
		return false
	}
	d.redirect, d.split = true, true
	return true
}

// awaitMigration waits for a moment if keys of calls are on their way. If that takes too long, it answers all calls that are left:
// none may overtake another.
func (p *pipeline) awaitMigration() {
	d := &p.redirects
	if !d.redirect {
		return
	}
	if !d.split {
		d.since = time.Time{}
	} else if d.since.IsZero() {
		d.since = time.Now()
	}
	if !d.learned {
		d.pause = min(max(2*d.pause, minRedirectDelay), maxRedirectDelay)
		select {
		case <-p.ctx.Done():
		case <-time.After(d.pause):
		}
	}
	d.redirect, d.learned, d.split = false, false, false
	if p.ctx.Err() == nil && (d.since.IsZero() || time.Since(d.since) < splitTimeout) {
		return
	}
	for ; p.next < len(p.calls); p.next++ {
		p.retry = append(p.retry, p.next)
	}
	for _, i := range p.retry {
		p.fail(i, &Error{Cause: &fsm.WrongGroup{}})
	}
	p.retry = nil
}
