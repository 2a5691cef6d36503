package rebalance

import (
	"time"

	"phonond/cluster/group"
	"phonond/cluster/storage"
)

// PreferHome transfers locally led groups back to their home region, until the node stops. It does so
// immediately if this node is the group's first leader since startup, and otherwise once a home voter has been
// healthy for HomeDelay.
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
			l.Log.Info("transferring leadership back to the home region", "group", name, "to", heir)
			l.transfer(g, heir)
			// Even a failed attempt blocks writes, so do not retry immediately.
			notBefore[name] = time.Now().Add(l.Settle)
		}
	}
}

// homeTarget returns the best transfer target in the group's home region, or "" if there is none.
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
