// Package peer is the area of communication between nodes. It never chooses a leader, and never retries a request.
//
//	transport  the cluster port: TLS, the handshake, and relays around failed links
//	rpc        forwarded requests and other calls, over one connection of transport per peer
//	gossip     liveness and addresses, by hashicorp/memberlist
//
// Of the other areas, they use only the messages in group/groupapi. Raft's own messages are encoded in group/raftshim.
package peer
