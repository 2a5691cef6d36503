package cluster

// runRepair replaces the replicas of dead nodes, until the node stops.
func (n *Node) runRepair() {}
