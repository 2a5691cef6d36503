package group

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/leadership"
	"phonond/cluster/internal/group/proposer"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/group/reads"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
)

// changeTimeout is how long a membership change may wait for the previous one.
const changeTimeout = 10 * time.Second

// membership changes a group's members and its leader, one operation at a time.
type membership struct {
	cfg     *Config
	raft    *raftshim.Raft
	lead    *leadership.Tracker
	lease   *reads.Lease
	queue   *proposer.Queue
	stopped context.Context

	slot         chan struct{} // a lock that is held during a membership change or a leadership transfer
	changing     atomic.Bool   // a membership change is in flight
	transferring atomic.Bool
	blocker      atomic.Pointer[string] // see [Group.SetChangeBlocker]
}

// Configuration returns the group's members as known to this replica. It leaves Up unset.
func (g *Group) Configuration() []status.Member {
	servers := g.raft.Servers()
	members := make([]status.Member, len(servers))
	for i, s := range servers {
		members[i] = status.Member{Name: string(s.ID), Voter: s.Suffrage == raft.Voter}
	}
	return members
}

// ProbeMembers sends a heartbeat to every member and returns the members with Up set. It is meant for the
// leader. A member is up if it is in the leader's term, has applied index, and its disk is not full.
func (g *Group) ProbeMembers(index uint64) []status.Member {
	term := g.raft.CurrentTerm()
	members := g.Configuration()

	type probe struct {
		of int
		up bool
	}
	probes := make(chan probe, len(members))
	for i, m := range members {
		if m.Name == g.cfg.Replica || g.cfg.Peers == nil {
			probes <- probe{of: i, up: m.Name == g.cfg.Replica}
			continue
		}
		g.cfg.Peers.Heartbeat(m.Name, false, func(p groupapi.HeartbeatResponse, err error) {
			current := err == nil && p.Term == term && p.Index >= index
			probes <- probe{of: i, up: current && p.Space.Level != status.SpaceFull}
		})
	}

	timeout := time.NewTimer(g.cfg.Timing.Election)
	defer timeout.Stop()
	for range members {
		select {
		case a := <-probes:
			members[a.of].Up = a.up
		case <-timeout.C:
			return members
		}
	}
	return members
}

// committed reports whether the Raft configuration that the caller just read is committed. It is if
// the leadership lead, loaded before that read, is still current and no membership change is in flight.
//
// Raft adopts a new configuration before a quorum has stored it. If the leader fails then, its successor may
// continue with the old one.
func (m *membership) committed(lead *leadership.Period) bool {
	if lead == nil || m.changing.Load() || m.lead.Current() != lead {
		return false
	}
	return m.raft.State() == raft.Leader && m.raft.CurrentTerm() == lead.Term
}

// SetChangeBlocker sets [status.Status.Changing], the reason why the next membership change has to wait.
func (g *Group) SetChangeBlocker(waits string) { g.members.blocker.Store(&waits) }

// ChangeMembership performs one membership change and waits for it to commit. It must not be called
// concurrently. It returns [ErrTransferring] during a leadership transfer.
func (g *Group) ChangeMembership(s placement.Step) error { return g.members.change(s) }

func (m *membership) change(s placement.Step) error {
	select {
	case m.slot <- struct{}{}:
		defer func() { <-m.slot }()
	default:
		return ErrTransferring
	}

	m.changing.Store(true) // must precede raft's switch to the new configuration: see committed
	defer m.changing.Store(false)
	m.lease.Drop()

	id := raft.ServerID(s.Name)
	addr := raft.ServerAddress(s.Name)
	switch s.Action {
	case placement.Add:
		return m.raft.AddNonvoter(id, addr, 0, changeTimeout).Error()
	case placement.Promote:
		return m.raft.AddVoter(id, addr, 0, changeTimeout).Error()
	case placement.Demote:
		return m.raft.DemoteVoter(id, 0, changeTimeout).Error()
	case placement.Remove:
		return m.raft.RemoveServer(id, 0, changeTimeout).Error()
	}
	return fmt.Errorf("unknown membership change %q", s.Action)
}
