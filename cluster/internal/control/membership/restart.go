package membership

import (
	"slices"
	"time"

	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// This file keeps a region from serving after all its nodes have restarted, until it knows that the cluster was not
// recovered without it meanwhile. It may still hold a quorum of the old generation, and would acknowledge writes that
// are discarded once its link is back.

// AwaitsRegion reports whether this node must stay out of elections. That is the case from its start until it meets a
// node of another region or one that does not wait, or until [Membership.Proceed].
func (m *Membership) AwaitsRegion() bool {
	if m.proceeds.Load() {
		return false
	}
	s := m.State.Load()
	if s == nil {
		return true
	}
	// Every recovery needs a replica of the system group. Only this region has one if it is the only region, or if it has
	// itself recovered that group.
	replicas := s.Group(placement.System).Replicas()
	elsewhere := func(n system.Node) bool { return n.Region != m.Self().Region && slices.Contains(replicas, n.ID) }
	if slices.ContainsFunc(s.Nodes, elsewhere) {
		return true
	}
	m.proceeds.Store(true)
	return false
}

// Proceed ends the wait of [Membership.AwaitsRegion], and so that of the nodes that this one reaches.
func (m *Membership) Proceed() { m.proceeds.Store(true) }

// meet ends the wait if this node now has all that the sender of h knows, and that is enough.
func (m *Membership) meet(h hello) {
	s := m.State.Load()
	informed := s != nil && h.Cluster == s.ID && h.Epoch > 0 && isMember(s, h.Node) && !h.Version.After(s.Version())
	if informed && (h.Node.Region != m.Self().Region || !h.Waiting) {
		m.Proceed()
	}
}

// SeekRegion greets the other nodes for as long as this one waits for them.
func (m *Membership) SeekRegion() {
	var logged time.Time
	for m.Tasks.Pause(joinRetryInterval, false) && m.AwaitsRegion() {
		m.greetPeers(m.State.Load())
		if m.AwaitsRegion() && time.Since(logged) > joinLogInterval {
			logged = time.Now()
			m.Log.Warn("staying out of elections until a node of another region answers, because the cluster may have been " +
				"recovered there; see phononctl status")
		}
	}
}
