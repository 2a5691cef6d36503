package placement

import (
	"fmt"
	"slices"
	"strings"
)

// StopsWithout returns the names of the groups that have no quorum while the given nodes are down, in
// the order of Groups.
func (p Placement) StopsWithout(away ...string) []string {
	var stopped []string
	for _, g := range p.Groups {
		left := 0
		for _, id := range g.Voters {
			if !slices.Contains(away, id) {
				left++
			}
		}
		if left < quorum(len(g.Voters)) {
			stopped = append(stopped, g.Name)
		}
	}
	return stopped
}

func (p Placement) nodesIn(region string) []string {
	var ids []string
	for _, n := range p.nodes {
		if n.Region == region {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// Warnings describes, for operators, the failures that this cluster does not survive although users may expect
// it to. There are none if any one node may fail, there are several regions, every region has nodes, and every
// region with a mirror has two replicas of each group. Under GoalNode, not surviving the loss of a region is
// expected.
func (p Placement) Warnings() []string {
	var warnings []string
	warn := func(format string, args ...any) { warnings = append(warnings, fmt.Sprintf(format, args...)) }

	// The nodes whose failure costs groups their quorum, keyed by the list of those groups.
	stops := map[string][]string{}
	var order []string
	for _, n := range p.nodes {
		if groups := strings.Join(p.StopsWithout(n.ID), ", "); groups != "" {
			if stops[groups] == nil {
				order = append(order, groups)
			}
			stops[groups] = append(stops[groups], n.ID)
		}
	}
	if len(p.nodes) == 1 {
		warn("one node: everything stops while it is down, and losing its disk loses all data; add two nodes")
	} else {
		for _, groups := range order {
			warn("no node to spare: while %s is down, these groups stop: %s; add nodes until there are three",
				strings.Join(stops[groups], " or "), groups)
		}
	}

	if len(p.regions) == 1 {
		warn("one region: everything stops while %s is down; add a region: phononctl region add NAME", p.regions[0])
	}
	for _, r := range p.regions {
		if len(p.nodesIn(r)) == 0 {
			warn("region %s has no nodes, so other regions host and lead its group; add nodes in %s", r, r)
		}
	}

	for _, g := range p.Groups {
		for _, r := range p.regions {
			if p.dependsOnAwayRegion(g, r) {
				warn("group %s stops while region %s is down, because a quorum of its voters is there; add nodes in %s",
					g.Name, r, g.Home)
			}
		}
	}

	for _, sole := range p.SoleCopiers() {
		warn("%v", sole)
	}
	return warnings
}

// dependsOnAwayRegion reports whether a region's group, although its home has nodes, has no quorum without another
// region of several nodes.
func (p Placement) dependsOnAwayRegion(g Group, region string) bool {
	if g.Name == System || region == g.Home || len(p.nodesIn(g.Home)) == 0 {
		return false
	}
	nodes := p.nodesIn(region)
	votes := 0
	for _, id := range g.Voters {
		votes += one(slices.Contains(nodes, id))
	}
	return len(nodes) > 1 && votes >= quorum(len(g.Voters))
}
