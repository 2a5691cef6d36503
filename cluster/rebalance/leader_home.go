package rebalance

import (
	"time"

	"phonond/cluster/group"
	"phonond/cluster/storage"
)

// PreferHome transfers the leadership of groups that this node leads to their home region. If nobody
// else has led since the group was started, it does so at once; else when a voter there has been
// healthy for a while.
func (l *Lead) PreferHome() {
	notBefore := map[string]time.Time{} // by group
	for l.Tasks.Pause(lookEvery, false) {
		for name, g := range l.Groups() {
			if !g.IsLeader() || l.Region == l.State.Load().Group(name).Home {
				delete(notBefore, name)
				continue
			}
			heir := l.heir(name, g)
			if _, known := notBefore[name]; heir == "" || !known && !g.IsFirstLeader() {
				notBefore[name] = time.Now().Add(l.Settle)
			}
			if time.Now().Before(notBefore[name]) {
				continue
			}
			l.Log.Info("transferring the leadership back to the home region", "group", name, "to", heir)
			l.transfer(g, heir)
			// Writes wait during an attempt, even if it fails. So do not try again at once.
			notBefore[name] = time.Now().Add(l.Settle)
		}
	}
}

// heir returns the best voter of the home region to lead the group instead of this node, or "" if none
// can.
func (l *Lead) heir(name string, g *group.Group) string {
	state := l.State.Load()
	spec := state.Group(name)
	var home []string
	for _, id := range spec.Leaders {
		if node := state.Node(id); node != nil && node.Region == spec.Home {
			home = append(home, id)
		}
	}
	heir, _ := l.successor(g, home, storage.SpaceOK)
	return heir
}
