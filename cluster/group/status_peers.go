package group

import (
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/placement"
	"phonond/cluster/storage"
)

// Observer gets durations in seconds. A histogram of Prometheus is one.
type Observer interface{ Observe(seconds float64) }

// Timers get how long the steps of a write take. Each may be nil.
type Timers struct {
	LogWrite Observer // writing entries to the disk
	Apply    Observer // executing an entry
	Commit   Observer // on the leader: from the proposal of an entry until its requests are answered
}

func observe(o Observer, began time.Time) {
	if o != nil {
		o.Observe(time.Since(began).Seconds())
	}
}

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
