package node

import (
	"time"

	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/storage"
	"phonond/redisproto/replybudget"
)

// Hooks replace or adjust the parts of a node. Tests and "phonond dev" set them. Each may be zero.
type Hooks struct {
	// Storage opens the storage of a group. The disk is then unlimited, unless Config.Space is set.
	Storage func(group string) (*storage.Storage, error)
	// Group changes the configuration of a replica just before it is opened.
	Group     func(*group.Config)
	Migration func(*migration.Limits)
	// ProposerIdle is the router's ProposerIdle. The hook Group must set the same in the state machines.
	ProposerIdle time.Duration
	// ReplyLimits replaces the limits on the memory of replies, which otherwise follow max_memory.
	ReplyLimits replybudget.Limits
}
