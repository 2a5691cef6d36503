package proposer

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/answer"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/raftshim"
	"phonond/fsm"
	"phonond/fsm/oplog"
)

// Requests larger than one entry are split into chunks, one per entry, alongside other requests. A huge entry
// would delay other writes, could cost the leader its leadership, and would take many times its size in raft's
// buffers and log.

// chunkRate is the target throughput of chunks, in full entries per second: 16 MiB. Each entry takes a round trip,
// so chunks grow beyond the size of an entry when the quorum is far away.
const chunkRate = 64

// chunkSizeFor returns the chunk size for a given round-trip time to a quorum.
func (q *Queue) chunkSizeFor(trip time.Duration) int64 {
	entriesPerTrip := max(trip.Seconds()*chunkRate, 1)
	return min(int64(entriesPerTrip*float64(q.cfg.EntryBytes)), raftshim.MaxMessageBytes)
}

// chunkSize returns the size of the next chunk in bytes.
func (q *Queue) chunkSize() int { return max(int(q.chunkTarget.Load()), q.cfg.EntryBytes) }

// needsChunks reports whether a request is to be split over several entries.
func (q *Queue) needsChunks(c *Proposal) bool {
	return len(c.Request) > q.cfg.EntryBytes && c.Waiter == nil
}

// NoteRoundTrip records how long a heartbeat to a voter took. The estimate drops immediately but rises slowly, because
// high samples usually come from a busy machine.
func (q *Queue) NoteRoundTrip(voter string, took time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if last := q.roundTrips[voter]; last > 0 {
		took = min(took, last+last/8)
	}
	q.roundTrips[voter] = max(took, 1)
}

// SizeChunks adapts the chunk size to the round trips to the other voters.
func (q *Queue) SizeChunks(otherVoters []string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.chunkTarget.Store(q.chunkSizeFor(q.roundTrips.toQuorum(otherVoters)))
}

// roundTrips holds the round-trip times to the other voters.
type roundTrips map[string]time.Duration

// toQuorum returns the round-trip time to the nearest voters that form a quorum with this replica, or 0 if it
// is unknown.
func (t roundTrips) toQuorum(voters []string) time.Duration {
	var known []time.Duration
	for _, v := range voters {
		if trip := t[v]; trip > 0 {
			known = append(known, trip)
		}
	}
	need := (len(voters) + 1) / 2 // voters excludes this replica, which completes the majority
	if need == 0 || len(known) < need {
		return 0
	}
	slices.Sort(known)
	return known[need-1]
}

// largeRequest is a request that is being proposed in chunks.
type largeRequest struct {
	*Proposal
	sent int // bytes of the request proposed so far
}

// nextChunk returns the next chunk of the oldest large request as a proposal. The last chunk carries the
// request's outcome. q.mu must be held.
func (q *Queue) nextChunk() *Proposal {
	l := q.large[0]
	from := l.sent
	to := min(l.sent+q.chunkSize(), len(l.Request))
	l.sent = to
	q.bytes -= int64(to - from)

	chunk := &Proposal{Request: oplog.AppendChunk(nil, l.Request, from, to)}
	if to == len(l.Request) {
		q.large = q.large[1:]
		chunk.Calls = l.Calls
		chunk.Done = l.Done
		chunk.complete = l.Proposal
		return chunk
	}

	chunk.Done = func(a answer.Answer) {
		if a.Status() != fsm.Applied && q.dropLarge(l) {
			// The request was not applied, because its last chunk is not in the log.
			l.Done(answer.Failed(groupapi.ErrNotLeader))
		}
	}
	return chunk
}

// dropLarge removes a large request from the queue, and reports whether it was still there.
func (q *Queue) dropLarge(l *largeRequest) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	i := slices.Index(q.large, l)
	if i < 0 {
		return false
	}
	q.large = slices.Delete(q.large, i, i+1)
	q.bytes -= int64(len(l.Request) - l.sent)
	return true
}

// writeLeadingChunks commits all but the last chunk of a script's writes if they exceed one entry, and leaves
// the last chunk in each proposal. The writes are valid only for the current state, so no other request may
// come between the chunks.
func (p *Proposer) writeLeadingChunks(next *NextEntry, changes []*Proposal) {
	for _, c := range changes {
		if !p.cfg.Queue.needsChunks(c) {
			continue
		}
		complete := c.Request
		from := 0
		size := p.cfg.Queue.chunkSize()
		for ; len(complete)-from > size; from += size {
			chunk := &Proposal{Request: oplog.AppendChunk(nil, complete, from, from+size)}
			// Wait for each chunk, or raft would batch them into one large write. If one fails, the last chunk
			// has no effect.
			if p.cfg.Raft.ApplyLog(raft.Log{Data: p.encode(next, []*Proposal{chunk})}, 0).Error() != nil {
				break
			}
		}
		c.Request = oplog.AppendChunk(nil, complete, from, len(complete))
	}
}
