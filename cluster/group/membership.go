package group

import (
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/placement"
	"phonond/cluster/storage"
)

// changeTimeout is how long a change of the members may wait for an earlier change.
const changeTimeout = 10 * time.Second

// Configuration returns the members of the group as far as this replica knows them. It does not set
// their field Up.
func (g *Group) Configuration() []placement.Member {
	servers := g.Servers()
	members := make([]placement.Member, len(servers))
	for i, s := range servers {
		members[i] = placement.Member{Name: string(s.ID), Voter: s.Suffrage == raft.Voter}
	}
	return members
}

// ProbeMembers asks all members of the group whether they are up, and returns the members with the
// answers. It is meant for the leader. A member is up if it follows this leader, has applied the
// entry with the given index, and has room on its disk.
func (g *Group) ProbeMembers(index uint64) []placement.Member {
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
		g.cfg.Peers.Heartbeat(m.Name, false, func(p HeartbeatResponse, err error) {
			readOnly <- answer{i, err == nil && p.Term == term && p.Index >= index && p.Space.Level != storage.SpaceFull}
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

// membershipCommitted reports whether the members that the caller has just read are final. The parameter lead
// is the leadership that the caller read before it read the members. The members are final if this
// leadership still lasts, and no change of the members is in flight.
//
// During a change, raft uses the new members before a majority has stored them. If the leader fails
// then, the next leader may go on with the old members.
func (g *Group) membershipCommitted(lead *leadership) bool {
	return lead != nil && !g.changingMembers.Load() && g.lead.Load() == lead && g.raft.State() == raft.Leader && g.raft.CurrentTerm() == lead.term
}

// SetChangeBlocker sets what [Status.Changing] shows.
func (g *Group) SetChangeBlocker(waits string) { g.changeBlocker.Store(&waits) }

// ChangeMembership makes one change of the members, and returns when the group has committed it. Only one
// goroutine may call Change. The error is [ErrTransferring] while the leadership is being handed over.
func (g *Group) ChangeMembership(s placement.Step) error {
	select {
	case g.membershipLock <- struct{}{}:
		defer func() { <-g.membershipLock }()
	default:
		return ErrTransferring
	}
	g.changingMembers.Store(true) // set this before raft uses the new members: see settled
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
	return fmt.Errorf("unknown change of members %q", s.Action)
}
