package mirror

import (
	"strconv"

	"phonond/fsm"
)

// compareReplica compares two replicas: this node's replica as it is now, and the writer's replica
// as it was when the writer last updated the target. If this node's replica is behind, the node must
// not write to the target. If this node's replica is ahead, it has entries that the writer's replica
// lacked at that time.
//
// It also removes from the list of changes what the target already has.
func (c *copier) compareReplica(at cursor) (behind, ahead bool) {
	if at.exists() {
		last := c.known
		c.known = at
		if c.later(last, at) { // the target has lost its last writes, for example in a fail-over
			c.known.life, c.known.epoch, c.known.seen = last.life, last.epoch, last.seen
		}
	}
	mine := cursor{life: c.replicaLife()}
	for more := true; more; {
		c.source.View(func(m *fsm.Machine) {
			mine.epoch, mine.seen = m.Epoch(), m.StateVersion()
			behind, ahead = c.later(c.known, mine), c.later(mine, at)
			if !sameLife(c.known.life, mine.life) {
				// A life that this node does not know yet is a later one. And a replica of a new
				// life is empty until it gets its first snapshot.
				behind = !c.later(mine, c.known) || m.Index() == 0
			}
			more = sameLife(at.life, mine.life) && at.epoch == m.Epoch() && c.changes.Done(at.version)
		})
	}
	return behind, ahead
}

// later reports whether cursor a is known to be from a later state of the group than b. Epochs and
// versions cannot order two lives: both sides of a partition may have counted on from one state.
func (c *copier) later(a, b cursor) bool {
	if !sameLife(a.life, b.life) {
		return c.outdated(b.life) && !c.outdated(a.life)
	}
	return a.epoch > b.epoch || a.epoch == b.epoch && a.seen > b.seen
}

// sameLife is true, too, if a life is unknown.
func sameLife(a, b string) bool { return a == b || a == "" || b == "" }

func (c *copier) replicaLife() string { return strconv.FormatUint(c.source.Life(), 10) }

func (c *copier) outdated(life string) bool {
	n, err := strconv.ParseUint(life, 10, 64)
	return err != nil || c.source.Outdated(n)
}
