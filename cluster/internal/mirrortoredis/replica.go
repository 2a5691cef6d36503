package mirrortoredis

import (
	"slices"
	"strconv"

	"phonond/fsm"
)

// compareReplica compares the local replica with the writer's replica as of its last update of the target. If
// the local replica is behind or has diverged, this node must not write. If it is ahead, it has entries that the writer did not
// have.
//
// It also drops the changes that the target already has from the change list.
func (c *copier) compareReplica(at cursor) (behind, ahead bool) {
	// c.known remembers the newest state that the target has ever been seen to hold. Readers may have seen that state,
	// so a replica counts as behind until it has reached it, even if the cursor has since gone back or disappeared.
	if at.exists() {
		last := c.known
		c.known = at
		if at.heartbeat > last.heartbeat && c.diverged {
			c.diverged = false
			if c.later(last, at) { // a writer has started over, so the versions that counted as copied mean nothing
				last = cursor{}
				c.source.View(func(m fsm.State) { c.changes.Restart(m) })
			}
		}
		if c.later(last, at) { // the target lost its last writes, for example in a failover
			c.known.generation = last.generation
			c.known.epoch = last.epoch
			c.known.seen = last.seen
		}
	}

	// The loop repeats only because Done drops a limited number of changes per call, so that View does not block the
	// replica for long.
	mine := cursor{generation: c.replicaGeneration()}
	for more := true; more; {
		c.source.View(func(m fsm.State) {
			mine.epoch = m.Epoch()
			mine.seen = m.StateVersion()
			behind = c.later(c.known, mine)
			ahead = c.later(mine, at)
			c.diverged = c.diverged || c.hasDiverged(at, mine, m.Clock()+m.Offset()) || c.hadDiverged(at, mine, m) ||
				c.lostInRecovery(at, mine, m.RecoveredFrom())
			if !sameGeneration(c.known.generation, mine.generation) {
				// A recovery generation that this node has not heard of is newer than its own. After a
				// recovery, a replica is empty until its first snapshot.
				behind = !c.later(mine, c.known) || m.Index() == 0
			}
			// When a restored cluster takes the target over, it writes cursors without a selection, whose index is the
			// one from which a replica holds the whole backup.
			if at.selection == "" && at.epoch == m.Epoch() && m.Index() < at.index {
				behind = true // nothing was copied since replaceCursors, and the replica lacks part of the backup
			}
			more = sameGeneration(at.generation, mine.generation) && at.epoch == m.Epoch() && c.changes.Done(at.version)
		})
	}
	return behind || c.diverged, ahead
}

// maxClockSkew is the difference between the nodes' clocks that hasDiverged tolerates, in ms.
const maxClockSkew = 1000

// hasDiverged reports whether the target holds changes that the group has lost, as when the data directories of all its
// nodes were rolled back. The replica is then behind the cursor, although its last entry, of Unix time wall, is younger.
// The cursor is never older than its writer's last entry, so a writer's wrong clock does not look like a rollback.
func (c *copier) hasDiverged(at, mine cursor, wall int64) bool {
	if at.epoch == lostEpoch {
		return true
	}
	younger := at.writtenAt() != 0 && wall > at.writtenAt()+maxClockSkew
	return younger && sameGeneration(at.generation, mine.generation) && c.later(at, mine)
}

// hadDiverged is hasDiverged for the moments at which the group resumed. Clients that wait for a rolled-back cluster
// may make as many changes as it has lost before the mirror first reads the cursor.
func (c *copier) hadDiverged(at, mine cursor, m fsm.State) bool {
	return slices.ContainsFunc(m.Resumptions(), func(r fsm.Resumption) bool {
		mine.epoch, mine.seen = r.Epoch, r.StateVersion
		setBack := r.Wall > m.Clock()+m.Offset() // by an operator
		return !setBack && c.hasDiverged(at, mine, r.Wall)
	})
}

// lostInRecovery reports whether the target may hold changes that a recovery has discarded: its cursor is from an earlier
// recovery generation, and past the point from which the group went on. A cursor of another epoch cannot be compared
// with that point, as after two recoveries, and counts as past it.
func (c *copier) lostInRecovery(at, mine cursor, from fsm.RecoveryPoint) bool {
	superseded := !sameGeneration(at.generation, mine.generation) && c.later(mine, at)
	if !superseded || from == (fsm.RecoveryPoint{}) || at.seen == 0 { // a confirmation resets seen: see takeOver
		return false
	}
	return at.epoch != from.Epoch || at.seen > from.StateVersion
}

// later reports whether cursor a is known to reflect a later group state than b. Epochs and versions cannot
// order states from two different recoveries: both sides of a partition may have advanced from the same state.
func (c *copier) later(a, b cursor) bool {
	if !sameGeneration(a.generation, b.generation) {
		return c.outdated(b.generation) && !c.outdated(a.generation)
	}
	return a.epoch > b.epoch || a.epoch == b.epoch && a.seen > b.seen
}

// sameGeneration reports whether a and b name the same disaster recovery of a group, or either is unknown.
func sameGeneration(a, b string) bool { return a == b || a == "" || b == "" }

func (c *copier) replicaGeneration() string { return strconv.FormatUint(c.source.Generation(), 10) }

func (c *copier) outdated(generation string) bool {
	n, err := strconv.ParseUint(generation, 10, 64)
	return err != nil || c.source.Outdated(n)
}
