package membership

import (
	"errors"
	"fmt"
	"slices"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// errRejected is returned if another node replies that this node cannot be a member.
var errRejected = errors.New("the cluster rejects this node")

// ErrReplaced is returned to a node that was removed, or whose id now belongs to another data directory.
var ErrReplaced = fmt.Errorf("%w", errRejected)

// ErrLeft is the fatal error of a running node that has been removed.
var ErrLeft = errors.New("this node has left the cluster, or was removed: it can be switched off, and its data directory deleted")

// IdentityRevoked reports whether a node's member identity has been revoked.
func IdentityRevoked(s *system.State, node system.Node) bool {
	return slices.Contains(s.Revoked, system.Identity{Node: node.ID, DirID: node.Identity})
}

// replicasMoved reports whether a leaving node has no replica of a data group left, and no vote in the system
// group.
func (m *Membership) replicasMoved(id string) bool {
	for _, g := range m.Survey.Groups() {
		if g.Leader == "" {
			return false
		}
		for _, r := range g.Replicas {
			if r.Node != g.Leader {
				continue
			}
			holdsData := g.Name != placement.System && slices.Contains(r.Learners, id)
			if !r.Settled || slices.Contains(r.Voters, id) || holdsData {
				return false
			}
		}
	}
	return true
}

func (m *Membership) finishLeave(id string) {
	_, err := m.State.Change(m.Tasks.Ctx, func(s *system.State) error {
		if node := s.Node(id); node == nil || !node.Leaving {
			return nil
		}
		return metadata.RemoveNode(s, id, m.Config.Mirror.Has)
	})
	if err != nil {
		m.Log.Warn("failed to remove a leaving node", "other", id, "error", err)
		return
	}
	m.Log.Info("a node has left the cluster, and can be switched off", "other", id)
}

// removed reports whether this node was removed from the cluster while running. Such a node does not exit
// immediately: it stops with ErrLeft when it applies the metadata, after replying to its clients.
func (m *Membership) removed(s *system.State) bool {
	return m.Groups.Running() && IdentityRevoked(s, m.Self()) && s.Node(m.Self().ID) == nil
}
