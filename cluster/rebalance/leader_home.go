package rebalance

import (
	"time"

	"phonond/cluster/group"
	"phonond/cluster/storage"
)

// PreferHome transfers locally led groups back to their home region, until the node stops. It does so
// immediately if this node is the group's first leader since startup, and otherwise once a home voter has been
// healthy for HomeDelay.
func (l *Leader) PreferHome() {
	notBefore := map[string]time.Time{} // by group
	for l.Tasks.Pause(checkInterval, false) {
		for name, g := range l.Groups() {
			if !g.IsLeader() || l.Region == l.State.Load().Group(name).Home {
				delete(notBefore, name)
				continue
			}
			target := l.homeTarget(name, g)
			if _, known := notBefore[name]; target == "" || !known && !g.IsFirstLeader() {
				notBefore[name] = time.Now().Add(l.HomeDelay)
			}
			if time.Now().Before(notBefore[name]) {
				continue
			}
			l.Log.Info("transferring leadership back to the home region", "group", name, "to", target)
			l.transferTo(g, target)
			// Even a failed attempt blocks writes, so do not retry immediately.
			notBefore[name] = time.Now().Add(l.HomeDelay)
		}
	}
}

// homeTarget returns the best transfer target in the group's home region, or "" if there is none.
func (l *Leader) homeTarget(name string, g *group.Group) string {
	state := l.State.Load()
	spec := state.Group(name)
	var home []string
	for _, id := range spec.Leaders {
		if node := state.Node(id); node != nil && node.Region == spec.Home {
			home = append(home, id)
		}
	}
	target, _ := l.pickTarget(g, home, storage.SpaceOK)
	return target
}
