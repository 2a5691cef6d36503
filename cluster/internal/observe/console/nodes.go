package console

import (
	"fmt"
	"slices"
	"strings"

	"phonond/client/admin"
	"phonond/cluster/status"
)

// group is the data of the group page.
type group struct {
	admin.Group
	Members          []replicaView
	Voters, VotersUp int
	Candidates       []string // the nodes that can take over, best first; none if the user may not transfer leadership
}

// Quorum returns the number of voters that the group needs.
func (g group) Quorum() int { return g.Voters/2 + 1 }

func readGroup(r *request) (any, error) {
	states := fetch(r, r.Status) // without it, a node that does not respond is unreachable
	groups, err := r.Groups(r.ctx)
	r.parts.Wait()
	if err != nil {
		return nil, err
	}

	t := topology{Status: states.value, Groups: groups}
	found := t.group(r.query.Get("name"))
	if found == nil {
		return nil, fmt.Errorf("there is no group %q", r.query.Get("name"))
	}
	g := group{Group: *found}
	var home, away []string
	for _, replica := range g.Replicas {
		v := t.replicaView(g.Group, replica)
		g.Members = append(g.Members, v)
		if v.Suffrage == "voter" {
			g.Voters++
			if !v.Lost {
				g.VotersUp++
			}
		}
		switch {
		case v.Role != "voter" || g.Leader == "":
		case v.Region == g.HomeRegion:
			home = append(home, v.Node)
		default:
			away = append(away, v.Node)
		}
	}
	if r.may("PHONON.TRANSFER-LEADER", found.Group) {
		g.Candidates = slices.Concat(home, away)
	}
	return g, nil
}

// transferLeader transfers a group's leadership to the chosen node.
func transferLeader(r *request) (string, error) {
	node := r.query.Get("node")
	return "Node " + node + " leads the group.", r.TransferLeader(r.ctx, r.query.Get("name"), node)
}

// node is the data of the node page.
type node struct {
	nodeView
	Unavailable bool    // a group has no quorum
	Restart     finding // whether the node may be restarted
	MayTransfer bool    // the node leads a group, and the user may change that
	MayRemove   bool
	Slow        []slowNode
	Log         *result[eventLog]
	Charts      chartQuery
	history     []admin.NodeHistory // of this node alone
}

// Latest returns the node's latest sample of a metric, or "" if it has none or does not respond.
func (n node) Latest(what, unit string) string {
	if v, ok := (timeline{nodes: n.history}).latest(what, largest); ok {
		return formatSample(unit, v)
	}
	return ""
}

func readNode(r *request) (any, error) {
	t, err := readTopology(r)
	if err != nil {
		return nil, err
	}
	m := t.member(r.query.Get("name"))
	if m == nil {
		return nil, fmt.Errorf("there is no node %q", r.query.Get("name"))
	}

	n := node{nodeView: t.nodeView(*m), Slow: slowOn(t.Slow, m.ID)}
	leads := ledBy(t.Groups, m.ID)
	n.MayTransfer = len(leads) > 0 && r.may("PHONON.TRANSFER-LEADER", leads[0])
	n.MayRemove = r.may("PHONON.NODE", removalVerb(t.state(m.ID)), m.ID)
	n.Log = &result[eventLog]{value: r.eventLog(t.History.value, m.ID), Err: t.History.Err}
	n.Charts = chartQuery{Node: m.ID, Section: resources, Minutes: r.chartQuery().Minutes}
	n.history = slices.DeleteFunc(slices.Clone(t.History.value), func(h admin.NodeHistory) bool {
		return h.Node != m.ID
	})
	n.Unavailable = slices.ContainsFunc(t.Status.Health, func(g admin.GroupHealth) bool { return !g.Readable })
	needed := t.Status.RestartObstacles(m.ID, 1)
	hint := restartHint(t.Slow, m.ID)
	switch {
	case t.starting(m.ID) != "":
		n.Restart = finding{Class: "bad", Text: t.starting(m.ID)}
	case t.state(m.ID) == status.NodeUnreachable:
		n.Restart = finding{
			Class: "bad",
			Text:  "The node is unreachable, but may be running. Check the network between it and " + t.Status.Node,
		}
	case t.state(m.ID) == status.NodeDown:
		n.Restart = finding{
			Class: "bad",
			Text:  "The node is down. Start it, or check the network between it and " + t.Status.Node,
		}
	case n.Unavailable:
		n.Restart = finding{Class: "bad", Text: "Keep this node running until all groups are available"}
	case len(needed) > 0:
		n.Restart = finding{Class: "warn", Text: "Do not restart it: " + strings.Join(needed, "; ")}
	case !t.Status.Healthy:
		n.Restart = finding{
			Class: "warn",
			Text:  "Not all groups accept writes. Resolve that before you restart this node",
		}
	case hint != "":
		n.Restart = finding{Class: "warn", Text: "No group would lose quorum in a restart." + hint}
	default:
		n.Restart = finding{Class: "good", Text: "Safe to restart: no group would lose quorum"}
	}
	return n, nil
}

func ledBy(groups []admin.Group, node string) (names []string) {
	for _, g := range groups {
		if g.Leader == node {
			names = append(names, g.Group)
		}
	}
	return names
}

// transferAllLeaderships transfers the leadership of every group that a node leads.
func transferAllLeaderships(r *request) (string, error) {
	groups, err := r.Groups(r.ctx)
	if err != nil {
		return "", notApplied{err}
	}
	names := ledBy(groups, r.query.Get("name"))
	if len(names) == 0 {
		return "", refuse("this node leads no group")
	}
	for i, name := range names {
		switch err := r.TransferLeader(r.ctx, name, ""); {
		case err != nil && i == 0:
			return "", err
		case err != nil:
			return "", fmt.Errorf("only the leadership of %s was transferred. For %s: %s",
				andList(names[:i]), name, reason(err))
		}
	}
	return "Transferred leadership of " + andList(names) + ".", nil
}
