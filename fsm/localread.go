package fsm

import (
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Footprint is what a local read depends on.
type Footprint struct {
	Index    uint64  // of the state that was read
	Buckets  Buckets // of all keys that were looked up, whether they exist or not
	Deadline int64   // the cluster clock at which the first of these keys or grants expires, 0 for never
}

// localRead records the keys that commands look up, so that it also sees those that a call does not name.
type localRead struct {
	Footprint
	coverage Coverage
	refused  bool // a key is not covered, or lives in another group
}

// ReadLocal answers reading calls on any replica. ok is false if they depend on anything but covered keys of
// this group. The replies are linearizable if the replica's lease allows the footprint. The caller holds off Apply.
func (m *Machine) ReadLocal(calls []command.Call) (replies []resp.Value, f Footprint, ok bool) {
	r := &localRead{Footprint: Footprint{Index: m.index}, coverage: m.Coverage()}
	if !r.coverage.guarded {
		return nil, f, false
	}
	replies = make([]resp.Value, len(calls))
	var buf [8][]byte
	for i, c := range calls {
		if keys, _ := c.Spec.Keys(buf[:0], c.Args); len(keys) == 0 || c.Spec.Has(command.EveryKey) || m.Lacks(calls[i:i+1]) != nil || m.Fenced(c) {
			return nil, f, false
		}
		if replies[i] = m.read(&View{m: m, db: c.DB, local: r}, c); r.refused {
			return nil, f, false
		}
	}
	return replies, r.Footprint, true
}

// record notes the lookup of a key. n is nil if the key does not exist.
func (r *localRead) record(m *Machine, key []byte, n *item[record]) {
	b, covered := r.coverage.bucket(key)
	if !covered || !m.moves.has(m.cfg.Group, key) {
		r.refused = true
		return
	}
	r.Buckets = r.Buckets.Add(b)
	if n == nil {
		return
	}
	x := expiries{first: r.Deadline}.merge(expiries{first: n.val.deadline()})
	if l := n.val.lock(); l != nil {
		x = x.merge(l.holders.expiries())
	}
	r.Deadline = x.first
}
