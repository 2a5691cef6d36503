package info

import (
	"slices"
	"time"

	"phonond/cluster/internal/route"
	"phonond/fsm/system"
	"phonond/redisproto"
)

// ReplicaRole returns nil if this node is a master. Otherwise the result reports whether a cluster client that regards
// the node as a replica now still does so later. Neither blocks.
//
// A client does not notice that leadership has moved, because no node redirects it. It does look for a new master when
// it loses its connection to the old one.
func (c *Commands) ReplicaRole() (lasts func() bool) {
	if c.isMaster() {
		return nil
	}
	master, since := "", time.Now()
	if state := c.State.Load(); state != nil && len(state.Slots) > 0 {
		if g := c.Groups.All()[state.Slots[0].Region]; g != nil {
			master = g.Leader()
		}
	}
	return func() bool {
		masterStays := master != "" && master != c.Peers.Self && !c.Peers.Peer(master).DisconnectedSince(since)
		return masterStays || !c.isMaster()
	}
}

// isMaster reports whether this node leads a group that has slots.
func (c *Commands) isMaster() bool {
	state, groups := c.State.Load(), c.Groups.All()
	return state != nil && slices.ContainsFunc(state.Slots, func(r system.Slots) bool {
		g := groups[r.Region]
		return g != nil && g.IsLeader()
	})
}

// ReportedTopics selects the topics whose subscribers this node reports in cluster mode, so that the replies of all
// masters add up to the total. The first master reports channels and patterns, and the master of its slot a shard
// channel. A node that is no master reports everything, because a client that asks it knows no topology.
func (c *Commands) ReportedTopics() func(redisproto.Topic) bool {
	all := func(redisproto.Topic) bool { return true }
	if !c.isMaster() {
		return all
	}
	slots := c.State.Load().Slots
	if !slices.ContainsFunc(slots, func(r system.Slots) bool { return r.Region != slots[0].Region }) {
		return all
	}
	shards := c.shards()
	own := slices.IndexFunc(shards, func(s *shard) bool { return s.nodes[0].ID == c.Peers.Self })
	if own < 0 {
		return all
	}
	return func(t redisproto.Topic) bool {
		if !t.Shard {
			return own == 0
		}
		slot := route.Slot([]byte(t.Name))
		return slices.ContainsFunc(shards[own].slots, func(r system.Slots) bool { return r.First <= slot && slot <= r.Last })
	}
}
