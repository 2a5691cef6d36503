package everywhere

import (
	"maps"
	"slices"
	"sync"
	"time"

	"phonond/cluster/internal/tasks"
	"phonond/fsm"
)

// Ledger tracks the leases and write intents of one leadership. It sends nothing itself: its owner calls
// [Ledger.Step] whenever [Ledger.Wake] fires.
type Ledger struct {
	uptime func() time.Duration // keeps running while the machine is suspended
	wake   chan struct{}

	mu             sync.Mutex
	last           Announcement // the latest announcement created
	index          uint64       // index of the last applied entry that was allowed to change locally readable keys
	buckets        map[fsm.Bucket]*bucket
	waiting        []*Intent
	holders        map[uint64]*holder
	priorLeasesEnd time.Duration // when all leases of earlier leaders have expired
	// Announcements of upcoming writes that not every leaseholder knows yet, oldest first.
	pending []pendingAnnouncement
	sent    time.Duration // when the latest announcement was last sent
	closed  bool
}

// bucket is the state of a hash bucket of keys. It is open (not readable locally) during a write to it.
type bucket struct {
	intents int    // open intents that cover the bucket
	entries int    // unapplied entries that may change it
	seq     uint64 // sequence number of the announcement that stops local reads of the bucket
}

type pendingAnnouncement struct {
	seq   uint64
	began time.Duration
}

// holder is the leader's record of a leaseholder. A leaseholder learns of announcements in two ways: they are sent to
// it, and it acknowledges them; and each lease comes with the latest one.
type holder struct {
	replica     string
	until       time.Duration // when the replica's latest lease expires
	lastRequest time.Duration // when the replica last requested a lease
	acked       uint64        // the last announcement that the replica has acknowledged
	// granted is the announcement that came with the first of the replica's consecutive leases. It needs no
	// acknowledgement: a replica that has received neither it nor a later one has no lease either.
	granted uint64
	// required is the announcement that the replica must acknowledge before it gets another lease. At first that is the
	// leadership's first announcement, and later one that the replica left unanswered until its lease expired.
	required uint64
	released bool
}

// unaware reports whether the replica may still read locally without having received announcement seq.
func (h *holder) unaware(seq uint64, now time.Duration) bool {
	return now < h.until && max(h.acked, h.granted) < seq
}

// resendAfter is the retransmission interval for unacknowledged announcements, which a broken connection may
// have lost.
const resendAfter = 200 * time.Millisecond

// forgetAfter is how long a silent leaseholder is remembered.
const forgetAfter = 5 * LeaseDuration

// firstSeq is the sequence number of a leadership's first announcement.
const firstSeq = 1

// NewLedger returns the ledger for a new leadership. index is its first entry, which the leader has applied.
func NewLedger(uptime func() time.Duration, term, index uint64) *Ledger {
	return &Ledger{
		uptime:         uptime,
		wake:           make(chan struct{}, 1),
		last:           Announcement{Leadership: index, Term: term, Seq: firstSeq, Index: index},
		index:          index,
		buckets:        map[fsm.Bucket]*bucket{},
		holders:        map[uint64]*holder{},
		priorLeasesEnd: uptime() + LeaseDuration + LeaseDuration/drift,
	}
}

// Wake returns a channel that fires when [Ledger.Step] has work.
func (l *Ledger) Wake() <-chan struct{} { return l.wake }

// Probe returns the announcement, if any, that a replica must acknowledge before it gets a lease. This keeps a
// replica behind a one-way partition from getting leases that writes would have to wait out.
func (l *Ledger) Probe(r Request) (a Announcement, required bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.holder(r)
	l.prunePending(l.uptime())
	return l.last, h.acked < h.required
}

// Grant replies to a lease request. A quorum must have confirmed the leadership since the request arrived.
func (l *Ledger) Grant(r Request, clock int64) Grant {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := l.uptime()
	h := l.holder(r)
	l.prunePending(now)
	g := Grant{Clock: clock, Announcement: l.last}
	if h.released || h.acked < h.required {
		return g
	}

	// A renewal proves nothing about what the replica knows: if this reply is lost, it reads on under its earlier
	// lease.
	if now >= h.until {
		h.granted = l.last.Seq
	}
	g.LeaseDuration = LeaseDuration
	// A write waits until the replica acknowledges its announcement or loses its lease. So that renewals cannot delay
	// the write forever, the lease ends one LeaseDuration after the oldest announcement that the replica may lack.
	if i := slices.IndexFunc(l.pending, func(r pendingAnnouncement) bool { return h.unaware(r.seq, now) }); i >= 0 {
		g.LeaseDuration = max(l.pending[i].began+LeaseDuration-now, 0)
	}
	h.until = max(h.until, now+g.LeaseDuration+g.LeaseDuration/drift)
	return g
}

func (l *Ledger) holder(r Request) *holder {
	h := l.holders[r.Holder]
	if h == nil {
		h = &holder{replica: r.Replica, required: firstSeq}
		l.holders[r.Holder] = h
	}
	h.lastRequest = l.uptime()
	return h
}

// Release revokes a leaseholder's lease. Its requests that are still in flight get no lease.
func (l *Ledger) Release(r Request) {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.holder(r)
	h.until = 0
	h.released = true
	tasks.Wake(l.wake)
}

// Ack records that a leaseholder has acknowledged announcement seq.
func (l *Ledger) Ack(holder, seq uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.holders[holder]; h != nil && seq > h.acked {
		h.acked = seq
		tasks.Wake(l.wake)
	}
}

// Work is the output of [Ledger.Step].
type Work struct {
	Announcement Announcement
	To           []string      // the replicas to send Announcement to
	Wait         time.Duration // time until the next Step, unless [Ledger.Wake] fires first
}

// Step creates the next announcement if intents were opened or closed, and runs the callbacks of the intents
// that have become ready, in order. Only one goroutine may call it.
func (l *Ledger) Step() (w Work) {
	l.mu.Lock()
	now := l.uptime()
	announced := l.announce(now)
	w.Wait = l.prunePending(now)

	resendDue := len(l.pending) > 0 && now >= l.sent+resendAfter
	if announced || resendDue {
		w.Announcement = l.last
		l.sent = now
		for _, h := range l.holders {
			if !h.released && !slices.Contains(w.To, h.replica) {
				w.To = append(w.To, h.replica)
			}
		}
		slices.Sort(w.To)
	}
	if len(l.pending) > 0 {
		w.Wait = min(w.Wait, l.sent+resendAfter-now)
	}

	var ready []*Intent
	l.waiting = slices.DeleteFunc(l.waiting, func(i *Intent) bool {
		if !l.ready(i.seq, now) {
			return false
		}
		ready = append(ready, i)
		return true
	})
	l.mu.Unlock()

	for _, i := range ready {
		i.done(i, true)
	}
	return w
}

// announce creates the next announcement if the open buckets have changed, and reports whether it did.
func (l *Ledger) announce(now time.Duration) bool {
	before := len(l.buckets)
	opens := false
	maps.DeleteFunc(l.buckets, func(_ fsm.Bucket, b *bucket) bool { return b.intents == 0 && b.entries == 0 })
	for _, b := range l.buckets {
		opens = opens || b.seq > l.last.Seq
	}
	if !opens && len(l.buckets) == before {
		return false
	}

	l.last.Seq++
	l.last.Index = l.index
	l.last.Open = slices.Sorted(maps.Keys(l.buckets))
	// Writes wait only for announcements that open a bucket. A replica that misses the closing of a bucket merely goes
	// on forwarding its reads.
	if opens {
		l.pending = append(l.pending, pendingAnnouncement{seq: l.last.Seq, began: now})
	}
	return true
}

// prunePending drops the pending announcements that all leaseholders know. It returns the time until the next
// expiry of a lease that may be blocking an intent.
func (l *Ledger) prunePending(now time.Duration) (wait time.Duration) {
	wait = forgetAfter
	if now < l.priorLeasesEnd {
		wait = l.priorLeasesEnd - now
	}
	maps.DeleteFunc(l.holders, func(_ uint64, h *holder) bool { return now-h.lastRequest > forgetAfter })

	for ; len(l.pending) > 0; l.pending = l.pending[1:] {
		r, anyUnaware := l.pending[0], false
		for _, h := range l.holders {
			if h.unaware(r.seq, now) {
				anyUnaware = true
				wait = min(wait, h.until-now)
			} else if h.until > r.began && max(h.acked, h.granted) < r.seq {
				// Its lease ended before it acknowledged. It gets no new one until it does.
				h.required = r.seq
			}
		}
		if anyUnaware {
			break
		}
	}
	return wait
}

// ready reports whether every replica that may read locally has received announcement seq.
func (l *Ledger) ready(seq uint64, now time.Duration) bool {
	known := len(l.pending) == 0 || seq < l.pending[0].seq
	return now >= l.priorLeasesEnd && seq <= l.last.Seq && known
}

// Close ends the leadership. It fails all pending and future intents.
func (l *Ledger) Close() {
	l.mu.Lock()
	waiting := l.waiting
	l.waiting = nil
	l.closed = true
	l.mu.Unlock()
	for _, i := range waiting {
		i.done(i, false)
	}
}
