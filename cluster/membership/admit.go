package membership

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/fsm/system"
)

// This file gives seats to nodes that come with an empty data directory: new nodes, and nodes that have
// lost theirs.

// aliveTimeout is how long a node may take to prove that it still has its seat. seatTimeout is how long
// all requests of giveSeat to the groups may take together. It has to be shorter than helloTimeout.
const (
	aliveTimeout = time.Second
	seatTimeout  = 2500 * time.Millisecond
)

// giveSeat completes the answer to the hello of a node with an empty data directory. The node is refused
// if another process with its id is up: otherwise the two would take the seat from each other for ever.
// giveSeat returns false if the cluster works at a feature level at which its members cannot change.
//
// If that level is too low, but all nodes support one that is high enough, giveSeat raises it. The node with
// the empty data directory is not asked, because it cannot answer yet: its hello says what it supports. So
// a cluster that lost a disk before it was upgraded can still replace the node.
func (m *Membership) giveSeat(a *hello, h hello) bool {
	node := h.Node
	if !m.Running() {
		a.Wait = metadata.ErrNotUp.Error()
		return true
	}
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, seatTimeout)
	defer cancel()
	state, err := m.State.Latest(ctx)
	if err != nil {
		a.Wait = err.Error()
		return true
	}
	lost, free := m.lostSeat(ctx, a, state, node)
	if !free {
		return true
	}
	level := state.Features
	if level < system.FeatureMembers {
		if level = min(h.Features, m.Supported(node.ID)); level < system.FeatureMembers {
			return false
		}
		if metadata.UpgradeHeld(state) {
			a.Wait = metadata.ErrUpgradeHeld.Error()
			return true
		}
	}
	state, err = m.State.Change(ctx, func(s *system.State) error {
		metadata.RaiseFeatureLevel(s, level)
		switch old := s.Node(node.ID); {
		case old == nil:
			return metadata.Join(s, node, m.Config.Mirror.Has)
		case old.Identity == node.Identity:
			return nil
		case old.Identity != lost:
			return errTaken
		}
		return metadata.Replace(s, node)
	})
	switch {
	case errors.Is(err, metadata.ErrRefused):
		a.Refused = fmt.Sprintf("node %s cannot join: %s", node.ID, metadata.Reason(err))
	case err != nil:
		a.Wait = err.Error()
	default:
		m.Log.Info("a node with an empty data directory gets its replicas", "other", node.ID)
		a.Genesis = m.Genesis.Load().forNode(state, node.ID)
	}
	return true
}

// lostSeat returns the seat that a node had with another data directory, "" if it had none. If a process with it is up, or a group
// may need it, lostSeat completes the answer and returns false.
func (m *Membership) lostSeat(ctx context.Context, a *hello, state *system.State, node system.Node) (seat string, free bool) {
	old := state.Node(node.ID)
	if old == nil || old.Identity == node.Identity {
		return "", true
	}
	m.Learn(*old) // it may have joined a moment ago
	if addr, up := m.upWith(node.ID, old.Identity); up {
		a.Refused = fmt.Sprintf("node %s is up at %s with its data directory: give the new node another id", node.ID, addr)
		return "", false
	}
	if group := m.Needing(ctx, state, old); group != "" {
		a.Wait = fmt.Sprintf("group %s has no leader, and may need the data directory that node %s had to get one: start the node with that directory, or first another node of the group", group, node.ID)
		return "", false
	}
	return old.Identity, true
}

// Needing returns the name of a group that has no leader and in which a node may have a vote, "" if there
// is none. Without the data directory of that node, the group may never get a leader again.
func (m *Membership) Needing(ctx context.Context, s *system.State, node *system.Node) string {
	for _, g := range s.Groups {
		if g.Name == placement.System || g.Home != node.Region && !slices.Contains(g.Voters, node.ID) {
			continue
		}
		if err := m.State.Ping(ctx, g.Name); err != nil {
			return g.Name
		}
	}
	return ""
}

// errTaken is returned if another process has got the seat of a node meanwhile. It may be up.
var errTaken = errors.New("another process with the same id has just got the seat")

// newerState returns the latest state of the system group if its leader answers in time.
func (m *Membership) newerState() (*system.State, error) {
	if !m.Running() {
		return nil, metadata.ErrNotUp
	}
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, seatTimeout)
	defer cancel()
	return m.State.Latest(ctx)
}

// upWith reports whether a node answers that has the data directory with this mark.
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
