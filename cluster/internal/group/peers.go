package group

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
)

// pollInterval is how often the leader asks the other replicas for their free disk space and memory.
const pollInterval = time.Second

// poll sends heartbeats to the replicas while this replica is the leader, to learn their free space and round-trip
// times, and trims the watched keys. On every replica, it also samples the end of the log, and preallocates the vote
// file while there is space, so that the node can still vote on a full disk.
func (g *Group) poll() {
	t := time.NewTicker(pollInterval)
	defer t.Stop()
	preallocateFailed := false
	for {
		select {
		case <-t.C:
		case <-g.reportsWanted:
			g.pollReplicas()
			continue
		case <-g.tasks.Ctx.Done():
			return
		}

		g.logEnds.note(g.raft.LastIndex())
		g.pollReplicas()
		g.admission.Update()
		g.proposer.TrimWatches()

		if g.cfg.Space().Level == status.SpaceOK {
			if err := g.raft.Preallocate(); err != nil && !preallocateFailed {
				preallocateFailed = true // log the preallocation failure only once
				g.log.Warn("failed to preallocate the vote file; this node will be unable to vote if its disk fills up",
					"error", err)
			}
		}
	}
}

// pollReplicas sends each other replica a heartbeat if this one leads, without waiting for the responses.
func (g *Group) pollReplicas() {
	if !g.IsLeader() || g.cfg.Peers == nil {
		return
	}
	for _, s := range g.raft.Servers() {
		name, asked := string(s.ID), time.Now()
		if name == g.cfg.Replica {
			continue
		}
		g.cfg.Peers.Heartbeat(name, false, func(p groupapi.HeartbeatResponse, err error) {
			if err == nil {
				g.queue.NoteRoundTrip(name, time.Since(asked))
				g.admission.NoteHeartbeat(name, p)
			}
		})
	}
	g.queue.SizeChunks(g.raft.OtherVoters())
}

// DataBytes returns the estimated memory of the replica's data. It takes no lock.
func (g *Group) DataBytes() int64 { return g.state.DataBytes() }

// Heartbeat handles a heartbeat from the leader. If lease is true, the response includes a lease grant if
// possible.
func (g *Group) Heartbeat(lease bool) groupapi.HeartbeatResponse {
	var granted time.Duration
	if lease && g.cfg.Timing.LeaseGrant > 0 {
		// Grant before the term is read, so that no vote can come in between.
		granted = g.raft.GrantLease(g.cfg.Timing.LeaseGrant)
	}
	if g.Fenced() { // checked after the grant, so that [Group.Fence] cannot miss that
		return groupapi.HeartbeatResponse{Space: g.cfg.Space()} // no leader has term 0
	}
	p := groupapi.HeartbeatResponse{LeaseGrant: granted, Term: g.raft.CurrentTerm(), Space: g.cfg.Space()}
	if g.Stuck() != nil {
		return p // waiting for the state would block the connection, which other groups share
	}
	clock := g.state.Clock()
	p.Clock = clock.Estimate
	p.Index = clock.Applied
	if !g.cfg.legacyNoAllowances() {
		p.Capacity = g.cfg.Capacity()
	}
	return p
}

// HandleLeaseMessage handles a message that another replica sent with [groupapi.Peers.Send]. It does not block.
func (g *Group) HandleLeaseMessage(b []byte, done func(reply []byte, err error)) {
	g.everywhere.Handle(b, done)
}

// Peers returns the progress of the other replicas, or nil if this replica is not the leader.
func (g *Group) Peers() []status.Peer {
	if !g.IsLeader() {
		return nil
	}
	var list []status.Peer
	for _, s := range g.raft.Servers() {
		if string(s.ID) != g.cfg.Replica {
			name := string(s.ID)
			p := g.raft.Progress(s.ID)
			list = append(list, status.Peer{
				Node:    placement.ReplicaNode(name),
				Replica: name,
				Voter:   s.Suffrage == raft.Voter,
				Last:    p.Match,
				Filling: p.Installing,
				Space:   g.admission.VoterSpace(name),
				Contact: p.Contact,
			})
		}
	}
	return list
}

// maxReplicaSilence is how long after its last response a replica is counted by [Group.ReplicasWith]. A live one
// responds several times per second.
const maxReplicaSilence = 2 * time.Second

// ReplicasWith returns how many other replicas, voters or learners, have stored the committed entry at index and still
// respond. It returns 0 unless this replica is the leader.
//
// The leadership need not be confirmed. A deposed leader that has applied index has the committed log up to there, and
// so has each replica that matched its log. Only a match in the leader's own term refers to that log.
func (g *Group) ReplicasWith(index uint64) (count int) {
	lead := g.lead.Current()
	if lead == nil {
		return 0
	}
	m := g.state.RLock()
	applied := m.Index() >= index && m.Term() == lead.Term
	g.state.RUnlock()
	if !applied {
		return 0
	}

	g.raft.ExpectAllFollowers()
	for _, s := range g.raft.Servers() {
		p := g.raft.Progress(s.ID)
		if p.MatchTerm == lead.Term && p.Match >= index && p.Contact >= 0 && p.Contact < maxReplicaSilence {
			count++
		}
	}
	return count
}

// QuorumFollowers returns how many replicas besides the leader store an entry that has just been committed, according
// to the Raft configuration that this replica knows. A change adds one voter at a time and may not be committed yet, so
// the result also holds with one voter less.
func (g *Group) QuorumFollowers() int { return max(len(g.raft.Voters())-1, 0) / 2 }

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
