package console

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"phonond/client/admin"
	"phonond/cluster/status"
)

// topology holds the nodes and groups, and their health.
type topology struct {
	Status  admin.Status
	Members []admin.Member
	Groups  []admin.Group
	History *result[[]admin.NodeHistory]
	Slow    []slowNode
}

// readTopology also waits for the parts that the caller has begun to fetch.
func readTopology(r *request) (t topology, err error) {
	t.History = fetch(r, r.lastHour)
	var errs [3]error
	r.parts.Go(func() { t.Status, errs[0] = r.Status(r.ctx) })
	r.parts.Go(func() { t.Members, errs[1] = r.Members(r.ctx) })
	r.parts.Go(func() { t.Groups, errs[2] = r.Groups(r.ctx) })
	r.parts.Wait()
	t.Slow = slowNow(t.History.value)
	return t, cmp.Or(errs[:]...)
}

func (t topology) member(id string) *admin.Member {
	if i := slices.IndexFunc(t.Members, func(m admin.Member) bool { return m.ID == id }); i >= 0 {
		return &t.Members[i]
	}
	return nil
}

// state returns the state of a node, such as [status.NodeDown].
func (t topology) state(id string) string {
	return cmp.Or(t.Status.StateOf(id), status.NodeUnreachable)
}

// nodesIn returns the nodes that are in a state.
func (t topology) nodesIn(state string) (ids []string) {
	for _, m := range t.Members {
		if t.state(m.ID) == state {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// starting returns the warning that says what a starting node waits for, or "".
func (t topology) starting(id string) string {
	for _, text := range t.Status.Warnings {
		if w := parseWarning(text); w.node == id && w.starting {
			return text
		}
	}
	return ""
}

// inMinority reports whether this node reaches so few others that it may be the one that is partitioned.
func (t topology) inMinority() bool { return 2*len(t.nodesIn(status.NodeUp)) <= len(t.Members) }

func (t topology) group(name string) *admin.Group {
	if i := slices.IndexFunc(t.Groups, func(g admin.Group) bool { return g.Group == name }); i >= 0 {
		return &t.Groups[i]
	}
	return nil
}

// badge is a state, with the CSS class that colours it.
type badge struct{ Class, Text string }

// nodeView is a node with its state and its replicas.
type nodeView struct {
	admin.Member
	State    badge
	Replicas []replicaView
}

// replicaView is a node's replica of a group.
type replicaView struct {
	admin.Replica
	Group string
	Role  string // leader, voter or learner; if the replica does not respond, the state of its node
	Lost  bool   // the replica does not respond
}

func (t topology) replicaView(g admin.Group, r admin.Replica) replicaView {
	v := replicaView{Replica: r, Group: g.Group, Role: r.Suffrage, Lost: r.State == status.NodeUnreachable}
	switch {
	case v.Lost && t.state(r.Node) == status.NodeUp: // it has not opened this replica yet
		v.Role = status.NodeStarting
	case v.Lost:
		v.Role = t.state(r.Node)
	case r.Node == g.Leader:
		v.Role = "leader"
	}
	return v
}

func (t topology) nodeView(m admin.Member) nodeView {
	n := nodeView{Member: m, State: badge{Class: "good", Text: capitalized(t.state(m.ID))}}
	switch {
	case t.state(m.ID) != status.NodeUp:
		n.State.Class = "bad"
	case m.Demoted:
		n.State = badge{Class: "warn", Text: "Up, demoted"}
	case len(slowOn(t.Slow, m.ID)) > 0:
		n.State = badge{Class: "warn", Text: "Up, slow"}
	}
	for _, g := range t.Groups {
		if i := slices.IndexFunc(g.Replicas, func(r admin.Replica) bool { return r.Node == m.ID }); i >= 0 {
			n.Replicas = append(n.Replicas, t.replicaView(g, g.Replicas[i]))
		}
	}
	return n
}

// regionView is a region with its nodes.
type regionView struct {
	admin.Region // has only its name if the regions could not be read
	Members      []nodeView
}

// Map returns the regions with their nodes.
func (o overview) Map() (all []regionView) {
	for _, m := range o.Members {
		i := slices.IndexFunc(all, func(r regionView) bool { return r.Name == m.Region })
		if i < 0 {
			i = len(all)
			all = append(all, regionView{Region: admin.Region{Name: m.Region}})
		}
		all[i].Members = append(all[i].Members, o.nodeView(m))
	}
	for _, r := range o.Regions.value {
		if i := slices.IndexFunc(all, func(v regionView) bool { return v.Name == r.Name }); i >= 0 {
			all[i].Region = r
		}
	}
	return all
}

// Slots returns a node's replica of each group, so that the groups line up. It has no role if there is none.
func (t topology) Slots(n nodeView) []replicaView {
	slots := make([]replicaView, len(t.Groups))
	for i, g := range t.Groups {
		slots[i].Group = g.Group
		if at := slices.IndexFunc(n.Replicas, func(r replicaView) bool { return r.Group == g.Group }); at >= 0 {
			slots[i] = n.Replicas[at]
		}
	}
	return slots
}

// roundTrip is the round-trip time between two regions, or "" if it could not be measured.
type roundTrip struct{ From, To, Time string }

// RoundTrips returns one round-trip time for each pair of regions.
func (o overview) RoundTrips() (list []roundTrip) {
	times := map[[2]string]string{}
	for _, r := range o.Regions.value {
		for trip := range strings.SplitSeq(r.RoundTrips, ",") {
			to, took, _ := strings.Cut(trip, "=")
			if d, err := time.ParseDuration(took); err == nil {
				times[[2]string{r.Name, to}] = micros(d.Microseconds())
			}
		}
	}
	regions := o.Map()
	for i, a := range regions {
		for _, b := range regions[i+1:] {
			list = append(list, roundTrip{
				From: a.Name,
				To:   b.Name,
				Time: cmp.Or(times[[2]string{a.Name, b.Name}], times[[2]string{b.Name, a.Name}]),
			})
		}
	}
	return list
}

// restartHint warns against restarting a node while other nodes are slow.
func restartHint(slow []slowNode, node string) string {
	var others []string
	for _, n := range slow {
		if n.Node != node {
			others = append(others, n.Node)
		}
	}
	if others == nil {
		return ""
	}
	return " First find out why " + andList(others) + pick(others, " is", " are") +
		" slow: during the restart, writes may depend on " + pick(others, "it.", "them.")
}
