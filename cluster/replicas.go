package cluster

import (
	"fmt"
	"slices"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/membership"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/cluster/storage"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// keepEvery is how often a node compares its replicas with those that it should have.
const keepEvery = time.Second

// keepReplicas opens the replicas that the state of the system group places on this node, and deletes
// those that their groups have removed.
func (n *Node) keepReplicas() {
	removed := map[string]time.Time{} // since when, by the names of the groups
	for n.tasks.Pause(keepEvery, false) {
		n.retire(n.state.Load())
		r := n.running.Load()
		if r.settled(n.state.Load()) {
			clear(removed)
			r.sweep()
			continue
		}
		// The state here may be old, as after a start. Then it may want a replica that this node has deleted
		// since, or not want one that it has got.
		s, err := r.state.Latest(n.ctx)
		if err != nil {
			continue
		}
		n.follow(resp.Str(s.Encode())) // before this node leads a group that its own state does not have
		for _, spec := range s.Groups {
			n.keepReplica(s, spec, removed)
		}
	}
}

func (n *Node) keepReplica(s *system.State, spec system.Group, removed map[string]time.Time) {
	n.renewing.Begin()
	defer n.renewing.End()
	r := n.running.Load()
	wanted := slices.Contains(spec.Replicas(), n.self.ID)
	name := placement.ReplicaName(n.self.ID, spec.Numbers[n.self.ID])
	old := r.former[spec.Name]
	switch here := r.groups[spec.Name]; {
	case old != nil && !metadata.Outdated(s, spec.Name, old.Replica()): // the state is from before the recovery: the next look has a later one
	case old != nil && wanted && old.Replica() == spec.From:
		r.renew(old, func(*fsm.Machine) (*system.Group, []command.Call, error) { return &spec, nil, nil })
	case old != nil:
		r.leaveLife(old)
	case here == nil && wanted && slices.Contains(n.identity.Dropped, placement.ReplicaDir(spec.Name, name)):
		// The node was to stay when it had just deleted the replica. An empty one must not vote in its place.
		if _, err := r.state.Change(n.ctx, func(s *system.State) error { return metadata.Renumber(s, spec.Name, name) }); err != nil {
			n.log.Error("could not get a new replica", "group", spec.Name, "error", err)
		}
	case here == nil && wanted:
		if err := r.openReplica(spec); err != nil {
			n.log.Error("could not open a replica", "group", spec.Name, "replica", name, "error", err)
		}
	case here == nil || wanted && here.Replica() == name || !r.removedFrom(here):
		delete(removed, spec.Name)
	case removed[spec.Name].IsZero():
		removed[spec.Name] = time.Now()
	case time.Since(removed[spec.Name]) > n.closeAfter():
		delete(removed, spec.Name)
		r.deleteReplica(here)
	}
}

// settled reports whether this node has the replicas that a state places on it.
func (n *running) settled(s *system.State) bool {
	if s.Features < system.FeatureMembers {
		return true
	}
	if len(n.former) > 0 {
		return false
	}
	for _, spec := range s.Groups {
		want := ""
		if slices.Contains(spec.Replicas(), n.self.ID) {
			want = placement.ReplicaName(n.self.ID, spec.Numbers[n.self.ID])
		}
		have := ""
		if g := n.groups[spec.Name]; g != nil {
			have = g.Replica()
		}
		if have != want {
			return false
		}
	}
	return true
}

// openReplica opens a new replica of a group that is running elsewhere.
func (n *running) openReplica(spec system.Group) error {
	next := *n
	next.groups = map[string]*group.Group{}
	if err := next.openGroup(n.membership.Genesis.Load(), spec, spec.Numbers[n.self.ID]); err != nil {
		return err
	}
	n.regroup(func(r *running) { r.groups[spec.Name] = next.groups[spec.Name] })
	n.log.Info("opened a replica", "group", spec.Name)
	return nil
}

// openGroups opens the replicas that this node has: those with which it came to the cluster, and those
// that it got later.
func (n *running) openGroups(g *membership.Genesis) error {
	dirs := slices.Clone(n.identity.Groups)
	for _, spec := range g.State.Groups {
		dir := placement.ReplicaDir(spec.Name, placement.ReplicaName(n.self.ID, g.Numbers[spec.Name]))
		if slices.Contains(spec.Replicas(), n.self.ID) && !slices.Contains(dirs, dir) && !slices.Contains(n.identity.Dropped, dir) {
			dirs = append(dirs, dir)
		}
	}
	for _, dir := range dirs {
		name, number, err := placement.ParseReplicaDir(dir)
		state := n.state.Load()
		now, first := state.Group(name), g.State.Group(name)
		switch replica := placement.ReplicaName(n.self.ID, number); {
		case err != nil || first == nil && number == 0:
			return fmt.Errorf("%s lists group %q, which the cluster does not have: %s", membership.IdentityFile, dir, storage.Advice)
		case now == nil:
			continue // keepReplicas opens it when this node knows the group
		case metadata.Outdated(state, name, replica) && now.From != replica:
			n.identity.Drop(dir) // the group was recovered while this node was off
			continue
		}
		spec := *now
		if number == 0 {
			spec.Voters, spec.Learners = first.Voters, first.Learners // with which the group began
		}
		if err := n.openGroup(g, spec, number); err != nil {
			return err
		}
	}
	return nil
}

// complete returns an error while this node has not got all replicas that it was to have after the cluster
// was made, or a group was recovered. A node that was ready earlier would let an operator restart the next one too early.
func (n *running) complete() error {
	s := n.state.Load()
	if node := s.Node(n.self.ID); node == nil || node.Leaving {
		return nil
	}
	for i := range s.Groups {
		spec := &s.Groups[i]
		number := spec.Numbers[n.self.ID]
		if number == 0 {
			continue
		}
		want := placement.Member{Name: placement.ReplicaName(n.self.ID, number), Voter: slices.Contains(spec.Voters, n.self.ID)}
		if g := n.groups[spec.Name]; g == nil || g.Replica() != want.Name || !slices.Contains(g.Configured(), want) {
			if s.Settings[metadata.MembersPaused] != "" {
				return fmt.Errorf("the replica of group %s is not copied while changes of members are paused: phononctl node resume", spec.Name)
			}
			return fmt.Errorf("the replica of group %s is being copied", spec.Name)
		}
	}
	if name := metadata.Awaits(s, n.self.ID, n.mirrors); name != "" {
		return fmt.Errorf("group %s was recovered without this node, which gets a new replica of it in a moment", name)
	}
	return nil
}
