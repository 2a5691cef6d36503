package cluster

import (
	"time"

	"phonond/cluster/history"
	"phonond/cluster/rebalance"
)

// runRepair replaces the replicas of dead nodes, until the node stops.
func (n *Node) runRepair() {
	r := rebalance.Repairer{
		Node: n.self.ID, Delay: n.cfg.Config.RepairAfter, Stable: n.cfg.Settle, Log: n.log, Tasks: &n.tasks, State: &n.state, Survey: &n.survey,
		HasMirror: n.cfg.Config.Mirror.Has, LastHeard: n.membership.LastHeard,
		Record: func(node, what string) {
			n.sampler.AddEvent(history.Event{At: time.Now().UnixMilli(), Node: node, What: what})
		},
	}
	r.Run()
}
