package health

import (
	"fmt"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/fsm/system"
)

// AddStandbys calls [metadata.AddStandbys] with the nodes that can take a replica at present. groups is a result of
// [Survey.Groups]. unfit maps each node that was passed over to the reason, with a remedy if it needs one.
func AddStandbys(s *system.State, groups []GroupView, mirrors metadata.HasMirror) (unfit map[string]string, _ error) {
	nodes := map[string][]status.Status{}
	for _, g := range groups {
		for _, r := range g.Replicas {
			if r.Reported {
				nodes[r.Node] = append(nodes[r.Node], r.Status)
			}
		}
	}

	unfit = map[string]string{}
	h := placement.Health{Down: groups[0].UnreachableNodes}
	for _, n := range s.Nodes {
		// A node that is catching up has not yet used the memory and disk space that its replicas will need.
		switch why := whyUnready(n.ID, groups, NodeReport{}); {
		case why != "":
			unfit[n.ID] = fmt.Sprintf("node %s %s", n.ID, why)
		case n.Dead:
			unfit[n.ID] = fmt.Sprintf("node %s is still demoted", n.ID)
		}
	}
	full := map[string]bool{}
	h.Fits = func(node string, copies []string) bool {
		if unfit[node] != "" && !full[node] { // a node without room for one group may have room for another
			return false
		}
		err := CheckRoom(nodes, node, copies)
		if err != nil {
			full[node] = true
			unfit[node] = fmt.Sprintf("%v; make room there, or add a node in %s", err, s.Node(node).Region)
		}
		return err == nil
	}
	return unfit, metadata.AddStandbys(s, h, mirrors)
}
