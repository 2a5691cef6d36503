package rebalance

import (
	"slices"
	"time"

	"phonond/cluster/storage"
)

// transferBackoff is the delay between attempts to give up leadership. Each attempt blocks writes.
const transferBackoff = 10 * time.Second

// ShedUnfit transfers leadership to voters with more free space while the local disk is low or full. A node in
// a witness region always transfers: it may be elected after a leader fails, but it may be small and far from
// all clients.
func (l *Leader) ShedUnfit() {
	notBefore := map[string]time.Time{}
	for l.Tasks.Pause(checkInterval, false) {
		level := l.Space().Level
		witness := slices.Contains(l.State.Load().Witnesses, l.Region)
		if level == storage.SpaceOK && !witness {
			continue
		}
		for name, g := range l.Groups() {
			if !g.IsLeader() || time.Now().Before(notBefore[name]) {
				continue
			}
			target, err := l.pickTarget(g, l.State.Load().Group(name).Leaders, max(level, storage.SpaceLow)-1)
			if err != nil {
				continue
			}
			l.Log.Warn("transferring leadership because this node is a witness or low on disk space", "group", name, "to", target, "disk", level, "witness", witness)
			l.transferTo(g, target)
			notBefore[name] = time.Now().Add(transferBackoff)
		}
	}
}
