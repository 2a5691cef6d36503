package group

// Local is the set of replicas that a node hosts, as the other parts of the node see it. Its methods never block.
type Local interface {
	// Running reports whether the node has joined its cluster and opened its replicas.
	Running() bool
	// All returns the replicas by group name, or nil until the node is running. The map is immutable.
	All() map[string]*Group
}
