package sentinel

import (
	"net"
	"slices"
	"time"
)

// view is everything that the Sentinel port reports. It is immutable.
type view struct {
	masters   []master   // all names
	sentinels []instance // the other nodes' Sentinel ports
	replicas  []instance // the replica ports of all nodes, the masters' included
	// cutOff is set if the port must not answer: no group has a reachable leader, or the node has just started and has
	// yet to hear from some.
	cutOff bool
	// divert is set if Sentinel clients may be connected to this node for a master that is down. The node then closes a
	// connection after a CLUSTERDOWN reply, so that its client asks a sentinel again. disconnect is also set if that is
	// the primary group's master, or all masters are down. The node then closes its client connections at once.
	divert, disconnect bool
}

// instance is a port of a node.
type instance struct {
	node, addr string
	heard      time.Time // when it was last known to work
	down       bool
	downSince  time.Time
}

// newInstance returns an instance that is down if it has not been heard from within the timeout.
func newInstance(node, addr string, heard time.Time, timeout time.Duration, now time.Time) instance {
	deadline := heard.Add(timeout)
	return instance{node: node, addr: addr, heard: heard, down: !now.Before(deadline), downSince: deadline}
}

// hostPort returns the address as events show it.
func (i instance) hostPort() string {
	host, port, _ := net.SplitHostPort(i.addr)
	return host + " " + port
}

// master is the node that a name stands for: the last known leader of its group, or that leader's substitute. Until a
// leader is known it is the node that should lead, and is down.
type master struct {
	instance
	name, group, region string
	leader              string // "" if none is known
	term                uint64
	voters, quorum      int
	usable              int // how many voters respond
	downVotes           int // how many sentinels report it as down, if this one does
}

// known reports whether the master is more than a guess.
func (m master) known() bool { return m.leader != "" }

// objectivelyDown reports whether a quorum of sentinels agrees that the master is down.
func (m master) objectivelyDown() bool { return m.downVotes >= m.quorum }

func (v *view) master(name string) *master {
	if i := slices.IndexFunc(v.masters, func(m master) bool { return m.name == name }); i >= 0 {
		return &v.masters[i]
	}
	return nil
}

// allDown reports whether no name has a reachable master.
func (v *view) allDown() bool {
	return !slices.ContainsFunc(v.masters, func(m master) bool { return !m.down })
}

// allKnown reports whether no master is a guess.
func (v *view) allKnown() bool {
	return !slices.ContainsFunc(v.masters, func(m master) bool { return !m.known() })
}

// replicasOf returns the replica ports of all nodes but the master.
func (v *view) replicasOf(m *master) []instance {
	return slices.DeleteFunc(slices.Clone(v.replicas), func(r instance) bool { return r.node == m.node })
}

// downGroups returns the groups whose known leader is down.
func (v *view) downGroups() (groups []string) {
	for _, m := range v.masters {
		if m.down && m.known() && m.name == m.group {
			groups = append(groups, m.group)
		}
	}
	return groups
}

// dependsOn reports whether a node is a master, or the leader for which a master substitutes.
func (v *view) dependsOn(node string) bool {
	return slices.ContainsFunc(v.masters, func(m master) bool { return m.node == node || m.leader == node })
}
