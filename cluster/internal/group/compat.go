package group

import (
	"phonond/fsm"
	"phonond/redisproto/feature"
)

// Up to 0.6.0: old nodes cannot apply all entries, and do not number the messages of an entry.

// Features tells a leader what all nodes of the cluster support.
type Features struct {
	// CanChunk reports whether all nodes support requests split over several entries. Nil means that they do.
	CanChunk func() bool
	// CanDrain reports whether all nodes can release a session's locks over several entries
	// ([fsm.SessionStop]). Nil means that they can.
	CanDrain func() bool
	// CanRaiseTokens reports whether all nodes support [fsm.RaiseTokens]. If so, the leader of a group that has issued
	// no token first raises its counter: see [fsm.FirstToken]. Nil means never.
	CanRaiseTokens func() bool
	// Level returns the cluster's feature level, which the leader logs with [fsm.SetLevel]. Nil means never.
	Level func() int
}

// Up to 0.7.0: old nodes take the capacity in a heartbeat for the flag of a slow disk.

// legacyNoAllowances reports whether the cluster may have such a node.
func (f *Features) legacyNoAllowances() bool { return f.Level() < feature.Allowances }

// legacyUnnumbered reports whether the broadcasts of the last applied entry must omit positions.
func legacyUnnumbered(m fsm.State) bool { return m.Level() < feature.Messages }
