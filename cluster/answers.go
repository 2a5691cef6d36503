package cluster

import "phonond/cluster/rpc"

// answers has what this node answers other nodes, by the names of their questions.
func (n *Node) answers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// waits until a key has changed in a group that this node leads
		"changes": n.answerChanges,
		// reads from a replica here, for clients that accept old replies
		"near": n.near.Answer,
		// the subscribers here, and clients that are named by their ids
		"pubsub": n.bus.answer,
	}
}
