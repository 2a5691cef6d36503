package group

import (
	"sync"

	"github.com/hashicorp/raft"

	"phonond/cluster/placement"
	"phonond/cluster/status"
)

// Peers returns the progress of the other replicas, or nil if this replica is not the leader.
func (g *Group) Peers() []status.Peer {
	if !g.IsLeader() {
		return nil
	}
	var list []status.Peer
	for _, s := range g.Servers() {
		if string(s.ID) != g.cfg.Replica {
			name, p := string(s.ID), g.raft.Progress(s.ID)
			list = append(list, status.Peer{
				Node: placement.ReplicaNode(name), Replica: name, Voter: s.Suffrage == raft.Voter,
				Last: p.Match, Filling: p.Installing, Space: g.voterSpace(name), Contact: p.Contact,
			})
		}
	}
	return list
}

// recentEnds is how many seconds [status.Status.Recent] trails the last log index, which is sampled once per second.
const recentEnds = 3

// logEnds holds the latest samples of the last log index, one per second. Under load every follower lags by the
// entries in flight, so it counts as up to date if it has reached the oldest sample.
type logEnds struct {
	mu   sync.Mutex
	ends [recentEnds]uint64 // samples of the last log index, oldest first
}

// begin fills all samples when the replica opens, so that its log never appears empty.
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
