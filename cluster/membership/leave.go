package membership

import (
	"errors"
	"fmt"
	"slices"

	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/fsm/system"
)

// errRefused is returned if another node replies that this one does not belong to the cluster.
var errRefused = errors.New("the cluster refuses this node")

// ErrReplaced is the errRefused of a node that was removed, or whose place another data directory has taken.
var ErrReplaced = fmt.Errorf("%w", errRefused)

// ErrLeft ends a node that was removed.
var ErrLeft = errors.New("this node has left the cluster, or was removed: it can be switched off, and its data directory deleted")

// Gone reports whether a seat was taken from its node.
func Gone(s *system.State, node system.Node) bool {
	return slices.Contains(s.Revoked, system.Identity{Node: node.ID, DirID: node.Identity})
}

// moved reports whether a node that leaves has no replica of a region's group any more, and no vote in
// the system group.
func (m *Membership) moved(id string) bool {
	for _, g := range m.Survey.Groups() {
		if g.Leader == "" {
			return false
		}
		for _, r := range g.Replicas {
			if r.Node == g.Leader && (!r.Settled || slices.Contains(r.Voters, id) || g.Name != placement.System && slices.Contains(r.Learners, id)) {
				return false
			}
		}
	}
	return true
}

func (m *Membership) letGo(id string) {
	_, err := m.State.Change(m.Tasks.Ctx, func(s *system.State) error {
		if node := s.Node(id); node == nil || !node.Leaving {
			return nil
		}
		return metadata.Remove(s, id, m.Config.Mirror.Has)
	})
	if err != nil {
		m.Log.Warn("could not remove a node that leaves", "other", id, "error", err)
		return
	}
	m.Log.Info("a node has left the cluster, and can be switched off", "other", id)
}

// removed reports whether this node was removed from the cluster while it was running. Its data directory is
// not an old copy then: follow ends the node with ErrLeft, which lets it answer its clients first.
func (m *Membership) removed(s *system.State) bool {
	return m.Running() && Gone(s, m.Self()) && s.Node(m.Self().ID) == nil
}
