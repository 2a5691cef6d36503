// Package internal holds the areas of a node. Each may use only those below it:
//
//	node           constructs all other parts, and starts and stops them in order
//	commands       the commands that a node answers itself: administration, INFO, CONFIG, Pub/Sub, Sentinel
//	observe        metrics, recent history, the audit trail, the HTTP port and the console
//	control        the control plane: metadata, membership, health, and moving leaders, replicas and keys
//	route          takes a client's command to the group that owns its keys, and retries
//	peer           connections, RPC and gossip between nodes
//	group          one replica of a Raft group, with its storage
//	mirrortoredis  copies keys to an ordinary Redis
//
// At the bottom are placement, the pure functions that decide where replicas and keys belong; connlimit, which bounds
// the connections of a port; tasks, which manages the lifetimes of goroutines; and late, which holds the parts that exist
// only after startup.
//
// A SET passes through redisproto, node, route, peer (unless this node is the leader), group and fsm. What a command does
// to the data is in fsm, and what it does to the client's connection in redisproto.
package internal
