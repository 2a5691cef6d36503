package membership

import (
	"context"
	"strconv"

	"phonond/cluster/metadata"
	"phonond/cluster/rpc"
	"phonond/fsm/system"
)

// RaiseLevel raises the feature level to the highest one that all nodes support.
func (m *Membership) RaiseLevel() {
	level := m.Supported("")
	if level < system.FeatureMembers || level <= m.State.Load().Features {
		return
	}
	s, err := m.State.Change(m.Tasks.Ctx, func(s *system.State) error { metadata.RaiseFeatureLevel(s, level); return nil })
	switch {
	case err != nil:
		m.Log.Warn("failed to raise the feature level", "error", err)
	case s.Features >= level: // otherwise an operator has just put the upgrade on hold
		m.Log.Info("raised the feature level; nodes can no longer roll back to older releases", "level", level)
	}
}

// Supported returns the highest feature level that all nodes support, ignoring the node named lost, if any.
func (m *Membership) Supported(lost string) int {
	return m.Levels(lost).Supported(m.State.Load(), lost)
}

// Levels queries the feature level that each node supports, skipping the node named lost.
func (m *Membership) Levels(lost string) metadata.FeatureLevels {
	return rpc.CallAll(m.Peers, func(ctx context.Context, node string) (int, error) {
		switch node {
		case lost:
			return 0, metadata.ErrStarting
		case m.Self().ID:
			return system.Features, nil
		}
		out, err := m.Peers.Call(ctx, node, "features", nil)
		if err != nil {
			return 0, err
		}
		return strconv.Atoi(string(out))
	})
}
