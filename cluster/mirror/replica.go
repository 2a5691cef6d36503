package mirror

import (
	"strconv"

	"phonond/fsm"
)

// compareReplica compares the local replica with the writer's replica as of its last update of the target. If
// the local replica is behind, this node must not write. If it is ahead, it has entries that the writer did not
// have.
//
// It also drops the changes that the target already has from the change list.
func (c *copier) compareReplica(at cursor) (behind, ahead bool) {
	if at.exists() {
		last := c.known
		c.known = at
		if c.later(last, at) { // the target lost its last writes, for example in a failover
			c.known.life, c.known.epoch, c.known.seen = last.life, last.epoch, last.seen
		}
	}
	mine := cursor{life: c.replicaLife()}
	for more := true; more; {
		c.source.View(func(m *fsm.Machine) {
			mine.epoch, mine.seen = m.Epoch(), m.StateVersion()
			behind, ahead = c.later(c.known, mine), c.later(mine, at)
			if !sameLife(c.known.life, mine.life) {
				// A generation that this node has not heard of is a later one. A replica of a new generation is
				// empty until its first snapshot.
				behind = !c.later(mine, c.known) || m.Index() == 0
			}
			more = sameLife(at.life, mine.life) && at.epoch == m.Epoch() && c.changes.Done(at.version)
		})
	}
	return behind, ahead
}

// later reports whether cursor a is known to reflect a later group state than b. Epochs and versions cannot
// order two recovery generations: both sides of a partition may have advanced from the same state.
func (c *copier) later(a, b cursor) bool {
	if !sameLife(a.life, b.life) {
		return c.outdated(b.life) && !c.outdated(a.life)
	}
	return a.epoch > b.epoch || a.epoch == b.epoch && a.seen > b.seen
}

// sameLife reports whether two recovery generations are equal, or either is unknown.
func sameLife(a, b string) bool { return a == b || a == "" || b == "" }

func (c *copier) replicaLife() string { return strconv.FormatUint(c.source.Life(), 10) }

func (c *copier) outdated(life string) bool {
	n, err := strconv.ParseUint(life, 10, 64)
	return err != nil || c.source.Outdated(n)
}
