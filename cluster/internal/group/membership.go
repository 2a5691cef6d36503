package group

import (
	"context"
	"fmt"
	"slices"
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
func (g *Group) ChangeMembership(s placement.Step) error {
	return g.members.change(func() error { return g.members.take(s) })
}

// EndMembershipChanges records that the changes so far have committed, and that no other is about to begin. Until then a
// recovery must allow for the votes before and after them. The rules of [Group.ChangeMembership] apply.
func (g *Group) EndMembershipChanges() error {
	if len(raftshim.Changing(g.raft.Servers())) == 0 {
		return nil
	}
	return g.members.change(g.raft.ClearMarks)
}

func (m *membership) change(f func() error) error {
	select {
	case m.slot <- struct{}{}:
		defer func() { <-m.slot }()
	default:
		return ErrTransferring
	}

	m.changing.Store(true) // must precede raft's switch to the new configuration: see committed
	defer m.changing.Store(false)
	return f()
}

func (m *membership) take(s placement.Step) error {
	switch s.Action {
	case placement.Add:
		return m.raft.AddLearner(s.Name)
	case placement.Promote, placement.Demote:
		return m.raft.SetVote(s.Name, s.Action == placement.Promote, m.lease.Drop)
	case placement.Remove:
		if slices.Contains(m.raft.Voters(), s.Name) { // the announcement must outlast the change, so demote it first
			if err := m.raft.SetVote(s.Name, false, m.lease.Drop); err != nil {
				return err
			}
		}
		return m.raft.Remove(s.Name)
	}
	return fmt.Errorf("unknown membership change %q", s.Action)
}
