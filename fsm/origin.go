package fsm

import (
	"cmp"
	"slices"

	"github.com/tidwall/btree"

	"phonond/redisproto/resp"
)

// Limits of what a machine remembers of an origin.
const (
	// MaxUnacked is how many requests of an origin may be unacknowledged. The machine refuses
	// further requests, so the origin waits before it sends them.
	MaxUnacked = 1 << 16
	// OriginIdle is how long, in ms of the cluster clock, a machine remembers an origin after its
	// last request. Nodes stop retrying most requests long before that. They retry a blocking call
	// for as long as the client waits.
	OriginIdle = 10 * 60 * 1000
)

// origin is one run of a node, as the source of requests, with the replies that it may still need.
type origin struct {
	id     uint64
	node   string
	seen   int64  // cluster clock of its last request
	maxSeq uint64 // highest Seq that was executed
	acked  uint64 // the origin has the replies of all requests with a lower Seq
	// done has the replies of executed requests by Seq.
	done btree.Map[uint64, []resp.Value]
}

// clone returns a copy in O(1). The copy can be read while o is changed.
func (o *origin) clone() *origin {
	c := *o
	c.done = *o.done.Copy()
	return &c
}

// Status says what became of a request.
type Status byte

const (
	// Applied: this entry has executed the request.
	Applied Status = iota + 1
	// Repeated: an earlier entry has executed the request; the replies are those of that time.
	Repeated
	// Void: the entry was proposed in another term or epoch, or the machine lacks earlier pieces of the request; nothing was applied.
	Void
	// UnknownOrigin: the machine does not know the origin, or has forgotten it; nothing was
	// applied.
	UnknownOrigin
	// Stale: the origin has acknowledged the replies of this request earlier; nothing was applied.
	Stale
	// Conflict: a key in the request's Reads has changed; nothing was applied.
	Conflict
	// Overrun: the origin has too many unacknowledged requests; nothing was applied.
	Overrun
	// Waiting: a Wait request could not be served; nothing was applied.
	Waiting
	// NoIntent: the request changes covered keys for which the entry declares no intent; nothing was applied.
	NoIntent
)

// ack drops the replies of requests below seq, which the origin has.
func (o *origin) ack(seq uint64) {
	if seq <= o.acked {
		return
	}
	o.acked = seq
	for {
		first, _, ok := o.done.Min()
		if !ok || first >= seq {
			return
		}
		o.done.PopMin()
	}
}

// forget drops the replies of these requests, which the origin has.
func (o *origin) forget(seqs []uint64) {
	for _, seq := range seqs {
		o.done.Delete(seq)
	}
}

// replies returns the replies of an executed request.
func (o *origin) replies(seq uint64) ([]resp.Value, bool) {
	if seq > o.maxSeq {
		return nil, false
	}
	return o.done.Get(seq)
}

func (o *origin) finish(seq uint64, replies []resp.Value) {
	o.maxSeq = max(o.maxSeq, seq)
	o.done.Set(seq, replies)
}

// openOrigin makes an origin known. It may be called again for the same origin.
func (m *Machine) openOrigin(r *Request) {
	if m.origins[r.Origin] == nil {
		m.origins[r.Origin] = &origin{id: r.Origin, node: r.Node}
	}
	m.origins[r.Origin].seen = m.clock
}

// forgetIdleOrigins does its work at most once a minute of the cluster clock.
func (m *Machine) forgetIdleOrigins() {
	if m.clock < m.sweepAt {
		return
	}
	m.sweepAt = m.clock + 60_000
	for id, o := range m.origins {
		if o.seen+OriginIdle < m.clock {
			delete(m.origins, id)
		}
	}
}

// sortedOrigins returns the origins by id.
func (m *Machine) sortedOrigins() []*origin {
	list := make([]*origin, 0, len(m.origins))
	for _, o := range m.origins {
		list = append(list, o)
	}
	slices.SortFunc(list, func(a, b *origin) int { return cmp.Compare(a.id, b.id) })
	return list
}
