// Package cluster runs a node of a phonond cluster: see [Start]. It has no global state, so one process can run many nodes.
//
// This package and config (a node's settings), identity (its names) and status (what a replica reports) are API. The
// other folders are not:
//
//	internal  the node itself; its package comment is the map
//	launch    what the command phonond needs beyond the API
//	shared    small libraries that both the node and the commands use
//	test      whole clusters in virtual time: the harness, the integration tests and the simulator
package cluster
