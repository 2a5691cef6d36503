// Package hooks lets "phonond dev", the test harness and the simulation reach into a node. The hooks name internal
// types, so they cannot be fields of the public cluster.Config: they travel with its Network instead. "phonond server"
// never sets them.
package hooks

import (
	"time"

	"phonond/cluster/group"
	"phonond/cluster/migration"
	"phonond/cluster/storage"
	"phonond/cluster/transport"
)

// Hooks replace or adjust the parts of a node. Each may be zero.
type Hooks struct {
	// Storage opens the storage of a group. The disk is then unlimited, unless cluster.Config.Space is set.
	Storage func(group string) (*storage.Storage, error)
	// Group changes the configuration of a replica just before it is opened.
	Group     func(*group.Config)
	Migration func(*migration.Limits)
	// ProposerIdle is the router's ProposerIdle. The hook Group must set the same in the state machines.
	ProposerIdle time.Duration
}

// Network is a network that carries hooks.
type Network struct {
	transport.Network
	Hooks Hooks
}

// Of returns the hooks that a node's network carries, if any.
func Of(network transport.Network) Hooks {
	carrier, _ := network.(Network)
	return carrier.Hooks
}
