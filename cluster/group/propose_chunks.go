package group

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/group/answer"
	"phonond/cluster/group/raftshim"
	"phonond/cluster/groupapi"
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
func (q *queue) chunkSizeFor(trip time.Duration) int64 {
	return min(int64(max(trip.Seconds()*chunkRate, 1)*float64(q.entryBytes)), raftshim.MaxMessageBytes)
}

// chunkSize returns the size of the next chunk in bytes.
func (q *queue) chunkSize() int { return max(int(q.chunkTarget.Load()), q.entryBytes) }

// roundTrips tracks the round-trip times to the other voters.
type roundTrips struct {
	mu     sync.Mutex
	byNode map[string]time.Duration
}

// note records a sample. The estimate drops immediately but rises slowly, because high samples usually come
// from a busy machine.
func (t *roundTrips) note(node string, took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byNode == nil {
		t.byNode = map[string]time.Duration{}
	}
	if last := t.byNode[node]; last > 0 {
		took = min(took, last+last/8)
	}
	t.byNode[node] = max(took, 1)
}

// toQuorum returns the round-trip time to the nearest voters that form a quorum with this replica, or 0 if it
// is unknown.
func (t *roundTrips) toQuorum(voters []string) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	var known []time.Duration
	for _, v := range voters {
		if trip := t.byNode[v]; trip > 0 {
			known = append(known, trip)
		}
	}
	need := (len(voters) + 1) / 2
	if need == 0 || len(known) < need {
		return 0
	}
	slices.Sort(known)
	return known[need-1]
}

// largeRequest is a request that is being proposed in chunks.
type largeRequest struct {
	*proposal
	sent int // bytes of the request proposed so far
}

// mayChunk reports whether requests larger than one entry may be split.
func (q *queue) mayChunk() bool { return q.canChunk != nil && q.canChunk() }

// nextChunk returns the next chunk of the oldest large request as a proposal. The last chunk carries the
// request's outcome. q.mu must be held.
func (q *queue) nextChunk() *proposal {
	l := q.large[0]
	from, to := l.sent, min(l.sent+q.chunkSize(), len(l.Request))
	l.sent = to
	q.bytes -= int64(to - from)
	chunk := &proposal{Request: oplog.AppendChunk(nil, l.Request, from, to)}
	if to == len(l.Request) {
		q.large = q.large[1:]
		chunk.Calls, chunk.Done, chunk.complete = l.Calls, l.Done, l.proposal
		return chunk
	}
	chunk.Done = func(a answer.Answer) {
		if a.Status() != fsm.Applied && q.dropLarge(l) { // the request was not applied, because its last chunk is not in the log
			l.Done(answer.Failed(groupapi.ErrNotLeader))
		}
	}
	return chunk
}

// dropLarge removes a large request from the queue, and reports whether it was still there.
func (q *queue) dropLarge(l *largeRequest) bool {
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
func (p *proposer) writeLeadingChunks(lead *leadership, timestamp, wall int64, changes []*proposal) {
	for _, c := range changes {
		if len(c.Request) <= p.queue.entryBytes || !p.queue.mayChunk() {
			continue
		}
		complete, from, size := c.Request, 0, p.queue.chunkSize()
		for ; len(complete)-from > size; from += size {
			chunk := &proposal{Request: oplog.AppendChunk(nil, complete, from, from+size)}
			// Wait for each chunk, or raft would batch them into one large write. If one fails, the last chunk
			// has no effect.
			if p.raft.ApplyLog(raft.Log{Data: p.entry(lead.term, timestamp, wall, []*proposal{chunk})}, 0).Error() != nil {
				break
			}
		}
		c.Request = oplog.AppendChunk(nil, complete, from, len(complete))
	}
}
