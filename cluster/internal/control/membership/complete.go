package membership

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// completeInterval is how often the system group's leader checks for changes to complete.
const completeInterval = 2 * time.Second

// CompleteChanges runs until the node stops, and acts only while it leads the system group. It raises the
// feature level once all nodes support a higher one and the upgrade is not held, removes leaving nodes once
// their replicas have moved, and replans recovered groups as nodes return.
func (m *Membership) CompleteChanges() {
	var back rejoinWatcher
	for m.Tasks.Pause(completeInterval, false) {
		if g := m.Groups.All()[placement.System]; g == nil || !g.IsLeader() {
			continue
		}
		if s := m.State.Load(); s.Features < feature.Highest && !metadata.UpgradeHeld(s) {
			m.RaiseLevel()
		}
		for _, node := range m.State.Load().Nodes {
			if node.Leaving && m.replicasMoved(node.ID) {
				m.finishLeave(node.ID)
			}
		}
		back.check(m)
	}
}

// RaiseLevel raises the feature level to the highest one that all nodes support.
func (m *Membership) RaiseLevel() {
	level := m.Levels().Supported(m.State.Load())
	if level <= m.State.Load().Features {
		return
	}
	s, err := m.State.Change(m.Tasks.Ctx, func(s *system.State) error {
		metadata.RaiseFeatureLevel(s, level)
		return nil
	})
	switch {
	case err != nil:
		m.Log.Warn("failed to raise the feature level", "error", err)
	case s.Features >= level: // the level stays lower if an operator has just put the upgrade on hold
		m.Log.Info("raised the feature level; nodes can no longer roll back to older releases", "level", level)
	}
}

// Levels queries the feature level that each node supports, skipping the lost ones.
func (m *Membership) Levels(lost ...string) metadata.FeatureLevels {
	return rpc.CallAll(m.Peers, func(ctx context.Context, node string) (int, error) {
		switch {
		case slices.Contains(lost, node):
			return 0, metadata.ErrStarting
		case node == m.Self().ID:
			return feature.Highest, nil
		}
		return rpc.CallJSON[int](ctx, m.Peers, node, "features", nil)
	})
}

// rejoinWatcher tracks which nodes are up during a recovery.
type rejoinWatcher struct {
	up      []string // the nodes that were up at the previous check
	planned []string // the nodes that were up when the recovered groups were last planned
}

// check replans the recovered groups when nodes have returned or been removed. A node must be up at two
// consecutive checks, because one that has just started may still exit.
func (b *rejoinWatcher) check(m *Membership) {
	s := m.State.Load()
	if !slices.ContainsFunc(s.Groups, func(g system.Group) bool { return g.RecoveredFrom != "" }) {
		*b = rejoinWatcher{}
		return
	}

	replies := m.Survey.Nodes()
	now := slices.Sorted(maps.Keys(replies))
	steady := slices.Equal(now, b.up)
	returned := slices.ContainsFunc(now, func(node string) bool { return !slices.Contains(b.planned, node) })
	b.up = now
	due := returned || metadata.RecoveryComplete(s, now)
	if !steady || !due {
		return
	}

	generations := map[string]uint64{} // the recovered groups that are serving again, each with its recovery generation
	for _, r := range slices.Concat(slices.Collect(maps.Values(replies))...) {
		if spec := s.Group(r.Group); spec != nil && r.Serving {
			generations[r.Group] = spec.RecoveryGen
		}
	}
	_, err := m.State.Change(m.Tasks.Ctx, func(s *system.State) error {
		for _, g := range s.Groups {
			generation, leads := generations[g.Name]
			serving := leads && generation == g.RecoveryGen
			if g.RecoveredFrom != "" && !serving {
				return fmt.Errorf("group %s is not serving yet", g.Name)
			}
		}
		return metadata.ReplanRecovered(s, now, m.Config.Mirror.Has)
	})
	if err != nil {
		m.Log.Warn("failed to assign replicas of the recovered groups to the nodes that are up", "error", err)
		return
	}
	b.planned = now
	m.Log.Info("assigned replicas of the recovered groups to the nodes that are up", "up", now)
}
