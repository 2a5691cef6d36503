package membership

import (
	"time"

	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/fsm/system"
)

// lookEvery is how often the leader of the system group looks for changes that it has to complete.
const lookEvery = 2 * time.Second

// CompleteChanges runs on all nodes, and does something only where the system group is led. It raises the feature level when all
// nodes support a higher one and no operator holds the upgrade open. It removes nodes that leave when their replicas have moved.
// And it gives recovered groups back to their regions.
func (m *Membership) CompleteChanges() {
	var back returning
	for m.Tasks.Pause(lookEvery, false) {
		if g := m.Groups()[placement.System]; g == nil || !g.IsLeader() {
			continue
		}
		if s := m.State.Load(); s.Features < system.Features && !metadata.UpgradeHeld(s) {
			m.RaiseLevel()
		}
		for _, node := range m.State.Load().Nodes {
			if node.Leaving && m.moved(node.ID) {
				m.letGo(node.ID)
			}
		}
		back.look(m)
	}
}
