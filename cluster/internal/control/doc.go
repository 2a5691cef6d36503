// Package control is the control plane. The metadata says what the cluster should be, and background loops bring it
// there.
//
//	metadata        each node's copy of the system group's state, and the changes to it
//	membership      bootstrap; joining, replacing and removing nodes; disaster recovery
//	replicamanager  opens and deletes this node's replicas
//	rebalance       moves leadership and votes, repairs groups after a node's failure, and adds standbys for mirrors
//	migration       moves keys between groups
//	clocksync       agrees on the wall time
//	health          judges groups and nodes: readiness, tolerance, and which node may restart
//
// They may use every area but node, commands and observe.
package control
