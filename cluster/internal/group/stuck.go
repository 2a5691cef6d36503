package group

import (
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/watchdog"
	"phonond/fsm"
)

// Stuck says why this replica makes no progress, or returns nil: see package watchdog. A stuck replica does not lead.
// Stuck takes no lock.
func (g *Group) Stuck() error { return g.watchdog.Err() }

// wireWatchdog creates the watchdog.
func (g *Group) wireWatchdog() {
	wasStuck := false
	g.watchdog = watchdog.New(watchdog.Config{
		Activity:   g.raft.Activity,
		Locked:     g.stateLocked,
		AskApplied: g.askApplied,
		Verdict: func(err error) {
			stuck := err != nil
			g.raft.Withdraw(stuck)
			// The rest runs in the background, because it may meet whatever has stopped the loop.
			if lead := g.lead.Current(); stuck && lead != nil {
				g.tasks.Go(func() { g.lead.End(lead) }) // this also stops the renewal of the leader's lease
			}
			if stuck != wasStuck {
				wasStuck = stuck
				g.tasks.Go(func() { g.logStuck(err) })
			}
		},
	})
}

// viewUnlessStuck calls f with the state, which may be unloaded, unless a stuck replica keeps it locked. That must
// still report its status, and then looks as if it had applied nothing yet.
func (g *Group) viewUnlessStuck(f func(m fsm.Machine)) {
	lock := g.state.RLockPosition
	if g.Stuck() != nil {
		lock = g.state.TryRLock
	}
	if m := lock(); m != nil {
		defer g.state.RUnlock()
		f(m)
	}
}

func (g *Group) stateLocked() bool {
	if g.state.TryRLock() == nil {
		return true
	}
	g.state.RUnlock()
	return false
}

// askApplied asks the other replicas for their applied indexes.
func (g *Group) askApplied(done func(index uint64)) {
	for _, s := range g.raft.Servers() {
		if g.cfg.Peers == nil || string(s.ID) == g.cfg.Replica {
			continue
		}
		g.cfg.Peers.Heartbeat(string(s.ID), false, func(p groupapi.HeartbeatResponse, err error) {
			if err == nil {
				done(p.Index)
			}
		})
	}
}

func (g *Group) logStuck(err error) {
	if err != nil {
		g.log.Error("the replica is stuck, and will not lead until it recovers; restart this node", "reason", err)
	} else {
		g.log.Info("the replica is no longer stuck")
	}
}
