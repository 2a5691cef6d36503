package rebalance

import (
	"slices"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/fsm/system"
)

// view is what the nodes report just before a decision.
type view struct {
	nodes   map[string][]status.Status // the replicas of each node that has answered
	leaders map[string]status.Status   // by group
	absent  []string                   // the nodes that have not answered
	health  placement.Health           // its Down lists the absent nodes that no other node hears from
	full    map[string]string          // by node, why health.Fits has passed it over
}

// survey asks all nodes for their replicas, and about those that do not answer.
func (r *Repairer) survey(s *system.State) view {
	v := view{nodes: r.Survey.Nodes(), full: map[string]string{}}
	v.leaders = status.Leaders(v.nodes)
	v.absent = slices.DeleteFunc(s.NodeIDs(), func(id string) bool {
		_, up := v.nodes[id]
		return up
	})
	began := time.Now()
	if len(v.absent) > 0 {
		r.askPeers(v.absent) // the survey may have taken seconds
	}
	v.health = placement.Health{Voters: map[string][]string{}, Leaders: map[string]string{}, Fits: v.fits}
	v.health.Down = slices.DeleteFunc(slices.Clone(v.absent), func(id string) bool {
		return began.Sub(r.watch.nodes[id].heard) < silenceThreshold
	})
	for name, lead := range v.leaders {
		v.health.Voters[name] = lead.Voters
		v.health.Leaders[name] = lead.Node
	}
	return v
}

func (v view) fits(node string, copies []string) bool {
	err := health.CheckRoom(v.nodes, node, copies)
	if err != nil {
		v.full[node] = err.Error()
	}
	return err == nil
}

// stuck reports whether a group's leader has taken all steps that it can without a planned voter that is down.
func (v view) stuck(g *system.Group) bool {
	lead := v.leaders[g.Name]
	return lead.Changing != "" && slices.ContainsFunc(g.Voters, func(id string) bool {
		return slices.Contains(v.absent, id) && !slices.Contains(lead.Voters, id)
	})
}

// sparesVoter reports whether a group's leader holds back the drop of a dead voter, because that node has returned.
func (v view) sparesVoter(g *system.Group, dead []string) bool {
	lead := v.leaders[g.Name]
	shrinks := len(lead.Voters) == placement.MaxVoters && len(g.Voters) < placement.MaxVoters
	return lead.Changing != "" && shrinks && slices.ContainsFunc(dead, func(id string) bool {
		return slices.Contains(lead.Voters, id) && slices.Contains(g.Learners, id) && !slices.Contains(v.health.Down, id)
	})
}
