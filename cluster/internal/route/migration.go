package route

import (
	"context"
	"errors"
	"maps"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/redisproto/command"
)

// A migration, or move, transfers keys between groups after a change of placement. Migrations are numbered. Each group
// hands over its outgoing keys in the order of their slots, so one number describes its progress: the slots below it
// are closed. A group answers a call on keys that it does not serve with a redirect ([fsm.WrongGroup]) that includes
// this number. The router records it, and sends the call again. Clients never see a redirect.

// Places holds the slot tables before and after a migration.
type Places struct {
	Before, After *Table
	// Halted is non-nil once a canceled migration has stopped. Keys in slots below Halted[from][to] had
	// migrated by then. If Return is set they migrate back; otherwise they stay, and no more keys migrate.
	Halted map[string]map[string]int
	Return bool
}

// Of returns the groups that own key before and after the migration. It implements [fsm.MigrationPlan].
func (p Places) Of(key []byte) (from, to string, slot int) {
	tag := Tag(key)
	from, to = p.Before.place(tag), p.After.place(tag)
	if from == to {
		return from, to, 0 // the key does not migrate
	}
	slot = int(slotOf(tag))
	switch {
	case p.Halted == nil:
		return from, to, slot
	case slot >= p.Halted[from][to]:
		return from, from, 0
	case p.Return:
		return to, from, slot
	}
	return to, to, 0
}

// Progress is this node's view of a migration: the slot up to which each group has stopped serving its outgoing
// keys. It may lag, which costs a redirect.
type Progress struct {
	move  uint64 // the number of the migration
	first uint64 // the number that the migration had before it was canceled; else equal to move
	// By group: the slot below which it has stopped serving outgoing keys; copy-on-write.
	closed atomic.Pointer[map[string]int]
	holds  *atomic.Int64 // see [Progress.Hold]
}

// NewProgress returns the progress of a migration that has just started.
func NewProgress(move uint64) *Progress {
	p := &Progress{move: move, first: move, holds: new(atomic.Int64)}
	p.closed.Store(&map[string]int{})
	return p
}

// Halt returns the progress of the migration after it was canceled. Canceling gives a migration the next number
// (see [fsm.MoveHalt]), and groups may report either number.
func (p *Progress) Halt() *Progress {
	next := &Progress{move: p.move + 1, first: p.move, holds: p.holds}
	next.closed.Store(p.closed.Load())
	return next
}

// Move returns the number of the migration, or 0 if p is nil.
func (p *Progress) Move() uint64 {
	if p == nil {
		return 0
	}
	return p.move
}

// Record updates the progress from a wrong-group redirect, and reports whether it has advanced.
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

// Hold asks the migration for intervals in which no key is in transit, until release is called. p may be nil.
func (p *Progress) Hold() (release func()) {
	if p == nil {
		return func() {}
	}
	p.holds.Add(1)
	return func() { p.holds.Add(-1) }
}

// InheritHolds makes the holds of old apply to p, which must not be in use yet. Either may be nil.
func (p *Progress) InheritHolds(old *Progress) {
	if p != nil && old != nil {
		p.holds = old.holds
	}
}

// Held reports whether any [Progress.Hold] on this node is not released yet.
func (p *Progress) Held() bool { return p != nil && p.holds.Load() > 0 }

// During returns the table that applies during the migration.
func (p Places) During(progress *Progress) *Table {
	t := &Table{
		epoch:     p.Before.epoch,
		migration: &p,
		progress:  progress,
		latest:    progress.Move(),
		regions:   map[string]bool{},
	}
	maps.Copy(t.regions, p.Before.regions)
	maps.Copy(t.regions, p.After.regions)
	if p.Before.primary == p.After.primary {
		t.primary = p.Before.primary
	}
	return t
}

// frozen returns a table that ignores further progress of the migration. A pipeline routes all calls that it sends at
// once by such a table. Otherwise, of two calls on one key, the first could go to the old group and the second to the
// new one. The second would then run while the first is still being redirected.
func (t *Table) frozen() *Table {
	if t.progress == nil {
		return t
	}
	next := *t
	next.progress = &Progress{move: t.progress.move, first: t.progress.first, holds: t.progress.holds}
	next.progress.closed.Store(t.progress.closed.Load())
	return &next
}

// Progress returns the progress of the current migration, or nil.
func (t *Table) Progress() *Progress { return t.progress }

// AfterMigration returns a copy of t that records latest as the number of the last migration.
func (t *Table) AfterMigration(latest uint64) *Table {
	next := *t
	next.latest = latest
	return &next
}

// WithHomes returns a copy of t that knows the groups' home regions, for error messages.
func (t *Table) WithHomes(homes map[string]string) *Table {
	next := *t
	next.homes = homes
	return &next
}

// latestMigration returns the low bits of the last migration's number, as stored in SCAN cursors.
func (t *Table) latestMigration() uint64 { return t.latest & (1<<moveBits - 1) }

// Migrating reports whether a migration is in progress.
func (t *Table) Migrating() bool { return t.migration != nil }

// Region returns the group that owns key, according to this node's view.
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

// Stamp adds the number of the latest migration in t to a call that uses keys without naming them, such as KEYS,
// FLUSHALL or SORT with a pattern. Other calls are returned unchanged. With an outdated table, such a call could miss
// keys that have moved to another group, and they would cause no redirect. The number lets a group that knows of a
// later migration redirect it anyway.
func (t *Table) Stamp(c command.Call) command.Call {
	if !usesUnnamedKeys(c) {
		return c
	}
	return c.RoutedAfter(t.latest)
}

// Stamp applies [Table.Stamp] to calls that bypass the router, without modifying them. The caller must ask for their
// [Router.Owner] afterwards, so that the number is not later than the table that has chosen their group.
func (r *Router) Stamp(calls []command.Call) []command.Call {
	return r.cfg.Table.Load().stampAll(calls)
}

// usesUnnamedKeys reports whether c is about the keys of all groups, or finds keys by a pattern.
func usesUnnamedKeys(c command.Call) bool {
	if c.Spec.Scatter == command.AllGroups {
		return c.Spec.Group != "scripting"
	}
	return c.Spec.Patterns != nil && len(c.Spec.Patterns(c.Args)) > 0
}

// outdated reports whether a call was redirected because this node had not learned of a migration.
func outdated(c command.Call, redirect *fsm.WrongGroup) bool {
	known, ok := c.Migration()
	return ok && known < redirect.Move
}

// rejectedAfterMigration reports whether err is the final rejection of a request whose keys may have left the group in a
// migration later than the given one. ErrCancelled is none, because a blocking call on such keys is redirected.
func (r *Router) rejectedAfterMigration(err error, migration uint64) bool {
	if _, redirected := errors.AsType[*fsm.WrongGroup](err); redirected {
		return true
	}
	begun, _ := r.cfg.Metadata.Migrations()
	return begun > migration && (errors.Is(err, groupapi.ErrConflict) || classify(err) == permanent)
}

// awaitTable returns this node's table once it includes the given migration, or nil if ctx is done first.
func (r *Router) awaitTable(ctx context.Context, migration uint64) *Table {
	for ctx.Err() == nil {
		if table := r.cfg.Table.Load(); table.latest >= migration {
			return table
		}
		tasks.Sleep(ctx, maxRedirectDelay)
	}
	return nil
}

// Bounds of the backoff after a redirect. A migrating key is unavailable for a few round trips.
const (
	minRedirectDelay = 2 * time.Millisecond
	maxRedirectDelay = 50 * time.Millisecond
)

// splitTimeout is how long a call waits while a migration has split its keys between groups. It is short
// because the keys usually stay split until the migration ends.
const splitTimeout = time.Second

// redirects is a pipeline's retry state during a migration.
type redirects struct {
	redirect bool          // some keys of the pipeline's current requests are migrating
	learned  bool          // a redirect has updated the table
	pause    time.Duration // the last backoff
	split    bool          // the migration has put the keys of one current call into different groups
	since    time.Time     // when keys were first found split between groups; taken after the requests, which may be slow
}

// noteRedirect records the redirect that q has got. If the group was recovered since, it may serve the slots again.
func (p *pipeline) noteRedirect(q *request, redirect *fsm.WrongGroup) {
	// Load the table first: a node stores a new generation before the table that belongs to it.
	progress := p.router.cfg.Table.Load().progress
	if p.router.cfg.Metadata.Generation(q.group) == q.generation && progress.Record(redirect) {
		p.redirects.learned = true
	}
	p.redirects.redirect = true
}

// splitByMigration reports whether the keys of calls span groups only because of the current migration. If so, it notes
// that in p.redirects, so that [pipeline.awaitMigration] backs off and eventually gives up.
func (p *pipeline) splitByMigration(table *Table, watched []command.KeyVersion, calls []command.Call) bool {
	together := func(t *Table) bool {
		_, whole := p.router.commonGroup(t, watched, calls)
		return whole
	}
	m, d := table.migration, &p.redirects
	if m == nil || !together(m.Before) || !together(m.After) {
		return false
	}
	d.redirect = true
	d.split = true
	return true
}

// awaitMigration backs off if keys of the requests just sent are migrating. On timeout it fails all remaining
// calls, so that none overtakes another.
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
	// If a redirect has updated the table, the calls may have a new destination, so retry them at once.
	if !d.learned {
		d.pause = min(max(2*d.pause, minRedirectDelay), maxRedirectDelay)
		tasks.Sleep(p.ctx, d.pause)
	}
	d.redirect = false
	d.learned = false
	d.split = false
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
