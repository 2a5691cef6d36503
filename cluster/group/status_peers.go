package group

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/placement"
	"phonond/cluster/storage"
)

// Peer is what a leader knows of another replica.
type Peer struct {
	Node    string
	Replica string        // its name
	Voter   bool          // it counts for the majority
	Last    uint64        // the index of the last entry that the replica has confirmed, 0 if unknown
	Filling bool          // it is being sent a snapshot
	Space   storage.Space // on a voter's disk, as far as known
	Contact time.Duration // time since its last answer, -1 if there was none
}

// Peers returns what this replica knows of the others if it is leader, else nil.
func (g *Group) Peers() []Peer {
	if !g.IsLeader() {
		return nil
	}
	var list []Peer
	for _, s := range g.Servers() {
		if string(s.ID) != g.cfg.Replica {
			name, p := string(s.ID), g.raft.Progress(s.ID)
			list = append(list, Peer{
				Node: placement.ReplicaNode(name), Replica: name, Voter: s.Suffrage == raft.Voter,
				Last: p.Match, Filling: p.Installing, Space: g.voterSpace(name), Contact: p.Contact,
			})
		}
	}
	return list
}

// recentEnds is how many looks [Status.Recent] is old.
const recentEnds = 3

// logEnds remembers where the log ended at the last looks, one a second. Under load every replica lacks the entries that are on
// their way. So a replica counts as up to date if it has what the leader's log had a moment ago.
type logEnds struct {
	mu   sync.Mutex
	ends [recentEnds]uint64 // the oldest one first
}

// begin is called when the replica is opened, so that its log never seems empty.
func (l *logEnds) begin(end uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := range l.ends {
		l.ends[i] = end
	}
}

func (l *logEnds) note(end uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	copy(l.ends[:], l.ends[1:])
	l.ends[recentEnds-1] = end
}

func (l *logEnds) oldest() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ends[0]
}
