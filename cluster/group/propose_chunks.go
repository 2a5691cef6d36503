package group

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/group/raftshim"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

// Larger requests than chunkBytes are written in pieces, one in each entry, besides other requests. So no entry takes long to write: others
// would wait for it, a leader could lose its lead, and raft and its log would need many times its size.
const chunkBytes = maxEntryBytes

// chunkThroughput is how many bytes a second the pieces in one of the entries in flight should reach. If a majority is far away, pieces are
// larger than chunkBytes, because an entry takes a round trip.
const chunkThroughput = 16 << 20

// chunkSizeFor returns how many bytes a piece has if a round trip to a majority of the voters takes so long.
func chunkSizeFor(trip time.Duration) int64 {
	return min(max(int64(trip.Seconds()*chunkThroughput), chunkBytes), raftshim.MaxMessageBytes)
}

// chunkSize returns how many bytes the next piece has.
func (q *queue) chunkSize() int { return max(int(q.chunkTarget.Load()), chunkBytes) }

// roundTrips has how long round trips to the other voters take.
type roundTrips struct {
	mu     sync.Mutex
	byNode map[string]time.Duration
}

// note takes the shortest of the last trips: the others have waited for a busy machine.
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

// toQuorum returns how long an entry takes to enough of the other voters, so that they are a majority with this replica. It returns 0
// if that is not known.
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

// largeRequest is a request that is being written in pieces.
type largeRequest struct {
	*proposal
	sent int // bytes that are in entries
}

// mayChunk reports whether a request of more than chunkBytes is written in pieces.
func (q *queue) mayChunk() bool { return q.canChunk != nil && q.canChunk() }

// nextChunk returns the next piece of the oldest large request as a request of its own. The last piece gets the outcome. The caller
// holds the lock.
func (q *queue) nextChunk() *proposal {
	l := q.large[0]
	from, to := l.sent, min(l.sent+q.chunkSize(), len(l.Request))
	l.sent = to
	q.bytes -= int64(to - from)
	chunk := &proposal{Request: fsm.AppendChunk(nil, l.Request, from, to)}
	if to == len(l.Request) {
		q.large = q.large[1:]
		chunk.Calls, chunk.Done, chunk.complete = l.Calls, l.Done, l.proposal
		return chunk
	}
	chunk.Done = func(_ []resp.Value, err error) {
		if err != nil && q.dropLarge(l) { // nothing was applied, because the last piece is not in the log
			l.Done(nil, ErrNotLeader)
		}
	}
	return chunk
}

// dropLarge removes a large request from the queue. It returns false if the request is not there any more.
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

// writeLeadingChunks writes the changes of scripts that are too large for one entry, except their last pieces, which it leaves in the
// proposals. The changes hold for the present state, so no other request may come between the pieces.
func (p *proposer) writeLeadingChunks(lead *leadership, timestamp, wall int64, changes []*proposal) {
	for _, c := range changes {
		if len(c.Request) <= chunkBytes || !p.queue.mayChunk() {
			continue
		}
		complete, from, size := c.Request, 0, p.queue.chunkSize()
		for ; len(complete)-from > size; from += size {
			chunk := &proposal{Request: fsm.AppendChunk(nil, complete, from, from+size)}
			// Raft writes what it gets at once in one go, so it gets one piece after the other. After a failure the last piece is void.
			if p.raft.ApplyLog(raft.Log{Data: p.entry(lead.term, timestamp, wall, []*proposal{chunk})}, 0).Error() != nil {
				break
			}
		}
		c.Request = fsm.AppendChunk(nil, complete, from, len(complete))
	}
}
