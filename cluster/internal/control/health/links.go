package health

import (
	"slices"
	"time"

	"phonond/fsm/system"
)

// linkGrace is how long a node's peers may take to notice that it has started. Until then, they may still report the
// links that failed when it went down.
const linkGrace = 15 * time.Second

// LinkEnd is one end of a [FailedLink]: a node, or all running nodes of a region if Node is "".
type LinkEnd struct{ Node, Region string }

func (e LinkEnd) String() string {
	if e.Node == "" {
		return "region " + e.Region
	}
	return "node " + e.Node
}

func (e LinkEnd) has(n *system.Node) bool {
	return n != nil && (e.Node == n.ID || e.Node == "" && e.Region == n.Region)
}

// FailedLink is a direct link between running nodes that has failed in one direction or both.
type FailedLink struct {
	A, B       LinkEnd
	Via        []string // the nodes that relay its traffic, if any
	For        time.Duration
	DropsLarge bool // only large packets are lost
	OneWay     bool // A cannot dial B on any path, but B can dial A
}

// nodePair holds two node ids in ascending order.
type nodePair [2]string

func pairOf(a, b string) nodePair { return nodePair{min(a, b), max(a, b)} }

// FailedLinks returns the failed links that the nodes report, except those to nodes that are down. Links that have
// failed alike between a region and another region, or a node, are returned as one.
func FailedLinks(state *system.State, groups []GroupView, reports NodeReports) (list []FailedLink) {
	links := reportedLinks(state, groups, reports)
	linked := map[string]bool{}
	for pair := range links {
		linked[pair[0]] = true
		linked[pair[1]] = true
	}

	// Collect the possible ends of links. A region is one only if it has at least two running nodes.
	members := map[LinkEnd][]string{}
	var regions, nodes []LinkEnd
	for _, n := range state.Nodes {
		if Down(groups, n.ID) && !linked[n.ID] {
			continue
		}
		region := LinkEnd{Region: n.Region}
		node := LinkEnd{Node: n.ID, Region: n.Region}
		members[region] = append(members[region], n.ID)
		members[node] = []string{n.ID}
		nodes = append(nodes, node)
		if len(members[region]) == 2 {
			regions = append(regions, region)
		}
	}

	// Regions come before nodes, so that each link is covered by the widest ends possible.
	for _, ends := range [][2][]LinkEnd{{regions, regions}, {nodes, regions}, {regions, nodes}, {nodes, nodes}} {
		for _, a := range ends[0] {
			for _, b := range ends[1] {
				if link, ok := takeAll(links, members[a], members[b]); ok {
					link.A = a
					link.B = b
					list = append(list, link)
				}
			}
		}
	}
	return list
}

// reportedLinks returns the failed links between single nodes, with both directions merged. If only one end reports a
// link, A.Node names that end, which gives a one-way failure its direction.
func reportedLinks(state *system.State, groups []GroupView, reports NodeReports) map[nodePair]FailedLink {
	links := map[nodePair]FailedLink{}
	for from, report := range reports {
		for _, l := range report.Links {
			peer, reported := reports[l.Peer]
			switch {
			case state.Node(from) == nil || state.Node(l.Peer) == nil:
			case l.For < contactTimeout: // a node that has just crashed was still just heard from
			case Down(groups, l.Peer) && !l.DropsLarge:
			case reported && peer.Uptime < linkGrace:
			default:
				pair := pairOf(from, l.Peer)
				link := FailedLink{For: l.For, DropsLarge: l.DropsLarge}
				if l.Via != "" {
					link.Via = []string{l.Via}
				}
				if reverse, both := links[pair]; both {
					link = link.merge(reverse)
				} else {
					link.A.Node = from
					link.OneWay = l.OneWay
				}
				links[pair] = link
			}
		}
	}
	return links
}

// takeAll removes the links between two sets of nodes and merges them, if all have failed in the same way.
func takeAll(links map[nodePair]FailedLink, as, bs []string) (all FailedLink, ok bool) {
	first := links[pairOf(as[0], bs[0])]
	var pairs []nodePair
	for _, a := range as {
		for _, b := range bs {
			l, failed := links[pairOf(a, b)]
			alike := l.DropsLarge == first.DropsLarge && l.OneWay == first.OneWay && (l.Via == nil) == (first.Via == nil)
			reversed := l.OneWay && l.A.Node != a
			if !failed || !alike || reversed {
				return all, false
			}
			all = all.merge(l)
			pairs = append(pairs, pairOf(a, b))
		}
	}
	for _, p := range pairs {
		delete(links, p)
	}
	all.OneWay = first.OneWay
	return all, true
}

func (l FailedLink) merge(other FailedLink) FailedLink {
	via := slices.Concat(l.Via, other.Via)
	slices.Sort(via)
	return FailedLink{
		Via:        slices.Compact(via),
		For:        max(l.For, other.For),
		DropsLarge: l.DropsLarge || other.DropsLarge,
	}
}

// joins reports whether the link includes the one between two nodes.
func (l FailedLink) joins(a, b *system.Node) bool {
	return l.A.has(a) && l.B.has(b) || l.A.has(b) && l.B.has(a)
}
