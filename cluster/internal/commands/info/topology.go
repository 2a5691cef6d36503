package info

import (
	"cmp"
	"context"
	"slices"
	"time"

	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/fsm/system"
)

const (
	// topologyTimeout is how long CLUSTER waits for the other nodes. ioredis abandons CLUSTER SLOTS after a second.
	topologyTimeout = 200 * time.Millisecond
	// failAfter is how long a node may leave RPCs unanswered before it is flagged as failed. Package clocksync calls
	// every node at least every six seconds, so a hung node is flagged within nine, even in the first reply.
	failAfter = 3 * time.Second
)

// clusterNode is a node in Redis Cluster's terms.
type clusterNode struct {
	system.Node
	failed bool
	groups []status.Status // nil if the node has failed, or has not replied in time
}

// status returns the status of the node's replica of a group, or the zero value.
func (n *clusterNode) status(name string) status.Status {
	if i := slices.IndexFunc(n.groups, func(s status.Status) bool { return s.Group == name }); i >= 0 {
		return n.groups[i]
	}
	return status.Status{}
}

// shard is a master with its slots and replicas.
type shard struct {
	nodes  []*clusterNode // the master, which has not failed unless it has no slots, and then its replicas
	groups []string       // the groups whose slots the master serves
	slots  []system.Slots
	epoch  uint64 // the highest term of the groups
}

// shards returns the topology from which all CLUSTER replies are derived.
func (c *Commands) shards() []*shard {
	ctx, cancel := context.WithTimeout(c.Peers.Ctx, topologyTimeout)
	defer cancel()
	nodes := tasks.Map(c.Membership.Nodes(), func(node system.Node) *clusterNode {
		n := &clusterNode{Node: node}
		if c.Peers.Silent(node.ID) && c.Peers.Peer(node.ID).SilentFor(failAfter) {
			n.failed = true
			return n
		}
		var err error
		n.groups, err = c.Survey.Node(ctx, node.ID)
		switch {
		case node.ID == c.Peers.Self:
		case err != nil && ctx.Err() != nil: // a late reply is no failure: the node may be distant or busy
			n.failed = c.Peers.Peer(node.ID).SilentFor(failAfter)
		default: // a node without open groups is still starting, and rejects clients
			n.failed = len(n.groups) == 0
		}
		return n
	})
	return assignShards(c.State.Load(), nodes)
}

// assignShards puts each node into exactly one shard, as Redis Cluster does, although a node has replicas of many
// groups. That is safe because every node serves every key.
//
// A node that leads groups with slots is the master of all those slots. Any other node is a replica of the master of
// its region's group, or else of the first master. If no group is available, all nodes are masters without slots.
func assignShards(state *system.State, nodes []*clusterNode) []*shard {
	var shards []*shard
	byMaster := map[*clusterNode]*shard{}
	byGroup := map[string]*shard{}
	for _, spec := range state.Groups {
		slots := slices.DeleteFunc(slices.Clone(state.Slots), func(r system.Slots) bool {
			return r.Region != spec.Name
		})
		master, term := findMaster(&spec, nodes)
		if len(slots) == 0 || master == nil {
			continue
		}
		s := byMaster[master]
		if s == nil {
			s = &shard{nodes: []*clusterNode{master}}
			shards = append(shards, s)
			byMaster[master] = s
		}
		s.groups = append(s.groups, spec.Name)
		s.slots = append(s.slots, slots...)
		s.epoch = max(s.epoch, term)
		byGroup[spec.Name] = s
	}

	for _, n := range nodes {
		switch {
		case len(byMaster) == 0:
			shards = append(shards, &shard{nodes: []*clusterNode{n}})
		case byMaster[n] == nil:
			s := cmp.Or(byGroup[n.Region], shards[0])
			s.nodes = append(s.nodes, n)
		}
	}
	return shards
}

// findMaster returns the node that clients should use for a group's slots, and the group's term. The node is nil if
// the group has neither a leader nor a quorum.
//
// During an election, it is a voter that holds requests until there is a leader. Clients reload the slot map as soon as
// they lose the master, and a map with a gap would fail their commands.
func findMaster(spec *system.Group, nodes []*clusterNode) (master *clusterNode, term uint64) {
	online := map[string]*clusterNode{}
	var latest status.Status
	for _, n := range nodes {
		if !n.failed {
			online[n.ID] = n
		}
		s := n.status(spec.Name)
		if s.Leader != "" && s.Term > latest.Term {
			latest = s
		}
		term = max(term, s.Term)
	}

	if leader := online[latest.Leader]; leader != nil {
		return leader, term
	}
	up := slices.DeleteFunc(slices.Clone(spec.Voters), func(id string) bool { return online[id] == nil })
	if len(up) <= len(spec.Voters)/2 {
		return nil, term
	}
	if i := slices.IndexFunc(spec.Leaders, func(id string) bool { return online[id] != nil }); i >= 0 {
		return online[spec.Leaders[i]], term
	}
	return online[up[0]], term
}
