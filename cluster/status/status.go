// Package status defines what a replica reports about itself, to the other nodes and to programs that embed a node.
// It is part of the Go API. Package group fills the types in, and package health assesses them.
package status

import (
	"slices"
	"strings"
	"time"
)

// Status is the state of a replica, with its statistics. Nodes exchange it as JSON, so the names and the order of
// its fields are a wire format. That, and the programs that read the fields, keep it flat.
type Status struct {
	// The replica and its group.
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
	Leases   bool     // lease reads are enabled
	Leased   bool     // the leader holds a lease, or did a moment ago

	// The log and the state machine.
	LastLog uint64 // index of the last entry in the log
	Commit  uint64
	Applied uint64 // index of the last command applied
	Digest  uint64 // the state's rolling digest after the last command applied
	Clock   int64  // cluster clock, ms
	Token   uint64 // the highest fencing token issued
	Bytes   int64  // estimated memory used by the keys
	Reaped  int64  // number of keys expired since the replica started

	// The disk.
	Space    Space         // free space on the replica's disk
	LogWrite time.Duration // recent latency of log writes; 0 if unknown
	DiskWait time.Duration // total time that commits were delayed only by this replica's disk
	SlowDisk bool          // the disk was recently too slow for the node to lead any group; set by the node

	LastContact time.Duration // time since the leader's last message; -1 if there was none, 0 on the leader itself

	// Progress.
	Recent        uint64 `json:",omitempty"` // the last log index a few seconds ago
	Done          uint64 `json:",omitempty"` // index of the last applied entry of any type
	Peers         []Peer `json:",omitempty"` // on the leader: the progress of the other replicas
	CachedScripts int    `json:",omitempty"` // number of scripts in the script cache

	Refusal string `json:",omitempty"` // on the leader: why it would reject a write now
	Stuck   string `json:",omitempty"` // why the replica makes no progress; nodes of release 0.7.0 do not send it
	Fenced  bool   `json:",omitempty"` // a recovery has taken the replica out of its group, and has not finished
	// AwaitsRegion is set while the replica stays out of elections, because its whole region has restarted.
	AwaitsRegion bool `json:",omitempty"`
	// The next four fields describe the node, not the replica.
	ClientRefusal string `json:",omitempty"` // why the node is pausing or rejecting its own clients
	MemoryUsed    int64  `json:",omitempty"` // bytes of live heap
	MemoryLimit   int64  `json:",omitempty"` // the max_memory setting in bytes; 0 for no limit
	MemoryFull    bool   `json:",omitempty"` // as leader, the replica rejects writes that need memory

	Sessions int `json:",omitempty"` // open sessions whose home is this group

	// Statistics.
	Elected           int64 // how often the replica has become leader since the start
	Entries, Requests int64 // numbers of entries and requests applied since the replica started
	Scripts           int64 // runs of requests with scripts on this node, retries included
	ScriptRetries     int64 // retries caused by a change to a key that the script had read
	Waiting           int   // blocked calls queued on this leader
	Snapshots         int64 // snapshots written since the start
	SnapshotBytes     int64 // size of the last snapshot
	// How long the last snapshot blocked the applying of entries, how long it took to write, and how long the last
	// restore of a snapshot took.
	SnapshotStall time.Duration
	SnapshotTook  time.Duration
	RestoreTook   time.Duration
}

// Peer is the leader's view of another replica.
type Peer struct {
	Node    string
	Replica string        // the replica's name
	Voter   bool          // the replica counts toward the quorum
	Last    uint64        // index of the last entry that the replica acknowledged; 0 if unknown
	Filling bool          // the replica is being sent a snapshot
	Space   Space         // last reported free space; known only for voters
	Contact time.Duration // time since the replica's last response; -1 if there was none
}

// Member is a member of a group as its leader sees it.
type Member struct {
	Name  string
	Voter bool
	// Up is true if the replica responded in time and has the leader's last committed entry.
	Up bool
}

// Members returns the group's members as listed in the status.
func (s *Status) Members() (members []Member) {
	voters := slices.Clone(s.Voters)
	for _, name := range s.Replicas {
		node, _, _ := strings.Cut(name, "#") // a replica's name is NODE or NODE#NUMBER
		// During a replacement a node has two. The older one comes first, and the newer one gets its vote later.
		i := slices.Index(voters, node)
		members = append(members, Member{Name: name, Voter: i >= 0})
		if i >= 0 {
			voters = slices.Delete(voters, i, i+1)
		}
	}
	return members
}

// HasLearner reports whether a replica is a member without a vote. Its node is still among the Voters for as long as
// the replica that it replaces is one.
func (s *Status) HasLearner(replica string) bool {
	return slices.Contains(s.Members(), Member{Name: replica})
}

// The states of a node as another one sees it, which all tools and events use: see docs/reference/glossary.md.
// Each completes the sentence "the node is ...".
const (
	NodeUp          = "up"          // it responds
	NodeStarting    = "starting"    // it runs, but has not opened its replicas
	NodeUnreachable = "unreachable" // it does not respond, but may be running
	NodeDown        = "down"        // it does not respond although most nodes do, and none of them hears from it
)

// Leaders returns the status of each group's leader, if its configuration is committed. nodes holds the statuses
// of each node's replicas.
func Leaders(nodes map[string][]Status) map[string]Status {
	leaders := map[string]Status{}
	for _, replicas := range nodes {
		for _, s := range replicas {
			if s.Settled && s.Term > leaders[s.Group].Term {
				leaders[s.Group] = s
			}
		}
	}
	return leaders
}
