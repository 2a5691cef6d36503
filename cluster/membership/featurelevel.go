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
		m.Log.Warn("could not raise the feature level", "error", err)
	case s.Features >= level: // else an operator has just begun to hold the upgrade
		m.Log.Info("all nodes support a new feature level: older releases cannot be used any more", "level", level)
	}
}

// Supported returns the highest feature level that all nodes support. The node lost does not count; lost is ""
// if all nodes count.
func (m *Membership) Supported(lost string) int {
	return m.Levels(lost).Supported(m.State.Load(), lost)
}

// Levels asks the nodes for the feature levels that they support. The lost node is not asked.
func (m *Membership) Levels(lost string) metadata.FeatureLevels {
	return rpc.CallAll(m.Peers, func(ctx context.Context, node string) (int, error) {
		switch node {
		case lost:
			return 0, metadata.ErrNotUp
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
