package fsm

import (
	"github.com/tidwall/btree"

	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
)

// Limits on the deduplication state of a proposer.
const (
	// MaxUnacked is the maximum number of unacknowledged requests per proposer. The machine rejects further
	// requests, so proposers must throttle themselves.
	MaxUnacked = 1 << 16
	// ProposerIdleTimeout is how long a machine keeps a proposer after its last request, in cluster clock ms.
	// Nodes give up on most requests much sooner, and keep the proposer of their blocking calls registered.
	ProposerIdleTimeout = 10 * 60 * 1000
)

// proposer is the deduplication state for one node process: the cached replies to its unacknowledged requests.
type proposer struct {
	id     uint64
	node   string
	seen   int64  // cluster clock at the proposer's last request
	maxSeq uint64 // highest Request.Seq executed for this proposer
	acked  uint64 // the proposer has received the replies to all requests with a lower Seq
	// done caches the replies of executed requests, by Seq.
	done btree.Map[uint64, []resp.Value]
	// bytes is the [ReplyMemory] of done.
	bytes int64
}

// clone returns a copy in O(1). The copy can be read while o is changed.
func (o *proposer) clone() *proposer {
	c := *o
	c.done = *o.done.Copy()
	return &c
}

// Status is the result of applying a request.
type Status byte

const (
	// Applied means that this entry executed the request.
	Applied Status = iota + 1
	// Duplicate means that the request was executed before; the replies are the cached ones.
	Duplicate
	// Void means that the request was not applied: its entry was proposed in another term or epoch, or some of
	// its chunks are missing.
	Void
	// UnknownProposer means that the request was not applied: its proposer never registered, or has expired.
	UnknownProposer
	// Stale means that the request was not applied: its proposer has already acknowledged the reply.
	Stale
	// Conflict means that the request was not applied: a key in its Reads has changed.
	Conflict
	// Overrun means that the request was not applied: its proposer has too many unacknowledged requests.
	Overrun
	// Waiting means that the request's blocking call is still blocked, and was not applied.
	Waiting
	// NoIntent means that the request was not applied: its entry did not declare its read-everywhere writes.
	NoIntent
)

// ack drops the cached replies of all requests below seq.
func (o *proposer) ack(seq uint64) {
	if seq <= o.acked {
		return
	}
	o.acked = seq
	for {
		first, replies, ok := o.done.Min()
		if !ok || first >= seq {
			return
		}
		o.done.PopMin()
		o.bytes -= ReplyMemory(replies...)
	}
}

// forget drops the cached replies of individually acknowledged requests.
func (o *proposer) forget(seqs []uint64) {
	for _, seq := range seqs {
		replies, _ := o.done.Delete(seq)
		o.bytes -= ReplyMemory(replies...)
	}
}

// replies returns the replies of an executed request.
func (o *proposer) replies(seq uint64) ([]resp.Value, bool) {
	if seq > o.maxSeq {
		return nil, false
	}
	return o.done.Get(seq)
}

func (o *proposer) finish(seq uint64, replies []resp.Value) {
	o.maxSeq = max(o.maxSeq, seq)
	o.cache(seq, replies)
}

func (o *proposer) cache(seq uint64, replies []resp.Value) {
	replaced, _ := o.done.Set(seq, replies)
	o.bytes += ReplyMemory(replies...) - ReplyMemory(replaced...)
}

// registerProposer registers a proposer. It is idempotent.
func (m *machine) registerProposer(r *oplog.Request) {
	if m.proposers[r.ProposerID] == nil {
		m.proposers[r.ProposerID] = &proposer{id: r.ProposerID, node: r.Node}
	}
	m.proposers[r.ProposerID].seen = m.clock
}

// acknowledge drops the replies that a proposer has received. A request above [proposer.acked] stays recorded without
// its replies, or a delayed duplicate would be executed again.
func (m *machine) acknowledge(r *oplog.Request) {
	o := m.proposers[r.ProposerID]
	if o == nil {
		return
	}
	o.ack(r.Acked)
	for _, seq := range r.Done {
		if _, ok := o.replies(seq); ok {
			o.cache(seq, nil)
		}
	}
}

// cachedBytes returns the memory of the replies that all proposers have yet to acknowledge.
func (m *machine) cachedBytes() (bytes int64) {
	for _, o := range m.proposers {
		bytes += o.bytes
	}
	return bytes
}

// expireIdleProposers drops proposers that have been idle for [ProposerIdleTimeout]. It sweeps at most ten times
// in that period.
func (m *machine) expireIdleProposers() {
	if m.clock < m.sweepAt {
		return
	}
	m.sweepAt = m.clock + m.cfg.ProposerIdle/10
	for id, o := range m.proposers {
		if o.seen+m.cfg.ProposerIdle < m.clock {
			delete(m.proposers, id)
		}
	}
}
