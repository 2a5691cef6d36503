package group

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/groupapi"
	"phonond/cluster/placement"
	"phonond/cluster/status"
)

// changeTimeout is how long a membership change may wait for the previous one.
const changeTimeout = 10 * time.Second

// Configuration returns the group's members as known to this replica. It leaves Up unset.
func (g *Group) Configuration() []status.Member {
	servers := g.Servers()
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
	type answer struct {
		of int
		up bool
	}
	readOnly := make(chan answer, len(members))
	for i, m := range members {
		if m.Name == g.cfg.Replica || g.cfg.Peers == nil {
			readOnly <- answer{i, m.Name == g.cfg.Replica}
			continue
		}
		g.cfg.Peers.Heartbeat(m.Name, false, func(p groupapi.HeartbeatResponse, err error) {
			readOnly <- answer{i, err == nil && p.Term == term && p.Index >= index && p.Space.Level != status.SpaceFull}
		})
	}
	timeout := time.NewTimer(g.cfg.Timing.Election)
	defer timeout.Stop()
	for range members {
		select {
		case a := <-readOnly:
			members[a.of].Up = a.up
		case <-timeout.C:
			return members
		}
	}
	return members
}

// membershipCommitted reports whether the Raft configuration that the caller just read is committed. It is if
// the leadership lead, loaded before that read, is still current and no membership change is in flight.
//
// Raft adopts a new configuration before a quorum has stored it. If the leader fails then, its successor may
// continue with the old one.
func (g *Group) membershipCommitted(lead *leadership) bool {
	return lead != nil && !g.changingMembers.Load() && g.lead.Load() == lead && g.raft.State() == raft.Leader && g.raft.CurrentTerm() == lead.term
}

// SetChangeBlocker sets [status.Status.Changing], the reason why the next membership change has to wait.
func (g *Group) SetChangeBlocker(waits string) { g.changeBlocker.Store(&waits) }

// ChangeMembership performs one membership change and waits for it to commit. It must not be called
// concurrently. It returns [ErrTransferring] during a leadership transfer.
func (g *Group) ChangeMembership(s placement.Step) error {
	select {
	case g.membershipLock <- struct{}{}:
		defer func() { <-g.membershipLock }()
	default:
		return ErrTransferring
	}
	g.changingMembers.Store(true) // must precede raft's switch to the new configuration: see membershipCommitted
	defer g.changingMembers.Store(false)
	g.dropLease()
	id, addr := raft.ServerID(s.Name), raft.ServerAddress(s.Name)
	switch s.Action {
	case placement.Add:
		return g.raft.AddNonvoter(id, addr, 0, changeTimeout).Error()
	case placement.Promote:
		return g.raft.AddVoter(id, addr, 0, changeTimeout).Error()
	case placement.Demote:
		return g.raft.DemoteVoter(id, 0, changeTimeout).Error()
	case placement.Remove:
		return g.raft.RemoveServer(id, 0, changeTimeout).Error()
	}
	return fmt.Errorf("unknown membership change %q", s.Action)
}
