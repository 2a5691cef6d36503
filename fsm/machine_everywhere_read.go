package fsm

import (
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/expiry"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Footprint describes the state that a local read depends on.
type Footprint struct {
	Index    uint64  // Raft index of the state that was read
	Buckets  Buckets // buckets of all keys looked up, whether they exist or not
	Deadline int64   // the cluster clock at which the first of these keys or grants expires, 0 for never
}

// localRead records every key that a local read looks up, including keys that are not among its arguments.
type localRead struct {
	Footprint
	keys       EverywhereKeys
	ineligible bool // the read touched a key that only the leader may read, or that this group does not own
}

func (m *machine) ReadLocal(calls []command.Call, claim replybudget.Claim) (replies []resp.Value, f Footprint, ok bool) {
	r := &localRead{Footprint: Footprint{Index: m.index}, keys: m.EverywhereKeys()}
	if !r.keys.guarded {
		return nil, f, false
	}
	var buf [8][]byte
	for i, c := range calls {
		keys, _ := c.Spec.Keys(buf[:0], c.Args)
		namesItsKeys := len(keys) > 0 && !c.Spec.Has(command.EveryKey)
		if !namesItsKeys || m.Misrouted(calls[i:i+1]) != nil || m.Fenced(c) {
			return nil, f, false
		}
	}
	batch := m.newReading(claim)
	batch.view.local = r
	replies = batch.run(calls, func(v *view, c command.Call) (resp.Value, bool) {
		reply := m.read(v, c)
		return reply, !r.ineligible
	})
	return replies, r.Footprint, !r.ineligible
}

// record adds a key lookup to the footprint. n is nil if the key does not exist.
func (r *localRead) record(m *machine, db int, key []byte, n *dict.Item[record]) {
	b, covered := r.keys.bucket(key)
	if !covered || !m.migration.has(m.cfg.Group, key) || m.hasTimer(db, key) {
		r.ineligible = true
		return
	}
	r.Buckets = r.Buckets.Add(b)
	if n == nil {
		return
	}
	if n.Val.expiry().Absolute() { // a step of the wall time expires the key without a write intent
		r.ineligible = true
		return
	}
	r.Deadline = expiry.Earliest(r.Deadline, m.deadlineOf(&n.Val))
}

// hasTimer reports whether a key belongs to a resource with a timer. A timer changes the resource's keys without a
// write intent, so only the leader may read them.
func (m *machine) hasTimer(db int, key []byte) bool {
	if m.ks[db].rankings.records.timers.Len() == 0 {
		return false
	}
	v := &view{untracked: m, db: db}
	name, ok := ResourceOf(string(key))
	return v.timerOf(resource(key)) != nil || ok && v.timerOf(resource(name)) != nil
}
