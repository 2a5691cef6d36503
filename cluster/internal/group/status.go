package group

import (
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/admission"
	"phonond/cluster/internal/group/lockstats"
	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/fsm"
)

// counters are the statistics of an [applier].
type counters struct {
	bytes    atomic.Int64 // bytes of entries applied since the start
	entries  atomic.Int64
	requests atomic.Int64

	snapshots     atomic.Int64
	snapshotBytes atomic.Int64
	snapshotStall atomic.Int64 // how long the last snapshot blocked Apply, in µs
	snapshotTook  atomic.Int64 // duration of the last snapshot write in µs
	restored      atomic.Int64 // duration of the last snapshot restore in µs; 0 if there was none

	writingSnapshot atomic.Bool
}

// Status returns the current status of the replica.
func (g *Group) Status() status.Status {
	stats := &g.applier.stats
	s := status.Status{
		Group:         g.cfg.Name,
		Node:          g.cfg.Node,
		Replica:       g.cfg.Replica,
		State:         strings.ToLower(g.raft.State().String()),
		Term:          g.raft.CurrentTerm(),
		Leader:        g.Leader(),
		LastLog:       g.raft.LastIndex(),
		Commit:        g.raft.CommitIndex(),
		Elected:       g.terms.Elected(),
		Entries:       stats.entries.Load(),
		Requests:      stats.requests.Load(),
		Snapshots:     stats.snapshots.Load(),
		SnapshotBytes: stats.snapshotBytes.Load(),
		SnapshotStall: micros(&stats.snapshotStall),
		SnapshotTook:  micros(&stats.snapshotTook),
		RestoreTook:   micros(&stats.restored),
		Space:         g.cfg.Space(),
		LogWrite:      g.raft.WriteLatency(),
		Waiting:       g.Waiters(),
		Fenced:        g.Fenced(),
		AwaitsRegion:  g.cfg.AwaitsRegion(),
	}
	s.Scripts, s.ScriptRetries = g.scripts.Runs()
	_, s.DiskWait = g.raft.DiskWait()
	if waits := g.members.blocker.Load(); waits != nil {
		s.Changing = *waits
	}
	if err := g.Stuck(); err != nil {
		s.Stuck = err.Error()
	}

	lead := g.lead.Current()
	s.Serving = lead != nil && lead.Term == s.Term
	if s.Serving {
		if err := g.admission.Admit(admission.SampleWrite); err != nil {
			s.Refusal = err.Error()
		}
	} else if s.State == "leader" && s.Stuck != "" {
		s.Refusal = s.Stuck
	} else if s.State == "leader" {
		s.Refusal = "the first entry of its term is not applied yet"
	}

	g.viewUnlessStuck(func(m fsm.Machine) {
		s.Epoch = m.Epoch()
		s.Applied = m.Index()
		s.Digest = m.Digest()
		s.Clock = m.Clock()
		s.Token = m.LastToken()
		if s.Serving && m.Restoring().Phase >= fsm.RestoreFenced {
			s.Refusal = "a restore blocks the keys that it replaces"
		}
		s.Bytes = m.Bytes()
		s.CachedScripts = m.Scripts()
		s.Sessions = m.OwnSessions()
		s.Reaped = m.ExpiredKeys()
	})

	for _, server := range g.Servers() {
		s.Replicas = append(s.Replicas, string(server.ID))
		if server.Suffrage == raft.Voter {
			s.Voters = append(s.Voters, placement.ReplicaNode(string(server.ID)))
		} else {
			s.Learners = append(s.Learners, placement.ReplicaNode(string(server.ID)))
		}
	}

	s.Recent = g.logEnds.oldest()
	s.Done = g.raft.AppliedIndex()
	s.Peers = g.Peers()
	s.Settled = g.members.committed(lead)
	s.Leases = g.cfg.Timing.LeaseGrant > 0
	s.Leased = g.lease.Recent()
	s.LastContact = g.LastContact()
	return s
}

// LastContact returns the time since the leader's last message: -1 if there was none, 0 on the leader itself.
func (g *Group) LastContact() time.Duration {
	switch last := g.raft.LastContact(); {
	case g.raft.State() == raft.Leader:
		return 0
	case last.IsZero():
		return -1
	default:
		return time.Since(last)
	}
}

// Elections returns how often this replica has become leader since it started, and the current term.
func (g *Group) Elections() (elected int64, term uint64) {
	return g.terms.Elected(), g.raft.CurrentTerm()
}

// Entries returns how many entries the replica has applied since the start.
func (g *Group) Entries() int64 { return g.applier.stats.entries.Load() }

// WatchBytes returns the memory that the registrations of watched keys take. It takes no lock.
func (g *Group) WatchBytes() int64 { return g.state.WatchBytes() }

// Waiters returns the number of blocked calls.
func (g *Group) Waiters() int { return g.waiters.Count() }

// Sessions returns the number of sessions that this replica tracks as leader: see [sessions.Expirer.Count].
func (g *Group) Sessions() int { return g.sessions.Count() }

// LockStats returns the totals since the replica started.
func (g *Group) LockStats() lockstats.Stats { return g.locks.Stats() }

// Counts returns the numbers of locks and references in this replica's state, and of the sessions whose home is this
// group.
func (g *Group) Counts() (stats fsm.Stats, sessions int) {
	g.viewUnlessStuck(func(m fsm.Machine) { stats, sessions = m.Stats(), m.OwnSessions() })
	return stats, sessions
}

// DiskWait returns how long commits have recently waited for this leader's disk alone, and the disk's recent
// write latency.
func (g *Group) DiskWait() (waited, write time.Duration) {
	waited, _ = g.raft.DiskWait()
	return waited, g.raft.WriteLatency()
}

// Servers returns the Raft configuration as known to this replica.
func (g *Group) Servers() []raft.Server { return g.raft.Servers() }

func micros(n *atomic.Int64) time.Duration { return time.Duration(n.Load()) * time.Microsecond }

// Position returns this replica's latest vote and last applied entry. Applied entries are committed and are
// never truncated. ok is false after a failed write, because the disk's contents are then unknown.
func (g *Group) Position() (p Position, ok bool) {
	p.Vote = g.raft.CurrentTerm()
	m := g.state.RLockPosition()
	p.Term = m.Term()
	p.Index = m.Index()
	g.state.RUnlock()
	// Check for a failure after reading the term. Raft is not told when persisting its term fails, so the term
	// may not be on disk.
	return p, !g.state.Failed() && g.raft.Err() == nil
}

// Position is a replica's latest vote and the end of its log.
type Position = raftshim.Position
