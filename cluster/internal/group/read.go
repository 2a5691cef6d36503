package group

import (
	"context"

	"phonond/cluster/internal/group/applied"
	"phonond/cluster/internal/group/lockstats"
	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Read executes read-only calls, in order, on this replica's current state. The caller must ensure that the
// state is recent enough: see [reads.Reader].
func (g *Group) Read(calls []command.Call) []resp.Value {
	return g.local.Read(calls, replybudget.Claim{})
}

// localReader implements [reads.Local].
type localReader struct {
	state   *applied.State
	locks   *lockstats.Tracker
	stopped context.Context
}

func (l *localReader) Read(calls []command.Call, claim replybudget.Claim) (replies []resp.Value) {
	if c := calls[0]; c.Spec.Has(command.Tail) {
		l.locks.AwaitEvents(l.stopped, l.state, c)
	}

	l.state.ReadFrom(calls, func(m fsm.State) { replies = m.ReadAll(calls, claim) })
	return replies
}

// ReadAt executes read-only calls on this replica's state, and returns that state's log index. It returns 0 if
// the state is unloaded, from another epoch, older than the given index or below [feature.Lowest], does not own the
// keys, is restoring them, or has yet to expire one. The replies are those of [fsm.Keys.ReadAll].
func (g *Group) ReadAt(
	epoch, least uint64, calls []command.Call, claim replybudget.Claim,
) (replies []resp.Value, index uint64) {
	if g.state.Unloaded() {
		return nil, 0
	}
	var now int64
	next := g.state.NextDeadline()
	if next != 0 {
		now = g.Now()
	}
	g.state.ReadFrom(calls, func(m fsm.State) {
		stale := m.Epoch() != epoch || m.Index() < least || m.Level() < feature.Lowest
		if stale || m.Misrouted(calls) != nil || m.Fenced(calls...) || next < now && m.Overdue(calls, now) {
			return
		}
		replies = m.ReadAll(calls, claim)
		index = m.Index()
	})
	return replies, index
}

// HasApplied reports whether this replica is in the given epoch and has applied index.
func (g *Group) HasApplied(epoch, index uint64) bool {
	m := g.state.RLockPosition()
	defer g.state.RUnlock()
	return m.Epoch() == epoch && m.Index() >= index
}

// KnowsMigration reports whether this replica has seen the key migration with the given number, or a later one.
func (g *Group) KnowsMigration(number uint64) bool {
	m := g.state.RLockPosition()
	defer g.state.RUnlock()
	return m.Migration().Number >= number
}

// View calls f with the current state. f blocks Apply, so it must be fast. It must not retain references into
// the state, except to parts documented as immutable. View waits while a snapshot replaces a state that was freed.
func (g *Group) View(f func(m fsm.State)) {
	m := g.state.RLock()
	defer g.state.RUnlock()
	f(m)
}

// Watch calls changed for every key that changes until stop is called. It calls replaced after a snapshot
// or SWAPDB, which may change any key. Both callbacks block Apply and must be fast.
// There can be only one watcher at a time.
func (g *Group) Watch(changed func(db int, key string), replaced func()) (stop func()) {
	g.applier.watch.Store(&watcher{changed: changed, replaced: replaced})
	return func() { g.applier.watch.Store(nil) }
}

// ReadEverywhere serves read-only calls on everywhere keys, even on a follower: see [reads.Everywhere.Read].
func (g *Group) ReadEverywhere(
	least uint64,
	calls []command.Call,
	claim replybudget.Claim,
) (replies []resp.Value, epoch, index uint64, ok bool) {
	return g.everywhere.Read(least, calls, claim)
}

// ReleaseLease permanently stops local reads: see [reads.Everywhere.Release].
func (g *Group) ReleaseLease(ctx context.Context) { g.everywhere.Release(ctx) }

// SetEverywhere returns the command that sets the group's read-everywhere prefixes, or nil if they already
// match.
func (g *Group) SetEverywhere(prefixes []string) []string {
	m := g.state.RLock()
	defer g.state.RUnlock()
	if keys := m.EverywhereKeys(); keys.Guards(prefixes) {
		return nil
	}
	return append([]string{fsm.GuardEverywhere}, prefixes...)
}

// Now returns this replica's estimate of the cluster clock, in ms.
func (g *Group) Now() int64 { return g.state.Clock().Estimate }

// WallTime returns the group's cluster wall time in Unix ms. ok is false if it has not been set yet.
func (g *Group) WallTime() (ms int64, ok bool) {
	lead := g.lead.Current()
	clock := g.state.Clock()
	if lead != nil {
		clock.Estimate = lead.Now() // the leader may have adopted a higher estimate from another replica
	}
	return clock.Estimate + clock.Offset, clock.Logged+clock.Offset != 0
}

// Clock returns the value of the cluster clock in the state, in ms.
func (g *Group) Clock() int64 { return g.state.Clock().Logged }

// Digest returns the index of the last applied entry, and the rolling digest after this entry.
func (g *Group) Digest() (index, digest uint64) {
	m := g.state.RLockPosition()
	defer g.state.RUnlock()
	return m.Index(), m.Digest()
}
