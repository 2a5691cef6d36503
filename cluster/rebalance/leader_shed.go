package rebalance

import (
	"slices"
	"time"

	"phonond/cluster/storage"
)

// shedEvery is how long a leader that should not lead waits before it tries again to transfer the
// leadership. Writes wait during each attempt.
const shedEvery = 10 * time.Second

// Shed transfers the leadership of groups to voters with more room on their disks, while the disk
// here is low or full. A node of a witness region always hands over to another region: it can be elected
// when a leader is lost, but it may be small and far from all clients.
func (l *Lead) Shed() {
	notBefore := map[string]time.Time{}
	for l.Tasks.Pause(lookEvery, false) {
		level := l.Space().Level
		witness := slices.Contains(l.State.Load().Witnesses, l.Region)
		if level == storage.SpaceOK && !witness {
			continue
		}
		for name, g := range l.Groups() {
			if !g.IsLeader() || time.Now().Before(notBefore[name]) {
				continue
			}
			heir, err := l.successor(g, l.State.Load().Group(name).Leaders, max(level, storage.SpaceLow)-1)
			if err != nil {
				continue
			}
			l.Log.Warn("transferring the leadership, which this node should not have", "group", name, "to", heir, "disk", level, "witness", witness)
			l.transfer(g, heir)
			notBefore[name] = time.Now().Add(shedEvery)
		}
	}
}
