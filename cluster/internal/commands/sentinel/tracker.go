package sentinel

import (
	"maps"
	"slices"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/fsm/system"
)

// tracker derives views from the nodes' reports.
type tracker struct {
	self      string
	settings  config.Sentinel
	downAfter time.Duration
	leaders   map[string]leader // by group
	peers     map[string]peer   // by node
	started   time.Time
	complete  bool      // a leader has been known for every name, or downAfter has passed since started
	observed  time.Time // when the last report arrived
}

// leader is the latest known leader of a group.
type leader struct {
	node       string
	substitute string // the node that it wants named instead, if any
	epoch      epoch
	confirmed  time.Time // when it last reported that it leads
	// everSelf is set if this node has ever been the group's master. It may then still have the group's clients,
	// because it sends them away only if the master moves to another region.
	everSelf bool
	// replaced is set if a recovery has superseded this leader's generation. Any leader that reports next is then
	// accepted, even with a lower epoch: if the group was recovered on both sides of a partition, the generation that
	// prevails can have the lower number.
	replaced bool
}

// peer is what a node last reported about itself.
type peer struct {
	sentinel, replica string
	down              []string // see [report.Down]
	heard             time.Time
}

func newTracker(self string, settings config.Sentinel, downAfter time.Duration, now time.Time) *tracker {
	return &tracker{
		self:      self,
		settings:  settings,
		downAfter: downAfter,
		started:   now,
		leaders:   map[string]leader{},
		peers:     map[string]peer{},
	}
}

// observe records a report. It ignores the claim of a deposed leader, so an answer never goes back in time.
func (t *tracker) observe(r report, now time.Time) {
	t.discountStall(now)
	p := t.peers[r.node]
	p.heard = now
	p.sentinel = r.Sentinel
	p.replica = r.Replica
	p.down = r.Down
	t.peers[r.node] = p
	for group, e := range r.Leads {
		old := t.leaders[group]
		deposed := e.before(old.epoch) && !old.replaced
		if deposed {
			continue
		}
		namesSelf := r.node == t.self || r.Substitute == t.self
		t.leaders[group] = leader{
			node:       r.node,
			substitute: r.Substitute,
			epoch:      e,
			confirmed:  now,
			everSelf:   old.everSelf || namesSelf,
		}
	}
}

// maxReportGap is the longest time between two reports while this process runs, since it polls itself too.
const maxReportGap = 3 * pollHold

// discountStall ignores the time in which this process did not run, and so could not hear from anyone.
func (t *tracker) discountStall(now time.Time) {
	gap := now.Sub(t.observed)
	t.observed = now
	if gap <= maxReportGap {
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
	if t.responding(g.Voters, maxReportGap, now) >= quorum(g) {
		return electionFactor * t.downAfter
	}
	return t.downAfter
}

// responding returns how many of the nodes have reported within the given time.
func (t *tracker) responding(nodes []string, within time.Duration, now time.Time) (n int) {
	for _, node := range nodes {
		if now.Sub(t.peers[node].heard) < within {
			n++
		}
	}
	return n
}

func quorum(g *system.Group) int { return len(g.Voters)/2 + 1 }

// view returns the current view.
func (t *tracker) view(state *system.State, nodes []system.Node, now time.Time) *view {
	t.reconcileLeaders(state)
	primary := state.Slots[0].Region // the group of the keys that match no rule; the first one if they are spread

	v := &view{}
	t.addPorts(v, nodes, now)
	// The configured names are aliases of the primary group, unless a data group has the same name.
	for _, name := range t.settings.Names {
		if state.Group(name) == nil || name == placement.System {
			t.addMaster(v, name, state.Group(primary), nodes, now)
		}
	}
	for _, g := range state.Groups {
		if g.Name != placement.System {
			t.addMaster(v, g.Name, &g, nodes, now)
		}
	}
	t.redirectClients(v, primary)

	// Right after the start, another sentinel's answer is better than a guess.
	if v.allKnown() || now.Sub(t.started) >= t.downAfter {
		t.complete = true
	}
	v.cutOff = v.allDown() || !t.complete
	return v
}

// reconcileLeaders marks the leaders that a recovery has replaced. It forgets deleted groups, whose terms start over
// if they are created again.
func (t *tracker) reconcileLeaders(state *system.State) {
	maps.DeleteFunc(t.leaders, func(group string, _ leader) bool { return state.Group(group) == nil })
	for group, l := range t.leaders {
		l.replaced = metadata.NumberOutdated(state, group, l.epoch.Generation)
		t.leaders[group] = l
	}
}

// addPorts adds the nodes' Sentinel ports and replica ports to v.
func (t *tracker) addPorts(v *view, nodes []system.Node, now time.Time) {
	for _, n := range nodes {
		p := t.peers[n.ID]
		if p.sentinel != "" && n.ID != t.self {
			v.sentinels = append(v.sentinels, newInstance(n.ID, p.sentinel, p.heard, t.downAfter, now))
		}
		if p.replica != "" && t.settings.Replicas {
			v.replicas = append(v.replicas, newInstance(n.ID, p.replica, p.heard, t.downAfter, now))
		}
	}
}

// addMaster adds a group's master to v, unless the name is taken or the group has no node.
func (t *tracker) addMaster(v *view, name string, g *system.Group, nodes []system.Node, now time.Time) {
	m, ok := t.master(g, nodes, now)
	if !ok || v.master(name) != nil {
		return
	}
	m.name = name
	v.masters = append(v.masters, m)
}

// redirectClients sets v.divert and v.disconnect if clients may be connected to this node for a master that is down.
func (t *tracker) redirectClients(v *view, primary string) {
	for _, m := range v.masters {
		if m.down && t.leaders[m.group].everSelf {
			v.divert = true
			if m.group == primary {
				v.disconnect = true
			}
		}
	}

	// With all masters down, this node is of no use to any client, including those that were sent to it as a replica.
	namedAsReplica := t.settings.Replicas && slices.ContainsFunc(v.masters, master.known)
	if v.allDown() && (v.divert || namedAsReplica) {
		v.divert = true
		v.disconnect = true
	}
}

// master returns a group's master, without a name. ok is false if the group has no node.
func (t *tracker) master(g *system.Group, nodes []system.Node, now time.Time) (m master, ok bool) {
	if g == nil {
		return m, false
	}
	l := t.leaders[g.Name]
	m = master{
		group:  g.Name,
		term:   l.epoch.Term,
		voters: len(g.Voters),
		quorum: quorum(g),
		usable: t.responding(g.Voters, t.downAfter, now),
	}

	n, leaderKnown := firstOf(nodes, l.substitute, l.node)
	if leaderKnown {
		m.instance = newInstance(n.ID, n.RESPAddr, l.confirmed, t.leaderTimeout(g, now), now)
		m.leader = l.node
	} else {
		// Name the node that should lead. With a timeout of zero, it is down.
		n, ok = firstOf(nodes, slices.Concat(g.Leaders, g.Voters)...)
		if !ok {
			return m, false
		}
		m.instance = newInstance(n.ID, n.RESPAddr, t.started, 0, now)
	}
	m.region = n.Region

	if m.down {
		m.downVotes = 1 + t.othersReportingDown(g.Name, now)
	}
	return m, true
}

// othersReportingDown counts the other responding sentinels that report a group's master as down.
func (t *tracker) othersReportingDown(group string, now time.Time) (n int) {
	for id, p := range t.peers {
		responds := now.Sub(p.heard) < t.downAfter
		if id != t.self && responds && slices.Contains(p.down, group) {
			n++
		}
	}
	return n
}

// firstOf returns the first of the ids that is a member with a client port.
func firstOf(nodes []system.Node, ids ...string) (system.Node, bool) {
	for _, id := range ids {
		if i := slices.IndexFunc(nodes, func(n system.Node) bool { return n.ID == id && n.RESPAddr != "" }); i >= 0 {
			return nodes[i], true
		}
	}
	return system.Node{}, false
}
