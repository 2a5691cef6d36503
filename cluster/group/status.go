package group

import (
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/group/raftshim"
	"phonond/cluster/placement"
	"phonond/cluster/storage"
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

// Status is the state of a replica, with its statistics.
type Status struct {
	Group    string
	Node     string
	Replica  string // the name of the replica
	Epoch    uint64
	State    string // "leader", "follower", "candidate" or "shutdown"
	Serving  bool   // the replica is leader and accepts requests
	Term     uint64
	Leader   string
	Voters   []string // node IDs of the voters
	Learners []string // node IDs of the learners
	Replicas []string // replica names of all members
	Settled  bool     // the replica is the leader, and its configuration is committed
	Changing string   // on the leader: why the next membership change has to wait
	Leases   bool     // lease reads are enabled: see [Config.LeaseGrant]
	Leased   bool     // the leader holds a lease, or did a moment ago
	LastLog  uint64   // index of the last entry in the log
	Commit   uint64
	Applied  uint64 // index of the last command applied
	Digest   uint64 // the state's rolling digest after the last command applied
	Clock    int64  // cluster clock, ms
	Token    uint64 // the highest fencing token issued

	Bytes  int64 // estimated memory used by the keys
	Reaped int64 // number of keys expired since the replica started

	Space storage.Space // free space on the replica's disk

	LogWrite time.Duration // recent latency of log writes; 0 if unknown
	DiskWait time.Duration // total time that commits were delayed only by this replica's disk
	SlowDisk bool          // the disk was recently too slow for the node to lead any group; set by the node

	LastContact time.Duration // time since the leader's last message; -1 if there was none, 0 on the leader itself

	// Nodes of release 0.2.0 do not send the fields below.
	Recent        uint64 `json:",omitempty"` // the last log index a few seconds ago
	Done          uint64 `json:",omitempty"` // index of the last applied entry of any type
	Peers         []Peer `json:",omitempty"` // on the leader: the progress of the other replicas
	CachedScripts int    `json:",omitempty"` // number of scripts in the script cache

	// Nodes of release 0.2.1 do not send the fields below.
	Refusal string `json:",omitempty"` // on the leader: why it would reject a write now
	// The next four fields are filled in by the node, not by this package.
	ClientRefusal string `json:",omitempty"` // why the node is pausing or rejecting its own clients
	MemoryUsed    int64  `json:",omitempty"` // bytes of live heap
	MemoryLimit   int64  `json:",omitempty"` // the max_memory setting in bytes; 0 for no limit
	MemoryFull    bool   `json:",omitempty"` // as leader, the replica rejects writes that need memory

	Elected           int64 // how often the replica has become leader since the start
	Entries, Requests int64 // numbers of entries and requests applied since the replica started
	Scripts           int64 // runs of requests with scripts on this node, retries included
	ScriptRetries     int64 // retries caused by a change to a key that the script had read
	Waiting           int   // blocked calls queued on this leader
	Snapshots         int64 // snapshots written since the start
	SnapshotBytes     int64 // size of the last snapshot
	SnapshotStall     time.Duration
	SnapshotTook      time.Duration
	RestoreTook       time.Duration
}

// Status returns the current status of the replica.
func (g *Group) Status() Status {
	s := Status{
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

// Members returns the group's members as listed in the status.
func (s *Status) Members() (members []placement.Member) {
	for _, name := range s.Replicas {
		members = append(members, placement.Member{Name: name, Voter: slices.Contains(s.Voters, placement.ReplicaNode(name))})
	}
	return members
}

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
