package console

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"sync"

	"phonond/client"
)

// overview is the first page.
type overview struct {
	Status  client.Status
	Members []client.Member
	Groups  []client.Group
	Regions []client.Region
	Mirrors []client.MirrorStatus
	Places  client.Places
	Pending []string
	History []client.NodeHistory
	Slow    []slowNode
}

func readOverview(ctx context.Context, admin *user, _ url.Values) (any, error) {
	var o overview
	var err error
	if o.Status, err = admin.Status(ctx); err != nil { // the node does not run, or the user may not see the cluster
		return o, err
	}
	var reading sync.WaitGroup
	errs := make([]error, 5)
	reading.Go(func() { o.Members, errs[0] = admin.Members(ctx) })
	reading.Go(func() { o.Groups, errs[1] = admin.Groups(ctx) })
	reading.Go(func() { o.Regions, errs[2] = admin.Regions(ctx) })
	reading.Go(func() { o.Places, errs[3] = admin.Places(ctx) })
	reading.Go(func() { o.Pending, errs[4] = admin.Pending(ctx) })
	reading.Go(func() { o.Mirrors, _ = admin.Mirror(ctx, "") }) // fails if no region has a mirror
	reading.Go(func() { o.History, _ = admin.lastHour(ctx) })   // older releases lack PHONON.HISTORY
	reading.Wait()
	o.Slow = slowNow(o.History)
	return o, errors.Join(errs...)
}

// finding is one sentence of the answer to "how is the cluster?", with a link to more.
type finding struct{ Class, Sign, Kind, Text, Link, Look string }

// Findings says what is wrong, what is at risk, and what may be done.
func (o overview) Findings() (list []finding) {
	wrong := func(text, link, look string) { list = append(list, finding{"bad", "✕", "Wrong", text, link, look}) }
	risk := func(text, link, look string) { list = append(list, finding{"warn", "!", "At risk", text, link, look}) }
	at := func(page, name string) string { return "/" + page + "?" + url.Values{"name": {name}}.Encode() }
	for _, g := range o.Status.Health {
		switch {
		case !g.Readable:
			wrong(fmt.Sprintf("group %s is not served: %s.", g.Group, g.Why), at("group", g.Group), "Look at the group")
		case !g.Writable:
			wrong(fmt.Sprintf("group %s can only be read: %s.", g.Group, g.Why), at("group", g.Group), "Look at the group")
		}
	}
	for _, m := range o.Members {
		if m.Status != "alive" {
			wrong(fmt.Sprintf("node %s is %s.", m.ID, m.Status), at("node", m.ID), "Look at the node")
		}
	}
	for _, n := range o.Slow {
		risk(n.Text, "/hour?node="+url.QueryEscape(n.Node), "Look at its last hour")
	}
	for _, text := range o.Status.Warnings {
		risk(text, "", "")
	}
	var free, needed []string
	for _, m := range o.Members {
		switch {
		case m.Status != "alive":
		case len(o.Status.Needs(m.ID)) == 0:
			free = append(free, m.ID)
		default:
			needed = append(needed, m.ID)
		}
	}
	if len(o.Status.Health) == 0 { // a node of release 0.2.0, which does not judge
		return list
	}
	text := "no node may be restarted."
	switch {
	case len(needed) == 0:
		text = "any one node may be restarted, one after the other."
	case len(free) > 0:
		text = "only " + strings.Join(free, ", ") + " may be restarted."
	}
	may := finding{"good", "✓", "Now", text + restartHint(o.Slow, ""), "", ""}
	if len(o.Slow) > 0 {
		may.Class, may.Sign = "warn", "!"
	}
	if len(needed) > 0 {
		may.Class, may.Sign, may.Link, may.Look = "warn", "!", at("node", needed[0]), "See why"
	}
	return append(list, may)
}

// restartHint says what to do before a node is restarted while others are slow.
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
	return " But first see why " + strings.Join(others, ", ") + " is slow: meanwhile, writes may have to wait for it."
}

// regionView is a region as the map shows it.
type regionView struct {
	client.Region
	Distances string
	Nodes     []nodeView
}

// nodeView is a node on the map.
type nodeView struct {
	ID, Class, Sign, Says string
	Replicas              []replicaView
}

// replicaView is what a node does for a group.
type replicaView struct{ Group, Class, Says string }

// Map returns the regions with their nodes, and what each node does.
func (o overview) Map() (all []regionView) {
	for _, r := range o.Regions {
		p := regionView{Region: r}
		for trip := range strings.SplitSeq(r.RoundTrips, ",") {
			if to, took, ok := strings.Cut(trip, "="); ok {
				p.Distances += fmt.Sprintf("%s to %s. ", took, to)
			}
		}
		for _, m := range o.Members {
			if m.Region != r.Name {
				continue
			}
			n := nodeView{ID: m.ID, Class: "good", Sign: "✓", Says: "answers"}
			if m.Status != "alive" {
				n.Class, n.Sign, n.Says = "bad", "✕", m.Status
			} else if len(o.Status.Needs(m.ID)) > 0 {
				n.Class, n.Sign, n.Says = "warn", "!", "must not stop now"
			} else if len(slowOn(o.Slow, m.ID)) > 0 {
				n.Class, n.Sign, n.Says = "warn", "!", "slow"
			}
			for _, g := range o.Groups {
				if i := slices.IndexFunc(g.Replicas, func(r client.Replica) bool { return r.Node == m.ID }); i >= 0 {
					n.Replicas = append(n.Replicas, newReplicaView(g, g.Replicas[i]))
				}
			}
			p.Nodes = append(p.Nodes, n)
		}
		all = append(all, p)
	}
	return all
}

func newReplicaView(g client.Group, r client.Replica) replicaView {
	s := replicaView{g.Group, "votes", "votes"}
	if r.Suffrage == "learner" {
		s.Class, s.Says = "learns", "copies"
	}
	if r.Node == g.Leader {
		s.Class, s.Says = "leads", "leads"
	}
	if r.Lag > 0 {
		s.Says += fmt.Sprintf(", lacks %d", r.Lag)
	}
	return s
}

// statusLabel is a text with the class that gives it its colour.
type statusLabel struct{ Class, Text string }

// Headline says how the cluster is, by the judgement of the node.
func (o overview) Headline() statusLabel {
	v := statusLabel{"good", "all groups are served"}
	for _, g := range o.Status.Health {
		voters := 0
		for _, r := range g.Replicas {
			if r.Voter {
				voters++
			}
		}
		switch {
		case !g.Readable:
			return statusLabel{"bad", "group " + g.Group + " is not served"}
		case !g.Writable:
			v = statusLabel{"bad", "group " + g.Group + " cannot be written"}
		case g.Spare == 0 && voters > 2 && v.Class == "good":
			v = statusLabel{"warn", "all groups are served, but one has no voter to spare"}
		}
	}
	if !o.Status.Healthy && v.Class != "bad" {
		v = statusLabel{"bad", "not healthy"}
	}
	return v
}

// Served says what a group can do.
func (o overview) Served(group string) statusLabel {
	for _, g := range o.Status.Health {
		switch {
		case g.Group != group:
		case g.Writable:
			return statusLabel{"good", "read and written"}
		case g.Readable:
			return statusLabel{"bad", "only read"}
		default:
			return statusLabel{"bad", "neither read nor written"}
		}
	}
	return statusLabel{}
}
