package membership

import (
	"fmt"
	"maps"
	"slices"

	"phonond/cluster/metadata"
	"phonond/fsm/system"
)

// returning notes which nodes are up while groups are recovered.
type returning struct {
	up      []string // at the last look
	planned []string // when the recovered groups were planned last
}

// look plans recovered groups again when nodes have come back. They have to be up at two looks, because a node that has
// just started may end itself.
func (b *returning) look(m *Membership) {
	s := m.State.Load()
	if !slices.ContainsFunc(s.Groups, func(g system.Group) bool { return g.RecoveredFrom != "" }) {
		*b = returning{}
		return
	}
	answers := m.Survey.Nodes()
	now := slices.Sorted(maps.Keys(answers))
	steady := slices.Equal(now, b.up)
	if b.up = now; !steady || !slices.ContainsFunc(now, func(node string) bool { return !slices.Contains(b.planned, node) }) {
		return
	}
	lives := map[string]uint64{} // of the groups that have gone on
	for _, r := range slices.Concat(slices.Collect(maps.Values(answers))...) {
		if spec := s.Group(r.Group); spec != nil && r.Serving {
			lives[r.Group] = spec.RecoveryGen
		}
	}
	if _, err := m.State.Change(m.Tasks.Ctx, func(s *system.State) error {
		for _, g := range s.Groups {
			if born, leads := lives[g.Name]; g.RecoveredFrom != "" && (!leads || born != g.RecoveryGen) {
				return fmt.Errorf("group %s has not gone on yet", g.Name)
			}
		}
		return metadata.Return(s, now, m.Config.Mirror.Has)
	}); err != nil {
		m.Log.Warn("could not give replicas of the recovered groups to the nodes that are up", "error", err)
		return
	}
	b.planned = now
	m.Log.Info("the recovered groups get replicas on the nodes that are up", "up", now)
}
