package group

import (
	"github.com/hashicorp/raft"

	"phonond/cluster/groupapi"
	"phonond/fsm"
	"phonond/fsm/oplog"
)

// Tracer observes a replica, so that the simulation can check it. The methods must not call the group.
type Tracer interface {
	// Submitted is called for each attempt of a request, and answered just before the attempt gets its result.
	Submitted(r groupapi.Request) (answered func(error))
	// Applying is called before m applies an entry, and applied afterwards. state and term are the replica's; in the
	// state [raft.Shutdown], the entry may be uncommitted: see [Group.Recover].
	Applying(m fsm.Position, e *oplog.Entry, state raft.RaftState, term uint64) (applied func())
	// Recovered is called with the state from which the group restarts after a recovery.
	Recovered(s fsm.Snapshot)
}

// applyTraced applies an entry to the state machine. g.mu must be held.
func (g *Group) applyTraced(l *raft.Log, e *oplog.Entry) ([]fsm.Outcome, error) {
	if g.cfg.Tracer == nil {
		return g.machine.Apply(l.Index, l.Term, e)
	}
	applied := g.cfg.Tracer.Applying(g.machine, e, g.raft.State(), g.raft.CurrentTerm())
	outcomes, err := g.machine.Apply(l.Index, l.Term, e)
	if err == nil {
		applied()
	}
	return outcomes, err
}
