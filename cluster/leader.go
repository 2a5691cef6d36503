package cluster

import "phonond/cluster/rebalance"

// wireLeader creates the manager of this node's leaderships.
func (n *Node) wireLeader() {
	n.leader = &rebalance.Leader{
		Node: n.self.ID, Region: n.self.Region, HomeDelay: n.cfg.Settle, Log: n.log, Tasks: &n.tasks, State: &n.state, Peers: n.peers,
		Survey: &n.survey, Writes: &n.disk.Writes, Space: n.disk.Space, Groups: n.localGroups,
	}
}

// runLeader starts the tasks that this node performs for the groups that it leads.
func (n *Node) runLeader() {
	for _, task := range []func(){n.leader.ReturnToPreferred, n.leader.TransferIfUnfit, n.leader.TransferIfDiskSlow, n.leader.ChangeMembers} {
		n.tasks.Go(task)
	}
}
