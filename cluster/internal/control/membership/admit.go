package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// This file admits nodes that arrive with an empty data directory: new nodes, and nodes that have lost their
// disk.

// aliveTimeout is how long to wait for an older process with the joining node's id to respond. admitTimeout
// bounds all of admit's requests to groups, and must be shorter than helloTimeout.
const (
	aliveTimeout = time.Second
	admitTimeout = 2500 * time.Millisecond
)

// admit handles the handshake of a node with an empty data directory, and fills in the reply a. It rejects the node if
// another process with its id is running, because the two would keep revoking each other's identity.
func (m *Membership) admit(a *hello, node system.Node) {
	if !m.Groups.Running() {
		a.Wait = metadata.ErrStarting.Error()
		return
	}
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, admitTimeout)
	defer cancel()
	state, err := m.State.Latest(ctx)
	if err != nil {
		a.Wait = err.Error()
		return
	}
	lost, free := m.replaceable(ctx, a, state, node)
	if !free {
		return
	}

	state, err = m.State.Change(ctx, func(s *system.State) error {
		switch old := s.Node(node.ID); {
		case old == nil:
			return metadata.AddNode(s, node, m.Config.Mirror.Has)
		case old.Identity == node.Identity:
			return nil
		case old.Identity != lost:
			return errTaken
		}
		return metadata.ReplaceNode(s, node)
	})
	switch {
	case errors.Is(err, metadata.ErrRejected):
		a.Rejected = fmt.Sprintf("node %s cannot join: %s", node.ID, metadata.Reason(err))
	case err != nil:
		a.Wait = err.Error()
	default:
		m.Log.Info("admitted a node with an empty data directory", "other", node.ID)
		a.Genesis = m.Genesis.Load().forNode(state, node.ID)
	}
}

// replaceable returns the identity of a joining node's previous data directory, or "" for a new node. If that
// directory is still in use, or a group may need it, it explains that in the reply and returns false.
func (m *Membership) replaceable(
	ctx context.Context, a *hello, state *system.State, node system.Node,
) (identity string, free bool) {
	old := state.Node(node.ID)
	if old == nil || old.Identity == node.Identity {
		return "", true
	}
	m.Learn(*old) // the old process may have joined too recently to be in the address book
	if addr, up := m.upWith(node.ID, old.Identity); up {
		a.Rejected = fmt.Sprintf("node %s is up at %s with its data directory: give the new node another id",
			node.ID, addr)
		return "", false
	}
	if group := m.LeaderlessGroup(ctx, state, old); group != "" {
		a.Wait = fmt.Sprintf("group %s has no leader, and may need the previous data directory of node %s to elect one: start the node with that directory, or first start another node of the group",
			group, node.ID)
		return "", false
	}
	return old.Identity, true
}

// LeaderlessGroup returns a group without a leader in which node may be a voter, or "". Without that node's
// data directory, the group might never elect a leader again.
func (m *Membership) LeaderlessGroup(ctx context.Context, s *system.State, node *system.Node) string {
	for _, g := range s.Groups {
		demoted := node.Dead && slices.Contains(g.Learners, node.ID)
		mayVote := g.Home == node.Region || slices.Contains(g.Voters, node.ID) || demoted
		if g.Name == placement.System || !mayVote {
			continue
		}
		if err := m.State.Ping(ctx, g.Name); err != nil {
			return g.Name
		}
	}
	return ""
}

// errTaken is returned if another process, which may be running, was admitted under the same node id meanwhile.
var errTaken = errors.New("another process with the same node id was just admitted")

// newerState returns the latest metadata, if the system group's leader responds within admitTimeout.
func (m *Membership) newerState() (*system.State, error) {
	if !m.Groups.Running() {
		return nil, metadata.ErrStarting
	}
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, admitTimeout)
	defer cancel()
	return m.State.Latest(ctx)
}

// upWith reports whether node id is running with the data directory identified by mark.
func (m *Membership) upWith(id, mark string) (addr string, up bool) {
	if id == m.Self().ID {
		return m.Self().ClusterAddr, m.Self().Identity == mark
	}
	addr, ok := m.Book.Addr(id)
	if !ok {
		return "", false
	}
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, aliveTimeout)
	defer cancel()
	h, err := m.Greet(ctx, addr)
	return addr, err == nil && h.Node.ID == id && h.Node.Identity == mark
}
