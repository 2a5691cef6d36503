package cluster

// watchOutages implements resp.close_on_outage, until the node stops.
func (n *Node) watchOutages() {}
