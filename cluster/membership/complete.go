package membership

import (
	"time"

	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/fsm/system"
)

// completeInterval is how often the system group's leader checks for changes to complete.
const completeInterval = 2 * time.Second

// CompleteChanges runs until the node stops, and acts only while it leads the system group. It raises the
// feature level once all nodes support a higher one and the upgrade is not held, removes leaving nodes once
// their replicas have moved, and replans recovered groups as nodes return.
func (m *Membership) CompleteChanges() {
	var back rejoinWatcher
	for m.Tasks.Pause(completeInterval, false) {
		if g := m.Groups()[placement.System]; g == nil || !g.IsLeader() {
			continue
		}
		if s := m.State.Load(); s.Features < system.Features && !metadata.UpgradeHeld(s) {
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
