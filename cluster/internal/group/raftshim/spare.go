package raftshim

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A group of three voters commits with either follower. On a fast network, the other one's message, wake-ups and fsync
// for each entry only compete with those on which the client waits. So the slower follower becomes the spare, which gets
// its entries in batches. To Raft, that is a slow link.

const (
	// spareDelay is how long the spare's entries wait. A commit takes that much longer if the other follower fails.
	spareDelay = 10 * time.Millisecond
	// sparePeriod is how long a follower stays the spare. Then both race again, so that the faster one is in the quorum.
	sparePeriod = time.Second
	// spareOutruns is how many races a follower must lose. A former spare loses the first ones to its own backlog.
	spareOutruns = 4
)

// spare tracks which follower, if any, is the spare.
type spare struct {
	commitIndex func() uint64

	mu        sync.Mutex
	id        raft.ServerID
	until     time.Time
	suspended time.Time     // no follower becomes the spare before this time
	released  chan struct{} // closed when id stops being the spare early
}

// appoint makes a follower the spare, unless there is one.
func (s *spare) appoint(id raft.ServerID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if now := time.Now(); now.After(s.until) && now.After(s.suspended) {
		s.id, s.until, s.released = id, now.Add(sparePeriod), make(chan struct{})
	}
}

// holds returns a channel if the follower is the spare, and otherwise nil. The channel is closed by [spare.release].
func (s *spare) holds(id raft.ServerID) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.id != id || time.Now().After(s.until) {
		return nil
	}
	return s.released
}

// release makes both followers get their entries at once, for at least d.
func (s *spare) release(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.id != "" {
		close(s.released)
	}
	s.id, s.until, s.suspended = "", time.Time{}, time.Now().Add(d)
}

// ExpectAllFollowers ends the batching for a spare follower for a while. It is for callers that wait for more than a
// quorum.
func (r *Raft) ExpectAllFollowers() { r.trans.spare.release(sparePeriod) }

// noteOutrun makes this follower the spare if it is near, and yet has lost several races in a row: the entries that it
// has just acknowledged were committed without it.
func (p *pipeline) noteOutrun(m *message) {
	if len(m.request.Entries) == 0 || p.spare.holds(p.to) != nil {
		return
	}
	outrun := m.response.Success && p.spare.commitIndex() >= lastIndexOf(&m.request)
	if p.outruns++; !outrun || time.Since(m.start) >= spareDelay {
		p.outruns = 0
	}
	if p.outruns == spareOutruns {
		p.outruns = 0
		if oneOfThreeVoters(p.members(), p.to) {
			p.spare.appoint(p.to)
		}
	}
}

func oneOfThreeVoters(c raft.Configuration, id raft.ServerID) bool {
	voters := 0
	for _, s := range c.Servers {
		if s.Suffrage == raft.Voter {
			voters++
		}
	}
	return voters == 3 && isVoter(c, id)
}

// awaitBatch delays a request to the spare, and reports whether it did. If the entries have not been committed
// meanwhile, the group needs this follower.
func (p *pipeline) awaitBatch(args *raft.AppendEntriesRequest) bool {
	released := p.spare.holds(p.to)
	if released == nil {
		return false
	}
	timer := time.NewTimer(spareDelay)
	defer timer.Stop()
	select {
	case <-released:
	case <-p.ctx.Done():
	case <-timer.C:
		if p.spare.commitIndex() < lastIndexOf(args) {
			p.spare.release(0)
		}
	}
	return true
}

// campaignInstead starts an election if this replica has no leader either, and has just rejected a candidate whose log
// ends at an earlier entry of its own. That is usually the spare, which cannot win without it. Waiting for this
// replica's next timeout would delay the failover. The two are a quorum, so the election deposes no working leader.
func (b *inbox) campaignInstead(candidate []byte, term uint64, last entryID) {
	_, leader := b.raft.LeaderWithID()
	if leader != "" || term < b.raft.CurrentTerm() || last.index >= b.raft.LastIndex() || b.withdrawn.Load() {
		return
	}
	var l raft.Log
	isPrefix := b.logs.GetLog(last.index, &l) == nil && l.Term == last.term
	members := b.raft.GetConfiguration().Configuration()
	if !isPrefix || !oneOfThreeVoters(members, raft.ServerID(b.header.ID)) || !isVoter(members, raft.ServerID(candidate)) {
		return
	}
	if b.raft.State() == raft.Candidate {
		// Only a follower starts an election on request. This message makes raft one. It names no leader, and raft
		// rejects it before it counts as contact.
		b.deliver(&raft.AppendEntriesRequest{
			RPCHeader:    raft.RPCHeader{ProtocolVersion: b.header.ProtocolVersion},
			Term:         b.raft.CurrentTerm(),
			PrevLogEntry: b.raft.LastIndex() + 1,
		}, nil)
	}
	b.campaign()
}
