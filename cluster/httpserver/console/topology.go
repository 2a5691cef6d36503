package console

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"phonond/client"
)

// topology holds the nodes and groups, and their health.
type topology struct {
	Status  client.Status
	Members []client.Member
	Groups  []client.Group
	History *result[[]client.NodeHistory]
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

func (t topology) member(id string) *client.Member {
	if i := slices.IndexFunc(t.Members, func(m client.Member) bool { return m.ID == id }); i >= 0 {
		return &t.Members[i]
	}
	return nil
}

// down returns the nodes that do not respond.
func (t topology) down() (ids []string) {
	for _, m := range t.Members {
		if m.Status != "alive" {
			ids = append(ids, m.ID)
		}
	}
	return ids
}

// runsOutOfReach reports whether a node that does not respond is known to be running.
func (t topology) runsOutOfReach(id string) bool {
	return len(t.Status.FailedLinks) > 0 && slices.ContainsFunc(t.Status.UnreadyNodes, func(n client.UnreadyNode) bool { return n.Node == id && !n.Down })
}

// starting returns the warning that says what a starting node waits for, or "".
func (t topology) starting(id string) string {
	for _, text := range t.Status.Warnings {
		if strings.HasPrefix(text, "node "+id+" is starting") {
			return text
		}
	}
	return ""
}

// inMinority reports whether this node reaches so few others that it may be the one that is cut off.
func (t topology) inMinority() bool { return len(t.down()) > 0 && 2*len(t.down()) >= len(t.Members) }

func (t topology) group(name string) *client.Group {
	if i := slices.IndexFunc(t.Groups, func(g client.Group) bool { return g.Group == name }); i >= 0 {
		return &t.Groups[i]
	}
	return nil
}

// badge is a state, with the CSS class that colours it.
type badge struct{ Class, Text string }

// nodeView is a node with its state and its replicas.
type nodeView struct {
	client.Member
	State    badge
	Replicas []replicaView
}

// replicaView is a node's replica of a group. A replica that does not respond has no role.
type replicaView struct {
	client.Replica
	Group string
	Role  string // leader, voter, learner or offline
}

func newReplicaView(g client.Group, r client.Replica) replicaView {
	v := replicaView{r, g.Group, r.Suffrage}
	switch {
	case r.State == "unreachable":
		v.Role = "offline"
	case r.Node == g.Leader:
		v.Role = "leader"
	}
	return v
}

func (t topology) nodeView(m client.Member) nodeView {
	n := nodeView{Member: m, State: badge{"good", "Up"}}
	switch {
	case t.starting(m.ID) != "":
		n.State = badge{"bad", "Starting"}
	case m.Status != "alive" && (t.inMinority() || t.runsOutOfReach(m.ID)):
		n.State = badge{"bad", "Unreachable"}
	case m.Status != "alive":
		n.State = badge{"bad", "Down"}
	case m.Demoted:
		n.State = badge{"warn", "Rejoining"}
	case len(slowOn(t.Slow, m.ID)) > 0:
		n.State = badge{"warn", "Slow"}
	}
	for _, g := range t.Groups {
		if i := slices.IndexFunc(g.Replicas, func(r client.Replica) bool { return r.Node == m.ID }); i >= 0 {
			n.Replicas = append(n.Replicas, newReplicaView(g, g.Replicas[i]))
		}
	}
	return n
}

// regionView is a region with its nodes.
type regionView struct {
	client.Region // has only its name if the regions could not be read
	Members       []nodeView
}

// Map returns the regions with their nodes.
func (o overview) Map() (all []regionView) {
	for _, m := range o.Members {
		i := slices.IndexFunc(all, func(r regionView) bool { return r.Name == m.Region })
		if i < 0 {
			i, all = len(all), append(all, regionView{Region: client.Region{Name: m.Region}})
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
			list = append(list, roundTrip{a.Name, b.Name, cmp.Or(times[[2]string{a.Name, b.Name}], times[[2]string{b.Name, a.Name}])})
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
	return " First find out why " + andList(others) + pick(others, " is", " are") + " slow: during the restart, writes may depend on " + pick(others, "it.", "them.")
}
