package health

import (
	"fmt"
	"slices"

	"phonond/fsm/system"
)

// Network tells which nodes could still reach each other after a further failure. In the zero value, no link has
// failed.
type Network struct {
	Links  []FailedLink
	relays []*system.Node // the running nodes that relay for others if asked
}

// NewNetwork assembles the network from the nodes' reports.
func NewNetwork(state *system.State, groups []GroupView, reports NodeReports) Network {
	n := Network{Links: FailedLinks(state, groups, reports)}
	for i, node := range state.Nodes {
		if reports[node.ID].Relays {
			n.relays = append(n.relays, &state.Nodes[i])
		}
	}
	return n
}

// Between returns the failed link between two nodes, or nil.
func (n Network) Between(a, b *system.Node) *FailedLink {
	if i := slices.IndexFunc(n.Links, func(l FailedLink) bool { return l.joins(a, b) }); i >= 0 && a != b {
		return &n.Links[i]
	}
	return nil
}

// connects reports whether two nodes reach each other, directly or over one relay, without the nodes of lost.
func (n Network) connects(a, b *system.Node, lost LinkEnd) bool {
	link := n.Between(a, b)
	if link == nil {
		return true
	}
	return link.Via != nil && slices.ContainsFunc(n.relays, func(r *system.Node) bool {
		return !lost.has(r) && n.Between(a, r) == nil && n.Between(r, b) == nil
	})
}

// keepsQuorum reports whether one of the voters could lead a quorum of them without the nodes of lost.
func (n Network) keepsQuorum(voters []*system.Node, quorum int, lost LinkEnd) bool {
	left := slices.DeleteFunc(slices.Clone(voters), lost.has)
	return slices.ContainsFunc(left, func(leader *system.Node) bool {
		reached := 0
		for _, v := range left {
			reached += one(n.connects(leader, v, lost))
		}
		return reached >= quorum
	})
}

// SoleRelays returns the nodes without which a relayed link would separate its ends.
func (n Network) SoleRelays(state *system.State) (list []NeededNode) {
	for _, link := range n.Links {
		for _, via := range link.Via {
			if n.dependsOn(state, link, via) {
				list = append(list, NeededNode{
					Node: via,
					Why:  fmt.Sprintf("only %s can relay the failed link between %v and %v", via, link.A, link.B),
				})
			}
		}
	}
	return list
}

func (n Network) dependsOn(state *system.State, link FailedLink, relay string) bool {
	for i := range state.Nodes {
		for j := range i {
			if a, b := &state.Nodes[i], &state.Nodes[j]; link.joins(a, b) && !n.connects(a, b, LinkEnd{Node: relay}) {
				return true
			}
		}
	}
	return false
}
