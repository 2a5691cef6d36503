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

// overview is the data of the front page.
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
	if o.Status, err = admin.Status(ctx); err != nil { // the node is not running, or the user lacks permission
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

// finding is one line of the health summary, with a link to details.
type finding struct{ Class, Sign, Kind, Text, Link, Look string }

// Findings lists failures, risks, and the nodes that are safe to restart.
func (o overview) Findings() (list []finding) {
	wrong := func(text, link, look string) { list = append(list, finding{"bad", "✕", "Failure", text, link, look}) }
	risk := func(text, link, look string) { list = append(list, finding{"warn", "!", "At risk", text, link, look}) }
	at := func(page, name string) string { return "/" + page + "?" + url.Values{"name": {name}}.Encode() }
	for _, g := range o.Status.Health {
		switch {
		case !g.Readable:
			wrong(fmt.Sprintf("group %s is unavailable: %s.", g.Group, g.Why), at("group", g.Group), "View group")
		case !g.Writable:
			wrong(fmt.Sprintf("group %s is read-only: %s.", g.Group, g.Why), at("group", g.Group), "View group")
		}
	}
	for _, m := range o.Members {
		if m.Status != "alive" {
			wrong(fmt.Sprintf("node %s is %s.", m.ID, m.Status), at("node", m.ID), "View node")
		}
	}
	for _, n := range o.Slow {
		risk(n.Text, "/hour?node="+url.QueryEscape(n.Node), "View metrics")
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
	if len(o.Status.Health) == 0 { // release 0.2.0 does not report group health
		return list
	}
	text := "no node may be restarted."
	switch {
	case len(needed) == 0:
		text = "any node may be restarted, one at a time."
	case len(free) > 0:
		text = "only " + strings.Join(free, ", ") + " may be restarted."
	}
	may := finding{"good", "✓", "Restarts", text + restartHint(o.Slow, ""), "", ""}
	if len(o.Slow) > 0 {
		may.Class, may.Sign = "warn", "!"
	}
	if len(needed) > 0 {
		may.Class, may.Sign, may.Link, may.Look = "warn", "!", at("node", needed[0]), "See why"
	}
	return append(list, may)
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
	return " First find out why " + strings.Join(others, ", ") + " is slow: during the restart, writes may have to wait for it."
}

// regionView is a region on the topology map.
type regionView struct {
	client.Region
	Distances string
	Nodes     []nodeView
}

// nodeView is a node on the topology map.
type nodeView struct {
	ID, Class, Sign, Says string
	Replicas              []replicaView
}

// replicaView is a node's role in one group.
type replicaView struct{ Group, Class, Says string }

// Map returns the topology map: regions, their nodes, and each node's replicas.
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
			n := nodeView{ID: m.ID, Class: "good", Sign: "✓", Says: "up"}
			if m.Status != "alive" {
				n.Class, n.Sign, n.Says = "bad", "✕", m.Status
			} else if len(o.Status.Needs(m.ID)) > 0 {
				n.Class, n.Sign, n.Says = "warn", "!", "needed for quorum"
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
	s := replicaView{g.Group, "votes", "voter"}
	if r.Suffrage == "learner" {
		s.Class, s.Says = "learns", "learner"
	}
	if r.Node == g.Leader {
		s.Class, s.Says = "leads", "leader"
	}
	if r.Lag > 0 {
		s.Says += fmt.Sprintf(", lag %d", r.Lag)
	}
	return s
}

// statusLabel is a text with the CSS class that colors it.
type statusLabel struct{ Class, Text string }

// Headline summarizes the cluster's health as reported by the node.
func (o overview) Headline() statusLabel {
	v := statusLabel{"good", "healthy"}
	var degraded []string
	for _, g := range o.Status.Health {
		voters := 0
		for _, r := range g.Replicas {
			if r.Voter {
				voters++
			}
		}
		switch {
		case !g.Readable:
			return statusLabel{"bad", "group " + g.Group + " is unavailable"}
		case !g.Writable:
			v = statusLabel{"bad", "group " + g.Group + " is read-only"}
		case g.Spare == 0 && voters > 2 && v.Class != "bad":
			degraded = append(degraded, g.Group)
			v = statusLabel{"warn", "degraded: one more failure loses quorum in " + strings.Join(degraded, ", ")}
		}
	}
	if !o.Status.Healthy && v.Class != "bad" {
		v = statusLabel{"bad", "unhealthy"}
	}
	return v
}

// Served describes a group's availability for reads and writes.
func (o overview) Served(group string) statusLabel {
	for _, g := range o.Status.Health {
		switch {
		case g.Group != group:
		case g.Writable:
			return statusLabel{"good", "read-write"}
		case g.Readable:
			return statusLabel{"bad", "read-only"}
		default:
			return statusLabel{"bad", "unavailable"}
		}
	}
	return statusLabel{}
}
