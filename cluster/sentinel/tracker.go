package sentinel

import (
	"maps"
	"slices"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/fsm/system"
)

// view is everything that the Sentinel port reports. It is immutable.
type view struct {
	masters   []master   // the names whose group has ever had a known leader
	sentinels []instance // the other nodes' Sentinel ports
	replicas  []instance // the replica ports of all nodes, the masters' included
	cutOff    bool       // no group has a reachable leader
	// divert is set if Sentinel clients may be connected to this node for a name that is down. disconnect is set if
	// that name concerns most of its clients.
	divert, disconnect bool
}

// instance is a port of a node.
type instance struct {
	node, addr string
	down       bool
	downSince  time.Time
}

// master is the last known leader for a name.
type master struct {
	instance
	name, group string
	term        uint64
	quorum      int
}

func (v *view) master(name string) *master {
	if i := slices.IndexFunc(v.masters, func(m master) bool { return m.name == name }); i >= 0 {
		return &v.masters[i]
	}
	return nil
}

// replicasOf returns the replica ports of all nodes but the master.
func (v *view) replicasOf(m *master) []instance {
	return slices.DeleteFunc(slices.Clone(v.replicas), func(r instance) bool { return r.node == m.node })
}

// tracker derives views from the nodes' reports.
type tracker struct {
	self      string
	settings  config.Sentinel
	downAfter time.Duration
	leaders   map[string]leader // by group
	peers     map[string]peer   // by node
	observed  time.Time         // when the last report arrived
}

// leader is the latest known leader of a group.
type leader struct {
	node      string
	epoch     epoch
	confirmed time.Time // when it last reported that it leads
	// everSelf is set if this node has led the group. Most clients stay with a former master until it fails.
	everSelf bool
	// replaced is set if a recovery has replaced its generation. The valid one can have a lower number, if the group
	// was recovered on the losing side of a partition.
	replaced bool
}

type peer struct {
	sentinel, replica string
	heard             time.Time
}

func newTracker(self string, settings config.Sentinel, downAfter time.Duration) *tracker {
	return &tracker{self: self, settings: settings, downAfter: downAfter, leaders: map[string]leader{}, peers: map[string]peer{}}
}

// observe records a report. It ignores the claim of a deposed leader, so an answer never goes back in time.
func (t *tracker) observe(r report, now time.Time) {
	t.discountStall(now)
	p := t.peers[r.node]
	if p.heard = now; !r.partial {
		p.sentinel, p.replica = r.Sentinel, r.Replica
	}
	t.peers[r.node] = p
	for group, e := range r.Leads {
		if old := t.leaders[group]; old.replaced || !e.before(old.epoch) {
			t.leaders[group] = leader{r.node, e, now, old.everSelf || r.node == t.self, false}
		}
	}
}

// maxReportGap is the longest time between two reports while this process runs, since it polls itself too.
const maxReportGap = 3 * pollHold

// discountStall ignores the time in which this process did not run, and so could not hear from anyone.
func (t *tracker) discountStall(now time.Time) {
	gap := now.Sub(t.observed)
	if t.observed = now; gap <= maxReportGap {
		return
	}
	for group, l := range t.leaders {
		l.confirmed = l.confirmed.Add(gap)
		t.leaders[group] = l
	}
	for node, p := range t.peers {
		p.heard = p.heard.Add(gap)
		t.peers[node] = p
	}
}

// leaderTimeout returns how long a group may be without a leader before its names are down. While a quorum of its voters
// responds, an election is probably in progress, which may take a second round.
func (t *tracker) leaderTimeout(g *system.Group, now time.Time) time.Duration {
	responding := 0
	for _, node := range g.Voters {
		if now.Sub(t.peers[node].heard) < maxReportGap {
			responding++
		}
	}
	if responding >= quorum(g) {
		return 2 * t.downAfter
	}
	return t.downAfter
}

func quorum(g *system.Group) int { return len(g.Voters)/2 + 1 }

// view returns the current view. It forgets deleted groups, whose terms start over if they are created again.
func (t *tracker) view(state *system.State, nodes []system.Node, now time.Time) *view {
	maps.DeleteFunc(t.leaders, func(group string, _ leader) bool { return state.Group(group) == nil })
	for group, l := range t.leaders {
		l.replaced = metadata.NumberOutdated(state, group, l.epoch.Generation)
		t.leaders[group] = l
	}
	at := func(node, addr string, deadline time.Time) instance {
		return instance{node, addr, !now.Before(deadline), deadline}
	}
	v := &view{cutOff: true}
	addrs := map[string]string{}
	for _, n := range nodes {
		addrs[n.ID] = n.RESPAddr
		p := t.peers[n.ID]
		if p.sentinel != "" && n.ID != t.self {
			v.sentinels = append(v.sentinels, at(n.ID, p.sentinel, p.heard.Add(t.downAfter)))
		}
		if p.replica != "" && t.settings.Replicas {
			v.replicas = append(v.replicas, at(n.ID, p.replica, p.heard.Add(t.downAfter)))
		}
	}
	primary := state.Slots[0].Region // the group of the keys that match no rule; the first one if they are spread
	add := func(name, group string) {
		l, spec := t.leaders[group], state.Group(group)
		if addrs[l.node] == "" || v.master(name) != nil {
			return
		}
		m := master{at(l.node, addrs[l.node], l.confirmed.Add(t.leaderTimeout(spec, now))), name, group, l.epoch.Term, quorum(spec)}
		v.masters = append(v.masters, m)
		v.cutOff = v.cutOff && m.down
		if m.down && l.everSelf {
			v.divert, v.disconnect = true, v.disconnect || group == primary
		}
	}
	for _, name := range t.settings.Names {
		if state.Group(name) == nil || name == placement.System {
			add(name, primary)
		}
	}
	for _, g := range state.Groups {
		if g.Name != placement.System {
			add(g.Name, g.Name)
		}
	}
	if v.cutOff && (v.divert || t.settings.Replicas && len(v.masters) > 0) {
		v.divert, v.disconnect = true, true
	}
	return v
}
