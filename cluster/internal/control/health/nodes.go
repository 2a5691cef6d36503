package health

import (
	"cmp"
	"context"
	"slices"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/status"
	"phonond/fsm/system"
)

// NodeReport is what a node reports about itself, apart from its replicas.
type NodeReport struct {
	Uptime time.Duration          `json:"uptime"`
	Links  []transport.FailedLink `json:"links,omitempty"`
	Relays bool                   `json:"relays,omitempty"` // cluster.relay is on
	// Unready says that the node is stopping, or that an assigned replica has not joined its group.
	Unready string `json:"unready,omitempty"`
	// Passwords holds the [PasswordDigests] of resp.password. It is empty without a password, and nil if unknown.
	Passwords []string `json:"passwords"`
	// Mirror is whether the node's configuration gives its region a mirror.
	// Up to 0.7.0: nodes take a report that omits it for one of a release that adds no standbys.
	Mirror  bool        `json:"mirror"`
	Trusted TrustedPort `json:"trusted,omitzero"`
	// Starting is what the node waits for before it opens its replicas. If it is set, the other fields are not.
	Starting string `json:"-"`
}

// NodeReports holds the reports by node. Nodes that are down have none.
type NodeReports map[string]NodeReport

// ReportOf returns the report of one node.
func (s *Survey) ReportOf(ctx context.Context, node string) (NodeReport, error) {
	return rpc.CallJSON[NodeReport](ctx, s.Peers, node, "node", nil)
}

// reports collects the reports of all nodes.
func (s *Survey) reports() NodeReports {
	return rpc.CallAll(s.Peers, func(ctx context.Context, node string) (NodeReport, error) {
		r, err := s.ReportOf(ctx, node)
		if err != nil && ctx.Err() == nil {
			if why := AskStartup(ctx, s.Mux.Get(), node); why != "" {
				return NodeReport{Starting: why}, nil
			}
		}
		return r, err
	})
}

// DownFor returns how long the reporting node has not reached another, or 0 if it does.
func (r NodeReport) DownFor(node string) time.Duration {
	for _, l := range r.Links {
		if l.Peer == node && l.Via == "" {
			return l.For
		}
	}
	return 0
}

// Undialable reports whether a node is running but accepts no connections. That is the case if it has sent no report,
// and another node says that it gets connections from it but cannot dial it.
func (reports NodeReports) Undialable(node string) bool {
	if _, reported := reports[node]; reported {
		return false
	}
	for _, r := range reports {
		if slices.ContainsFunc(r.Links, func(l transport.FailedLink) bool { return l.Peer == node && l.OneWay }) {
			return true
		}
	}
	return false
}

// nodeStates names the state of each node. It is the only place that does. A node that reaches no majority may itself
// be partitioned, so it calls no other node down.
func nodeStates(all, unreachable, running []string, reports NodeReports) map[string]string {
	states := map[string]string{}
	for _, id := range all {
		switch {
		case !slices.Contains(unreachable, id):
			states[id] = status.NodeUp
		case reports[id].Starting != "":
			states[id] = status.NodeStarting
		case slices.Contains(running, id) || 2*len(unreachable) >= len(all):
			states[id] = status.NodeUnreachable
		default:
			states[id] = status.NodeDown
		}
	}
	return states
}

// Down reports whether a node does not respond, and no node that does respond hears from it.
func Down(groups []GroupView, node string) bool {
	if len(groups) == 0 {
		return false
	}
	g := &groups[0] // every view lists the nodes of the whole cluster
	return slices.Contains(g.UnreachableNodes, node) && !slices.Contains(g.Running, node)
}

// UnreadyNode is a node that is down or catching up.
type UnreadyNode struct {
	Node string
	Why  string // a predicate, such as "is down"
	Down bool   // see [Down]
}

// UnreadyNodes returns the nodes that a rolling restart waits for. A bad disk is no reason to wait, since waiting does
// not cure it: [Group.Needed] covers what it means for a quorum.
func UnreadyNodes(state *system.State, groups []GroupView, reports NodeReports) (list []UnreadyNode) {
	for _, node := range state.Nodes {
		if why := cmp.Or(whyUnready(node.ID, groups, reports[node.ID]), missingVote(state, groups, node)); why != "" {
			list = append(list, UnreadyNode{Node: node.ID, Why: why, Down: Down(groups, node.ID)})
		}
	}
	return list
}

func whyUnready(node string, groups []GroupView, report NodeReport) string {
	switch {
	case report.Starting != "":
		return "is " + status.NodeStarting
	case Down(groups, node):
		return "is " + groups[0].NodeStates[node]
	case report.Unready != "":
		return "is not ready: " + report.Unready
	}
	for _, g := range groups {
		for _, r := range g.Health.Replicas {
			if r.Node == node && r.Risk != "" && !r.disk {
				return r.Risk + " (group " + g.Name + ")"
			}
		}
	}
	return ""
}

// missingVote says that a node that is up will get a vote shortly, or returns "". Stopping another node before then
// could leave a group with fewer live voters than the operator expects.
func missingVote(state *system.State, groups []GroupView, node system.Node) string {
	for _, g := range groups {
		if slices.ContainsFunc(g.Health.Replicas, func(r Replica) bool { return r.Node == node.ID && r.disk }) {
			return ""
		}
	}
	if node.Dead && !node.Leaving {
		if state.Settings[metadata.MembersPaused] != "" {
			return "has returned, but stays demoted while membership changes are paused"
		}
		return "has returned, but is still demoted"
	}
	for _, g := range groups {
		spec := state.Group(g.Name)
		if spec == nil || !slices.Contains(spec.Voters, node.ID) || slices.Contains(g.Voters, node.ID) {
			continue
		}
		waitsForOther := slices.ContainsFunc(spec.Voters, func(id string) bool {
			return slices.Contains(g.UnreachableNodes, id)
		})
		if !waitsForOther {
			return "does not vote yet (group " + g.Name + ")"
		}
	}
	return ""
}
