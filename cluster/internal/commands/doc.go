// Package commands is the area of the commands that a node answers itself, or from several groups. Commands on keys are
// in fsm instead, and those about a connection in redisproto.
//
//	admin      the PHONON.* commands behind phononctl
//	backup     PHONON.BACKUP and PHONON.RESTORE
//	info       INFO and CLUSTER
//	settings   CONFIG GET and CONFIG SET; the configuration file is cluster/config's
//	lockquery  reads of locks across groups, and deadlock detection
//	scripting  FUNCTION, and the Lua engine's connection to the node
//	pubsub     delivery of messages, keyspace events and invalidations between nodes
//	sentinel   the Redis Sentinel protocol
//
// They may use every area but node, which registers them.
package commands
