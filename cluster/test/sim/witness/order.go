package witness

import (
	"bytes"
	"slices"

	"phonond/cluster/internal/route"
)

// effect is where an operation took effect.
type effect struct {
	*op
	position
}

// follows returns the position in a group that o must not precede, because of its connection's earlier operations.
func (o *op) follows(group *shadow) position {
	last := o.client.seen[group]
	for _, e := range o.client.late {
		if e.shadow == group && !e.precedes(last) && o.sharesTag(e.op) {
			last = e.position
		}
	}
	return last
}

func (o *op) sharesTag(other *op) bool {
	return slices.ContainsFunc(o.keys(), func(a []byte) bool {
		return slices.ContainsFunc(other.keys(), func(b []byte) bool { return bytes.Equal(route.Tag(a), route.Tag(b)) })
	})
}

// tookEffect records the position of an operation. One that has followed a migrating key from another group binds the
// rest of its pipeline only on the same tags, because a pipeline is not ordered across groups.
func (w *Witness) tookEffect(o *op, at position) {
	if w.Migrates && o.followedKey(at) {
		o.client.late = append(o.client.late, effect{op: o, position: at})
	} else {
		o.client.seen[at.shadow] = at
	}
}

// followedKey reports whether a key of o belonged elsewhere since o was sent, in fact or according to its node.
func (o *op) followedKey(at position) bool {
	if slices.ContainsFunc(o.routes, func(group string) bool { return group != at.shadow.name }) {
		return true
	}
	keys := o.keys()
	for s := at.state; s != nil && (s.until == 0 || s.until >= o.sent); s = s.parent {
		if slices.ContainsFunc(keys, func(key []byte) bool { return !s.Serves(key) || o.forgotMove(s, key) }) {
			return true
		}
	}
	return false
}

// forgotMove reports whether the node of o may have gone back to routing a key to the group that it has left for s.
// A node forgets the progress of a migration when it learns of a recovery.
func (o *op) forgotMove(s *state, key []byte) bool {
	return s.Receives(key) && o.recoveries().Migrated
}

func (w *Witness) routesOf(o *op) (groups []string) {
	if w.Migrates {
		for _, key := range o.keys() {
			groups = append(groups, w.Route(o.client.Node, key))
		}
	}
	return groups
}

// endPipeline makes all operations so far binding for later ones.
func (c *Client) endPipeline() {
	for _, e := range c.late {
		if !e.precedes(c.seen[e.shadow]) {
			c.seen[e.shadow] = e.position
		}
	}
	c.late = nil
}
