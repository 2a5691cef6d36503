package membership

import (
	"fmt"
	"maps"
	"slices"

	"phonond/cluster/metadata"
	"phonond/fsm/system"
)

// rejoinWatcher tracks which nodes are up during a recovery.
type rejoinWatcher struct {
	up      []string // at the previous check
	planned []string // the nodes that were up when the recovered groups were last planned
}

// check replans the recovered groups when nodes have returned. A node must be up at two consecutive checks,
// because one that has just started may still exit.
func (b *rejoinWatcher) check(m *Membership) {
	s := m.State.Load()
	if !slices.ContainsFunc(s.Groups, func(g system.Group) bool { return g.RecoveredFrom != "" }) {
		*b = rejoinWatcher{}
		return
	}
	replies := m.Survey.Nodes()
	now := slices.Sorted(maps.Keys(replies))
	steady := slices.Equal(now, b.up)
	if b.up = now; !steady || !slices.ContainsFunc(now, func(node string) bool { return !slices.Contains(b.planned, node) }) {
		return
	}
	generations := map[string]uint64{} // of the groups that are serving again
	for _, r := range slices.Concat(slices.Collect(maps.Values(replies))...) {
		if spec := s.Group(r.Group); spec != nil && r.Serving {
			generations[r.Group] = spec.RecoveryGen
		}
	}
	if _, err := m.State.Change(m.Tasks.Ctx, func(s *system.State) error {
		for _, g := range s.Groups {
			if generation, leads := generations[g.Name]; g.RecoveredFrom != "" && (!leads || generation != g.RecoveryGen) {
				return fmt.Errorf("group %s is not serving yet", g.Name)
			}
		}
		return metadata.ReplanRecovered(s, now, m.Config.Mirror.Has)
	}); err != nil {
		m.Log.Warn("failed to assign replicas of the recovered groups to the nodes that are up", "error", err)
		return
	}
	b.planned = now
	m.Log.Info("assigned replicas of the recovered groups to the nodes that are up", "up", now)
}
