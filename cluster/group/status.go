package group

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/group/raftshim"
	"phonond/cluster/placement"
	"phonond/cluster/status"
	"phonond/fsm"
)

// counters are the statistics of a group.
type counters struct {
	bytes    atomic.Int64 // bytes of entries applied since the start
	entries  atomic.Int64
	requests atomic.Int64
	elected  atomic.Int64 // how often this replica has become leader

	scripts       atomic.Int64 // runs of requests with scripts, retries included
	scriptRetries atomic.Int64 // retries caused by a change to a key that the script had read

	snapshots     atomic.Int64
	snapshotBytes atomic.Int64
	snapshotStall atomic.Int64 // how long the last snapshot blocked Apply, in µs
	snapshotTook  atomic.Int64 // duration of the last snapshot write in µs
	restored      atomic.Int64 // duration of the last snapshot restore in µs; 0 if there was none
}

// Status returns the current status of the replica.
func (g *Group) Status() status.Status {
	s := status.Status{
		Group: g.cfg.Name, Node: g.cfg.Node, Replica: g.cfg.Replica, State: strings.ToLower(g.raft.State().String()),
		Term: g.raft.CurrentTerm(), Leader: g.Leader(), LastLog: g.raft.LastIndex(), Commit: g.raft.CommitIndex(),
		Elected: g.stats.elected.Load(), Entries: g.stats.entries.Load(), Requests: g.stats.requests.Load(), Snapshots: g.stats.snapshots.Load(),
		Scripts: g.stats.scripts.Load(), ScriptRetries: g.stats.scriptRetries.Load(), Waiting: g.Waiters(),
		SnapshotBytes: g.stats.snapshotBytes.Load(), SnapshotStall: micros(&g.stats.snapshotStall),
		SnapshotTook: micros(&g.stats.snapshotTook), RestoreTook: micros(&g.stats.restored), Space: g.cfg.Space(),
		LogWrite: g.raft.WriteLatency(),
	}
	_, s.DiskWait = g.raft.DiskWait()
	if waits := g.changeBlocker.Load(); waits != nil {
		s.Changing = *waits
	}
	lead := g.lead.Load()
	s.Serving = lead != nil && lead.term == s.Term
	if s.Serving {
		if err := g.admit(&sampleWrite); err != nil {
			s.Refusal = err.Error()
		}
	} else if s.State == "leader" {
		s.Refusal = "the first entry of its term is not applied yet"
	}
	g.mu.RLock()
	s.Epoch, s.Applied, s.Digest, s.Clock = g.machine.Epoch(), g.machine.Index(), g.machine.Digest(), g.machine.Clock()
	s.Token = g.machine.LastToken()
	if s.Serving && g.machine.Restoring().Phase >= fsm.RestoreFenced {
		s.Refusal = "a restore blocks the keys that it replaces"
	}
	s.Bytes, s.CachedScripts, s.Reaped = g.machine.Bytes(), g.machine.Scripts(), g.machine.ExpiredKeys()
	g.mu.RUnlock()
	for _, server := range g.Servers() {
		s.Replicas = append(s.Replicas, string(server.ID))
		if server.Suffrage == raft.Voter {
			s.Voters = append(s.Voters, placement.ReplicaNode(string(server.ID)))
		} else {
			s.Learners = append(s.Learners, placement.ReplicaNode(string(server.ID)))
		}
	}
	s.Recent, s.Done, s.Peers = g.logEnds.oldest(), g.raft.AppliedIndex(), g.Peers()
	s.Settled = g.membershipCommitted(lead)
	s.Leases = g.cfg.LeaseGrant > 0
	s.Leased = s.Leases && g.lease.until.Load() > int64(g.cfg.Uptime()-g.cfg.LeaseGrant)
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
	return g.stats.elected.Load(), g.raft.CurrentTerm()
}

// Entries returns how many entries the replica has applied since the start.
func (g *Group) Entries() int64 { return g.stats.entries.Load() }

// DiskWait returns how long commits have recently waited for this leader's disk alone, and the disk's recent
// write latency.
func (g *Group) DiskWait() (waited, write time.Duration) {
	waited, _ = g.raft.DiskWait()
	return waited, g.raft.WriteLatency()
}

// Servers returns the Raft configuration as known to this replica.
func (g *Group) Servers() []raft.Server {
	f := g.raft.GetConfiguration()
	if f.Error() != nil {
		return nil
	}
	return slices.Clone(f.Configuration().Servers) // raft keeps using the original slice
}

func micros(n *atomic.Int64) time.Duration { return time.Duration(n.Load()) * time.Microsecond }

// Position returns this replica's latest vote and last applied entry. Applied entries are committed and are
// never truncated. ok is false after a failed write, because the disk's contents are then unknown.
func (g *Group) Position() (p Position, ok bool) {
	p.Vote = g.raft.CurrentTerm()
	g.mu.RLock()
	p.Term, p.Index = g.machine.Term(), g.machine.Index()
	g.mu.RUnlock()
	// Check for a failure after reading the term. Raft is not told when persisting its term fails, so the term
	// may not be on disk.
	return p, !g.failed.Load() && g.raft.Err() == nil
}

// Position is a replica's latest vote and the end of its log.
type Position = raftshim.Position
