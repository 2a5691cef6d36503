package everywhere

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"phonond/fsm"
)

// harness is a leader and one replica that share a clock.
type harness struct {
	now    time.Duration
	ledger *Ledger
	lease  Lease
}

var request = Request{Holder: 7, Replica: "west"}

// newHarness returns a harness in which earlier leaders' leases have expired and the replica has a fresh one.
func newHarness() *harness {
	r := &harness{now: time.Hour}
	r.ledger = NewLedger(func() time.Duration { return r.now }, 1, 10)
	r.now += 2 * LeaseDuration
	r.renew(true)
	return r
}

// renew requests a lease. If reachable is false, the replica gets the reply but no other message.
func (r *harness) renew(reachable bool) {
	if a, required := r.ledger.Probe(request); required && reachable {
		r.deliver(a)
	}
	r.lease.ApplyGrant(r.ledger.Grant(request, r.now.Milliseconds()), r.now)
}

func (r *harness) deliver(a Announcement) {
	r.lease.Learn(a)
	r.ledger.Ack(request.Holder, a.Seq)
}

func (r *harness) step(reachable bool) {
	if w := r.ledger.Step(); len(w.To) > 0 && reachable {
		r.deliver(w.Announcement)
		r.ledger.Step()
	}
}

// write changes bucket b in the entry at index, and returns how long it waited for its intent.
func (r *harness) write(b fsm.Bucket, index uint64, reachable bool) time.Duration {
	var intent *Intent
	began := r.now
	r.ledger.Open(fsm.Buckets{b}, func(i *Intent, _ bool) { intent = i })
	for r.step(reachable); intent == nil; r.step(reachable) {
		r.now += LeaseDuration / 20
		r.renew(reachable)
	}
	r.ledger.Applied(r.ledger.Declare(), index)
	intent.Close()
	r.step(reachable)
	return r.now - began
}

func (r *harness) allows(index uint64, b fsm.Bucket) bool {
	return r.lease.Allows(r.now, fsm.Footprint{Index: index, Buckets: fsm.Buckets{b}})
}

func TestWriteBlocksLocalReadsOnlyForKeysInSameHashBucket(t *testing.T) {
	r := newHarness()
	if waited := r.write(1, 20, true); waited != 0 {
		t.Errorf("write waited %v, want 0", waited)
	}
	if r.allows(19, 1) || !r.allows(20, 1) || !r.allows(10, 2) || r.allows(9, 2) {
		t.Errorf("reads allowed before the write: %t, after it: %t, of another bucket: %t, before the leadership: %t; want false, true, true, false",
			r.allows(19, 1), r.allows(20, 1), r.allows(10, 2), r.allows(9, 2))
	}
}

func TestUnreachableLeaseholderDelaysWritesOnce(t *testing.T) {
	r := newHarness()
	if waited := r.write(1, 20, false); waited < LeaseDuration || waited > LeaseDuration*11/10 {
		t.Errorf("first write waited %v, want about LeaseDuration", waited)
	}
	for index := uint64(21); index < 40; index++ {
		r.now += LeaseDuration / 4
		r.renew(false)
		if waited := r.write(1, index, false); waited != 0 || r.allows(index, 2) {
			t.Fatalf("write %d waited %v, local read allowed = %t; want 0, false", index, waited, r.allows(index, 2))
		}
	}
	r.renew(true)
	if r.allows(38, 2) || !r.allows(39, 2) {
		t.Error("after reconnecting, local reads are not allowed from exactly the last write's index")
	}
}

func TestReleasedLeaseDelaysNoWrite(t *testing.T) {
	r := newHarness()
	r.lease.Release()
	r.ledger.Release(request)
	r.renew(true) // a lease request that arrives after the lease was released
	if waited := r.write(1, 20, false); waited != 0 || r.allows(20, 2) {
		t.Errorf("write waited %v, local read allowed = %t; want 0, false", waited, r.allows(20, 2))
	}
}

func TestLocalReadsStayBlockedWhileWriteIsInFlight(t *testing.T) {
	r := newHarness()
	var intent *Intent
	r.ledger.Open(fsm.Buckets{1}, func(i *Intent, _ bool) { intent = i })
	if declared := r.ledger.Declare(); declared != nil {
		t.Fatalf("Declare() = %v before the announcement, want nil", declared)
	}
	r.step(true)
	r.ledger.Declare()
	intent.Close()
	r.step(true)
	if r.allows(100, 1) {
		t.Error("bucket was closed while the outcome of its entry is unknown")
	}
}

func TestIntentForAllKeysBlocksAReadThatLooksUpNoKey(t *testing.T) {
	r := newHarness()
	noKey := fsm.Footprint{Index: 10}
	before := r.lease.Allows(r.now, noKey)
	r.ledger.Open(fsm.Buckets{fsm.AllKeys}, func(*Intent, bool) {})
	r.step(true)
	if during := r.lease.Allows(r.now, noKey); !before || during {
		t.Errorf("read allowed before the intent: %t, during it: %t; want true, false", before, during)
	}
}

func TestLeadershipLossFailsWritesWaitingForLeaseholders(t *testing.T) {
	r := newHarness()
	var outcomes []bool
	note := func(_ *Intent, ready bool) { outcomes = append(outcomes, ready) }
	r.ledger.Open(fsm.Buckets{1}, note)
	r.ledger.Close()
	r.ledger.Open(fsm.Buckets{2}, note)
	if !slices.Equal(outcomes, []bool{false, false}) {
		t.Errorf("intents ready = %v, want both failed", outcomes)
	}
}

func TestLeaseRejectsReadOfKeyNearExpiry(t *testing.T) {
	r := newHarness()
	r.now += time.Second
	for left, want := range map[time.Duration]bool{-time.Second: false, expiryMargin: false, expiryMargin + time.Millisecond: true} {
		if got := r.lease.Allows(r.now, fsm.Footprint{Index: 10, Deadline: (r.now + left).Milliseconds()}); got != want {
			t.Errorf("%v before key expiry: Allows = %t, want the opposite", left, got)
		}
	}
}

// TestNoReadMissesACommittedWrite delays, reorders and drops messages and changes leaders, with replica clocks
// 1% slow and leader clocks 1% fast. After each step, no lease may allow a read that misses a committed write.
func TestNoReadMissesACommittedWrite(t *testing.T) {
	const buckets = 3
	allowed, writes := 0, 0
	for seed := range uint64(100) {
		rng := rand.New(rand.NewPCG(seed, 0))
		var now time.Duration
		fast, slow := func() time.Duration { return now + now/100 }, func() time.Duration { return now - now/100 }
		index := uint64(1)
		ledger := NewLedger(fast, 1, index)
		leases := map[string]*Lease{"a": {}, "b": {}}
		ids := map[string]uint64{"a": 1, "b": 2}
		var written [buckets]uint64
		var network []func()
		later := func(f func()) { network = append(network, f) }
		announce := func(l *Ledger, to string, a Announcement) {
			later(func() {
				leases[to].Learn(a)
				later(func() { l.Ack(ids[to], a.Seq) })
			})
		}
		for range 3000 {
			switch l, n := ledger, rng.IntN(1000); {
			case n < 2:
				index++
				ledger = NewLedger(fast, index, index)
			case n < 150:
				now += time.Duration(rng.Int64N(int64(LeaseDuration / 5)))
			case n < 270:
				name, asked := []string{"a", "b"}[n%2], slow()
				later(func() {
					r := Request{Holder: ids[name], Replica: name}
					if a, required := l.Probe(r); required {
						announce(l, name, a)
					} else if l == ledger { // a deposed leader cannot confirm its leadership
						g := l.Grant(r, 0)
						later(func() { leases[name].ApplyGrant(g, asked) })
					}
				})
			case n < 300:
				l.Open(fsm.Buckets{fsm.Bucket(n % buckets)}, func(i *Intent, _ bool) {
					declared := l.Declare()
					i.Close()
					network = append(network, func() {
						if l != ledger {
							return // the next leader has overwritten the entry
						}
						index++
						writes++
						for _, b := range declared {
							written[b] = index
						}
						l.Applied(declared, index)
					})
				})
			case len(network) > 0:
				at := rng.IntN(len(network))
				f := network[at]
				network = slices.Delete(network, at, at+1)
				if rng.IntN(400) > 0 || seed%2 == 0 {
					f()
				}
			}
			w := ledger.Step()
			for _, to := range w.To {
				if (now/(3*LeaseDuration)+time.Duration(ids[to]))%3 > 0 { // each replica is unreachable a third of the time
					announce(ledger, to, w.Announcement)
				}
			}
			for name, lease := range leases {
				for b, at := range written {
					f := fsm.Footprint{Index: index, Buckets: fsm.Buckets{fsm.Bucket(b)}}
					if lease.Allows(slow(), f) {
						allowed++
					}
					f.Index = at - 1
					if at > 0 && lease.Allows(slow(), f) {
						t.Fatalf("seed %d at %v: %s may read bucket %d without committed entry %d", seed, now, name, b, at)
					}
				}
			}
		}
	}
	if allowed < 100_000 || writes < 2000 {
		t.Errorf("too little coverage: %d allowed reads, %d writes", allowed, writes)
	}
}

func TestLeaseMessagesRoundTrip(t *testing.T) {
	a := Announcement{Leadership: 300, Term: 2, Seq: 9, Index: 400, Open: fsm.Buckets{0, 17, fsm.AllKeys}}
	for _, m := range []interface{ Append([]byte) []byte }{request, Request{1, "east#2", true}, a, Grant{LeaseDuration, 12345, a}} {
		b := m.Append(nil)
		if got, err := Parse(b); err != nil || !reflect.DeepEqual(got, m) {
			t.Errorf("%+v parses as %+v, %v", m, got, err)
		}
	}
	for name, b := range map[string][]byte{
		"no marker":        append([]byte{1}, a.Append(nil)[1:]...),
		"half a bucket":    append(a.Append(nil), 0),
		"unsorted buckets": append(a.Append(nil), 0, 1),
		"too long a lease": Grant{LeaseDuration + 1, 0, a}.Append(nil),
		"a grant alone":    {marker, kindGrant, 1, 1},
		"nothing":          nil,
	} {
		if m, err := Parse(b); err == nil {
			t.Errorf("%s parses as %+v, want an error", name, m)
		}
	}
}
