package rebalance

import (
	"context"
	"slices"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/status"
	"phonond/fsm/system"
)

// A group should be led from its home region. If an operator transfers its leadership to a node elsewhere, the metadata
// records that node as pinned, and it is preferred instead. Otherwise the transfer would soon be undone.

// pinTimeout bounds the change of a pin, which needs the system group. A transfer does not.
const pinTimeout = 2 * time.Second

// ReturnToPreferred transfers the leadership of locally led groups back to their pinned node, or else to their home
// region, until the node stops. It does so immediately if this node is the group's first leader since startup, and
// otherwise once the target has been healthy for HomeDelay. It ends a pin whose node has been unfit for as long.
func (l *Leader) ReturnToPreferred() {
	misplaced := map[string]*misplacement{}
	for l.Tasks.Pause(checkInterval, false) {
		for name, g := range l.Groups.All() {
			state := l.State.Load()
			spec := state.Group(name)
			if spec == nil || !g.IsLeader() || l.isPreferred(state, spec) {
				delete(misplaced, name)
				continue
			}
			m := misplaced[name]
			if m == nil || m.pinned != spec.Pinned {
				m = &misplacement{pinned: spec.Pinned, fit: time.Now()}
				if misplaced[name] != nil || !g.IsFirstLeader() {
					m.notBefore = time.Now().Add(l.HomeDelay)
				}
				misplaced[name] = m
			}
			l.returnTo(g, preferredLeaders(state, spec), m)
		}
	}
}

// isPreferred reports whether this node is one of those that should lead a group.
func (l *Leader) isPreferred(s *system.State, g *system.Group) bool {
	if g.Pinned == "" && l.Region == g.Home {
		return true
	}
	return slices.Contains(preferredLeaders(s, g), l.Node)
}

// misplacement tracks a group that this node leads although another should.
type misplacement struct {
	pinned    string    // the group's pin, or ""
	fit       time.Time // when a preferred node could last have taken over
	notBefore time.Time // earliest time of the next transfer attempt
}

// returnTo transfers leadership to one of the candidates, if that is due.
func (l *Leader) returnTo(g *group.Group, candidates []string, m *misplacement) {
	target, _ := l.pickTarget(g, candidates, status.SpaceOK)
	if target == "" {
		m.notBefore = time.Now().Add(l.HomeDelay)
		if m.pinned != "" && time.Since(m.fit) >= l.HomeDelay {
			l.Log.Warn("ending the pin of a node that cannot lead", "group", g.Name(), "pinned", m.pinned)
			l.changePin(g.Name(), func(_ *system.State, g *system.Group) {
				if g.Pinned == m.pinned {
					g.Pinned = ""
				}
			})
			m.fit = time.Now()
		}
		return
	}
	m.fit = time.Now()
	if m.fit.Before(m.notBefore) {
		return
	}
	if m.pinned != "" {
		l.Log.Info("transferring leadership back to the pinned node", "group", g.Name(), "to", target)
	} else {
		l.Log.Info("transferring leadership back to the home region", "group", g.Name(), "to", target)
	}
	l.transferTo(g, target)
	// Even a failed leadership transfer blocks writes, so do not retry immediately.
	m.notBefore = time.Now().Add(l.HomeDelay)
}

// preferredLeaders returns the voters that should lead a group, best first. It is empty if the pinned node may not
// lead.
func preferredLeaders(s *system.State, g *system.Group) []string {
	return slices.DeleteFunc(slices.Clone(g.Leaders), func(id string) bool {
		if g.Pinned != "" {
			return id != g.Pinned
		}
		return !atHome(s, g, id)
	})
}

func atHome(s *system.State, g *system.Group, id string) bool {
	node := s.Node(id)
	return node != nil && node.Region == g.Home
}

// changePin lets change set a group's pin, and logs a failure.
func (l *Leader) changePin(name string, change func(*system.State, *system.Group)) {
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, pinTimeout)
	defer cancel()
	_, err := l.State.Change(ctx, func(s *system.State) error {
		if g := s.Group(name); g != nil {
			change(s, g)
		}
		return nil
	})
	if err != nil {
		l.Log.Warn("failed to change which node is pinned as leader", "group", name, "error", err)
	}
}
