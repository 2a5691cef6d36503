package sentinel

import (
	"maps"
	"slices"
	"time"

	"phonond/cluster/config"
	"phonond/fsm/system"
)

// view is everything that the Sentinel port reports. It is immutable.
type view struct {
	masters   []master   // the names whose group has ever had a known leader
	sentinels []instance // the other nodes' Sentinel ports
	replicas  []instance // the replica ports of all nodes, the masters' included
	cutOff    bool       // no group has a reachable leader
	divert    bool       // Sentinel clients may be connected to this node, and it cannot serve them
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
}

// leader is the latest known leader of a group.
type leader struct {
	node      string
	epoch     epoch
	confirmed time.Time // when it last reported that it leads
	// everSelf is set if this node has led the group. Most clients stay with a former master until it fails.
	everSelf bool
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
	p := t.peers[r.node]
	if p.heard = now; !r.partial {
		p.sentinel, p.replica = r.Sentinel, r.Replica
	}
	t.peers[r.node] = p
	for group, e := range r.Leads {
		if old := t.leaders[group]; !e.before(old.epoch) {
			t.leaders[group] = leader{r.node, e, now, old.everSelf || r.node == t.self}
		}
	}
}

// view returns the current view. It forgets removed regions, whose terms start over if they are added again.
func (t *tracker) view(state *system.State, nodes []system.Node, now time.Time) *view {
	homes := state.Homes()
	maps.DeleteFunc(t.leaders, func(group string, _ leader) bool { return !slices.Contains(homes, group) })
	at := func(node, addr string, heard time.Time) instance {
		return instance{node, addr, now.Sub(heard) >= t.downAfter, heard.Add(t.downAfter)}
	}
	v := &view{cutOff: true}
	addrs := map[string]string{}
	for _, n := range nodes {
		addrs[n.ID] = n.RESPAddr
		p := t.peers[n.ID]
		if p.sentinel != "" && n.ID != t.self {
			v.sentinels = append(v.sentinels, at(n.ID, p.sentinel, p.heard))
		}
		if p.replica != "" && t.settings.Replicas {
			v.replicas = append(v.replicas, at(n.ID, p.replica, p.heard))
		}
	}
	add := func(name, group string) {
		l, spec := t.leaders[group], state.Group(group)
		if addrs[l.node] == "" || spec == nil || v.master(name) != nil {
			return
		}
		m := master{at(l.node, addrs[l.node], l.confirmed), name, group, l.epoch.Term, len(spec.Voters)/2 + 1}
		v.masters = append(v.masters, m)
		v.cutOff = v.cutOff && m.down
		v.divert = v.divert || m.down && l.everSelf
	}
	for _, name := range t.settings.Names {
		add(name, state.Slots[0].Region) // the primary region, or the first one if keys are spread
	}
	for _, region := range homes {
		add(region, region)
	}
	v.divert = v.divert || v.cutOff && t.settings.Replicas && len(v.masters) > 0
	return v
}
