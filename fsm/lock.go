package fsm

import (
	"math"
	"strconv"

	"phonond/redisproto/resp"
)

// lock is the lock record of a key: who holds the key, and in which mode. Semaphores, references
// and completions use the same kind of record. A stored record is never changed, only replaced.
//
// If a key is locked with LOCK.ACQUIRE, GET returns the owner's name, or the name of the oldest
// holder if the lock is shared. So SET NX sees that the key exists, and a client that locks with
// SET NX does not get the lock.
//
// A grant ends cleanly when its holder releases the lock or closes its session. It ends uncleanly
// when it expires, when LOCK.FORCE ends it, or when the session ends without being closed. An
// unclean end starts the lock's delay. If no holder is left, nobody can acquire the lock until the
// delay is over, and the key is kept until then. DEL and SET remove the lock at once, without a
// delay.
type lock struct {
	mode      mode
	permanent bool  // semaphore: the key is kept even if nobody holds permits
	limit     int64 // semaphore: the number of permits
	delay     int64 // after an unclean end of a grant, nobody can acquire the free lock for this many ms
	delayEnd  int64 // cluster clock in ms until which the key is kept even without holders
	holders   holders

	// The method seal computes firstExpiry and size from the holders.
	firstExpiry int64 // cluster clock at which the first grant expires, 0 for never
	size        int64 // approximate memory in bytes
}

// mode says what the holders of a key have.
type mode byte

const (
	exclusive   mode = iota // a lock with one holder
	shared                  // a lock with any number of holders
	semaphore               // permits of a semaphore; the key is a string
	references              // references that belong to a session; the key is a hash: the node list of a [resource]
	completions             // the right to execute the oldest [completion] of a resource; the key is the hash of completions
	modes
)

// String returns the mode as LOCK.INFO prints it.
func (m mode) String() string {
	return [...]string{"exclusive", "shared", "semaphore", "references", "completions"}[m]
}

// holder is an owner and its grant: a lock, permits, a reference, or the execution of a completion.
// A stored holder is never changed, only replaced.
type holder struct {
	owner    string
	token    uint64 // fencing token of the grant
	holds    int64  // lock: how many releases it takes to end the grant; semaphore: the number of permits
	since    int64  // cluster clock in ms at the time of the grant, 0 if unknown
	until    int64  // cluster clock in ms at which the grant expires, 0 for never
	renewals int64
	meta     string
	session  string // the grant ends when this session ends; "" for none
	client   string // address and name of the client that asked for the grant
	// Number of repeated calls: the owner already had the grant, sent another call for it, and got
	// the same token. LOCK.UNDO and REF.UNDO are for a client that has disconnected before it got
	// the reply. If this number is above 0, another call has got the same grant, so they only
	// subtract 1 from the number. If it is 0, they end the grant.
	again int64
}

// maxHolders limits the holders of a key, because DEL, EXPIRE and a move of the key handle all of them
// in one entry. Replies depend on it, so all replicas need the same limit.
const maxHolders = 10_000

var errHolders = resp.Err("ERR " + strconv.Itoa(maxHolders) + " hold it already")

func (l *lock) isSemaphore() bool { return l.mode == semaphore }

// lockUnder returns the lock or semaphore of a key, without the holders whose grants have expired.
// A string without a lock record, such as one stored with SET NX, is returned as a lock, with the
// string as the owner's name. The result found says whether the key exists. The result ok is false
// if the key holds another type than a string.
func (v *View) lockUnder(key []byte) (l lock, found, ok bool) {
	e := v.find(key)
	if e == nil {
		return l, false, true
	}
	l, ok = v.lockIn(e)
	return l, true, ok
}

// lockIn is lockUnder for the record of a key.
func (v *View) lockIn(e *record) (l lock, ok bool) {
	switch {
	case !e.isString():
		return l, false
	case e.lock() == nil:
		h := e.plainHolder()
		l.holders = holdersOf(&h)
		return l, true
	}
	return e.lock().withoutExpired(v), true
}

func (l lock) withoutExpired(v *View) lock {
	if l.firstExpiry == 0 || l.firstExpiry >= v.now() {
		return l
	}
	for h := range l.holders.expired(v.now()) {
		l.holders.remove(h)
		l.startDelay(h.until)
	}
	return l
}

// seal returns a copy of the lock for storing, with firstExpiry and size computed from the holders.
func (l lock) seal() *lock {
	l.firstExpiry, l.size = l.holders.expiries().first, lockBytes+l.holders.totals().bytes
	return &l
}

// startDelay starts the lock's delay after an unclean end of a grant. The argument at is the time
// of that end on the cluster clock, in ms. While a shared lock still has holders, others can share
// it in spite of the delay.
func (l *lock) startDelay(at int64) {
	if l.delay > 0 {
		l.delayEnd = max(l.delayEnd, at+min(l.delay, math.MaxInt64-at))
	}
}

// freeAt returns the time of the cluster clock at which the key expires, 0 for never. At that time
// all grants and the delay after them are over.
func (l *lock) freeAt() int64 {
	x := l.holders.expiries()
	switch {
	case l.permanent, x.never:
		return 0
	case x.last == 0:
		return l.delayEnd
	}
	return max(l.delayEnd, x.last+min(l.delay, math.MaxInt64-x.last))
}

// endAt returns the lock as EXPIRE or PERSIST leaves it. For EXPIRE, the argument at is the time of
// the cluster clock at which all grants expire from now on. For PERSIST it is 0, and the grants
// never expire.
//
// After EXPIRE, a semaphore is kept until that time, even if nobody holds permits, and is no longer
// permanent. A lock without holders is kept until that time, instead of until the end of its delay.
//
// PERSIST makes a semaphore permanent if EXPIRE was used on it before. Otherwise PERSIST does not
// change whether the semaphore is permanent. A lock without holders does not change: its key is
// kept until the delay is over.
func (l *lock) endAt(at int64) *lock {
	c := *l
	c.holders.editAll(func(h *holder) { h.until = at })
	switch {
	case c.isSemaphore():
		c.permanent, c.delayEnd = at == 0 && (c.permanent || c.delayEnd != 0), at
	case c.holders.len() == 0 && at != 0:
		c.delayEnd = at
	}
	return c.seal()
}

// putLock stores a lock or semaphore. The key expires when the last grant and the delay are over.
func (t *Tx) putLock(key []byte, l lock) {
	old := t.find(key)
	e := record{}
	e.setExtras(extras{lock: l.seal(), deadline: l.freeAt()})
	switch {
	case old == nil:
		t.notifyNew(t.db, key)
		t.notify(EventString, "set", key)
	default:
		e.value, e.token = textValue(old.str()), old.token
	}
	if l.holders.len() > 0 {
		e.token = max(e.token, l.holders.last().token)
		if !l.isSemaphore() {
			e.value = textValue(l.holders.first().owner)
		}
	}
	t.stage(t.db, key, false, e)
}

// endGrant removes a holder. If the argument clean is false, the lock's delay starts.
func (t *Tx) endGrant(key []byte, l lock, h *holder, clean bool) {
	l.holders.remove(h)
	if !clean {
		l.startDelay(t.now())
	}
	if l.holders.len() == 0 && l.delayEnd <= t.now() && !l.permanent {
		t.stage(t.db, key, true, record{})
		t.notify(EventGeneric, "del", key)
		return
	}
	t.putLock(key, l)
}

func (e *encoder) lock(l *lock) {
	e.byte(byte(l.mode))
	e.byte(byte(resp.Flag(l.permanent).Int))
	e.varint(l.limit)
	e.varint(l.delay)
	e.varint(l.delayEnd)
	e.uvarint(uint64(l.holders.len()))
	for h := range l.holders.all {
		e.string(h.owner)
		e.uvarint(h.token)
		e.varint(h.holds)
		e.varint(h.since)
		e.varint(h.until)
		e.varint(h.renewals)
		e.string(h.meta)
		e.string(h.session)
		e.string(h.client)
		e.varint(h.again)
	}
}

func (d *snapshotReader) lock() *lock {
	l := &lock{mode: mode(d.byte()), permanent: d.byte() == 1, limit: d.varint(), delay: d.varint(), delayEnd: d.varint()}
	var list []*holder
	last := uint64(0)
	for range d.count() {
		h := &holder{
			owner: d.string(), token: d.uvarint(), holds: d.varint(), since: d.varint(), until: d.varint(), renewals: d.varint(),
			meta: d.string(), session: d.string(), client: d.string(), again: d.varint(),
		}
		d.ordered(h.token > last, "holder")
		if d.err != nil {
			return nil
		}
		last = h.token
		list = append(list, h)
	}
	l.holders = holdersOf(list...)
	if d.err == nil && (l.mode >= modes || l.delay < 0 || l.holders.len() > maxHolders || l.holders.len() > 1 && l.mode == exclusive) {
		d.failf("a key has an invalid lock record")
	}
	return l.seal()
}

// digestHolders is a limit: if a lock has at most this many holders, the digest covers all of them.
// If it has more, the digest covers three things: the last holder, which is usually the new one;
// the number of holders; and the fields that seal computes from all holders.
const digestHolders = 16

func (d *digest) lock(l *lock) {
	d.buf = append(d.buf, byte(l.mode), byte(resp.Flag(l.permanent).Int))
	d.number(uint64(l.limit))
	d.number(uint64(l.delay))
	d.number(uint64(l.delayEnd))
	d.number(uint64(l.holders.len()))
	d.number(uint64(l.firstExpiry))
	d.number(uint64(l.size))
	if l.holders.len() > digestHolders {
		d.holder(l.holders.last())
	} else {
		for h := range l.holders.all {
			d.holder(h)
		}
	}
	d.spill()
}

func (d *digest) holder(h *holder) {
	d.string(h.owner)
	for _, n := range []uint64{h.token, uint64(h.holds), uint64(h.since), uint64(h.until), uint64(h.renewals), uint64(h.again)} {
		d.number(n)
	}
	d.string(h.meta)
	d.string(h.session)
	d.string(h.client)
}
