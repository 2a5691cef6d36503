package fsm

import (
	"math"

	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// lock is the lock record of a key: its holders and their mode. Semaphores, references and completions use it
// too. A stored record is immutable.
//
// A key locked with LOCK.ACQUIRE is also a string: GET returns the owner, or the oldest holder of a shared
// lock. So the lock excludes clients that lock with SET NX.
//
// A grant ends cleanly when its holder releases it or closes its session. It ends uncleanly when it expires, is
// revoked with LOCK.FORCE, or its session expires. An unclean end starts the lock delay: if no holder is left,
// the key is kept and cannot be acquired until the delay is over. DEL, and SET of another value, remove the lock
// immediately, without a delay; but see [view.setWouldRevoke].
type lock struct {
	mode      mode
	permanent bool  // semaphore: the key is kept even if nobody holds permits
	limit     int64 // semaphore: the number of permits
	delay     int64 // lock delay: ms for which the lock stays unavailable after it expires or is revoked
	delayEnd  int64 // cluster clock in ms until which the key is kept even without holders
	holders   holder.Set
}

// mode is the kind of grant that the holders of a key have.
type mode byte

const (
	exclusive   mode = iota // a lock with one holder
	shared                  // a lock with any number of holders
	semaphore               // a semaphore, whose holders have permits; the key is a string
	references              // references (REF.ACQUIRE) held in sessions; the key is the hash of a [resource]'s holders
	completions             // the right to process a resource's final payload (REF.WAITLAST): see [completion]
	modes
)

// String returns the mode as LOCK.INFO prints it.
func (m mode) String() string {
	return [...]string{"exclusive", "shared", "semaphore", "references", "completions"}[m]
}

// maxHolders limits the holders of a key, because DEL, EXPIRE and migration process all of them in one entry.
// Replies depend on it, so it must be the same on all replicas.
const maxHolders = 10_000

func (l *lock) isSemaphore() bool { return l.mode == semaphore }

// lockAt returns the lock or semaphore of a key, without expired holders. A string without a lock record, such
// as one stored by SET NX, is treated as a lock whose owner is the string's value. found reports whether the
// key exists; ok is false if it is not a string.
func (v *view) lockAt(key []byte) (l lock, found, ok bool) {
	e := v.find(key)
	if e == nil {
		return l, false, true
	}
	l, ok = v.lockIn(e)
	return l, true, ok
}

// lockIn is like lockAt for a record that was already looked up.
func (v *view) lockIn(e *record) (l lock, ok bool) {
	switch {
	case !e.IsString():
		return l, false
	case e.lock() == nil:
		h := e.plainHolder()
		h.Until = v.deadline(e)
		l.holders = holder.SetOf(&h)
		return l, true
	}
	return e.lock().withoutExpired(v), true
}

// lockHeldBy returns the lock record of a key, and whether owner is one of its holders. Some libraries renew a lock by
// storing its value again, and such a SET must keep the lock.
func (v *view) lockHeldBy(key []byte, owner string) (l lock, held bool) {
	e := v.find(key)
	if e == nil || e.lock() == nil {
		return l, false
	}
	if mode := e.lock().mode; mode != exclusive && mode != shared {
		return l, false
	}
	l = e.lock().withoutExpired(v)
	return l, l.holders.ByName(owner) != nil && !v.legacySetRemovesLock(l.holders.First(), owner)
}

// setWouldRevoke reports whether a SET would end the grants of a shared lock or a semaphore, and must be refused. The
// caller may be a reader that renews too late, and a writer could then join the other readers.
func (v *view) setWouldRevoke(key, value []byte) bool {
	e := v.find(key)
	if e == nil || e.lock() == nil || !v.separatesGrants(e.lock()) || v.legacySetRevokesGrants() {
		return false
	}
	l := e.lock().withoutExpired(v)
	return l.holders.Len() > 0 && (l.isSemaphore() || l.holders.ByName(string(value)) == nil)
}

// separatesGrants reports whether l can have several holders, so that a command on its key must not shorten the grant
// of one for the sake of another. That holds for a single holder too, because the caller may be one that has expired.
func (v *view) separatesGrants(l *lock) bool {
	return (l.mode == shared || l.mode == semaphore) && !v.legacySharedExpiry()
}

// showsExpiredReader reports whether e is a shared lock whose value is the name of a reader with an expired grant. That
// stays the value until the grant is swept, so a comparison with it does not show that the reader holds the lock.
func (v *view) showsExpiredReader(e *record, name []byte) bool {
	if e == nil || e.lock() == nil || e.lock().mode != shared || e.Str() != string(name) {
		return false
	}
	return e.lock().withoutExpired(v).holders.ByName(e.Str()) == nil && !v.legacyMatchesExpiredReader()
}

// hasSeveralGrants reports whether a key has several grants, and [view.separatesGrants] holds for them.
func (v *view) hasSeveralGrants(key []byte) bool {
	e := v.find(key)
	return e != nil && e.lock() != nil && e.lock().holders.Len() > 1 && v.separatesGrants(e.lock())
}

// renewedBy returns the lock after a SET of the name of one of its holders. at is the new expiry on the cluster clock,
// or 0 for none.
func (v *view) renewedBy(l lock, owner string, at int64) lock {
	if !v.separatesGrants(&l) {
		return *l.endAt(at)
	}
	if at == 0 { // the reader keeps its TTL, because an EXPIRE that follows could not limit the grant again
		return l
	}
	var named []*holder.Holder
	for h := range l.holders.All {
		if h.Owner == owner {
			named = append(named, h)
		}
	}
	for _, h := range named {
		until := at
		if len(named) > 1 { // the name has grants in several sessions, and any of them may be the caller's
			until = laterExpiry(h.Until, at)
		}
		l.holders.Edit(h, func(h *holder.Holder) { h.Until = until })
	}
	return l
}

// expiringAt returns the lock or semaphore after EXPIRE or PERSIST. These name no holder. Any reader or holder of
// permits may be the caller, so all grants must last until at, and none may end sooner than its holder was told.
func (v *view) expiringAt(l *lock, at int64) *lock {
	next := *l.endAt(at)
	if v.separatesGrants(l) {
		next.holders = l.holders
		next.holders.EditAll(func(h *holder.Holder) {
			if h.Until >= v.now() { // neither expired nor unlimited
				h.Until = laterExpiry(h.Until, at)
			}
		})
	}
	return next.seal()
}

// laterExpiry returns the later of two cluster clock times, of which 0 is never.
func laterExpiry(a, b int64) int64 {
	if a == 0 || b == 0 {
		return 0
	}
	return max(a, b)
}

// withoutExpired removes the holders whose grants have expired. A node list's timer stays until it has fired.
func (l lock) withoutExpired(v *view) lock {
	if first := l.holders.FirstExpiry(); first == 0 || first >= v.now() || l.mode == references {
		return l
	}
	for h := range l.holders.Expired(v.now()) {
		l.holders.Remove(h)
		l.startDelay(h.Until)
	}
	return l
}

// seal returns a copy of the lock for storing.
func (l lock) seal() *lock { return &l }

// size returns the approximate memory in bytes.
func (l *lock) size() int64 { return heapsize.Lock + l.holders.Bytes() }

// startDelay starts the lock delay after a grant expired or was revoked at the given cluster clock time. A
// shared lock that still has holders can be joined during the delay.
func (l *lock) startDelay(at int64) {
	if l.delay > 0 {
		l.delayEnd = max(l.delayEnd, at+min(l.delay, math.MaxInt64-at))
	}
}

// freeAt returns the cluster clock time at which all grants and the lock delay are over and the key expires, or
// 0 for never.
func (l *lock) freeAt() int64 {
	x := l.holders.Expiries()
	switch {
	case l.permanent, x.Never:
		return 0
	case x.Last == 0: // there are no holders
		return l.delayEnd
	}
	return max(l.delayEnd, x.Last+min(l.delay, math.MaxInt64-x.Last))
}

// endAt returns the lock with a new expiry for all grants. at is a time on the cluster clock for EXPIRE, or 0 for
// PERSIST.
//
// EXPIRE makes a semaphore non-permanent, and keeps it until at even without holders. It keeps a lock without
// holders until at, instead of until the end of its delay.
//
// PERSIST makes a semaphore permanent if it had an expiry from EXPIRE, and otherwise leaves that flag as it is.
// It does not affect a lock without holders, whose key is kept until the delay is over.
func (l *lock) endAt(at int64) *lock {
	c := *l
	c.holders.EditAll(func(h *holder.Holder) { h.Until = at })
	switch {
	case c.isSemaphore():
		c.permanent = at == 0 && (c.permanent || c.delayEnd != 0)
		c.delayEnd = at
	case c.holders.Len() == 0 && at != 0:
		c.delayEnd = at
	}
	return c.seal()
}

// putLock stores a lock or semaphore. The key expires when the last grant and the delay are over.
func (t *txn) putLock(key []byte, l lock) {
	old := t.find(key)
	e := record{}
	e.setExtras(extras{lock: l.seal(), expiry: expiry.At(l.freeAt())})
	switch {
	case old == nil:
		t.notifyNew(t.db, key)
		t.notify(EventString, "set", key)
	default:
		e.Value = object.Text(old.Str())
		e.token = old.token
	}
	if l.holders.Len() > 0 {
		e.token = max(e.token, l.holders.Last().Token)
		if !l.isSemaphore() {
			e.Value = object.Text(l.holders.First().Owner)
		}
	}
	t.stage(t.db, key, false, e)
}

// endGrant removes a holder. If its grant expired or was revoked (clean is false), the lock delay starts.
func (t *txn) endGrant(key []byte, l lock, h *holder.Holder, clean bool) {
	l.holders.Remove(h)
	if !clean {
		l.startDelay(t.now())
	}
	if l.holders.Len() == 0 && l.delayEnd <= t.now() && !l.permanent {
		t.stage(t.db, key, true, record{})
		t.notify(EventGeneric, "del", key)
		return
	}
	t.putLock(key, l)
}

func encodeLock(e *codec.Encoder, l *lock) {
	e.Byte(byte(l.mode))
	e.Bool(l.permanent)
	e.Varint(l.limit)
	e.Varint(l.delay)
	e.Varint(l.delayEnd)
	e.Uvarint(uint64(l.holders.Len()))
	for h := range l.holders.All {
		e.Text(h.Owner)
		e.Uvarint(h.Token)
		e.Varint(h.Holds)
		e.Varint(h.Since)
		e.Varint(h.Until)
		e.Varint(h.Renewals)
		e.Text(h.Meta())
		e.Text(h.Session())
		e.Text(h.Client())
		e.Varint(h.Repeats)
	}
}

func decodeLock(d *codec.Decoder) *lock {
	l := &lock{
		mode:      mode(d.Byte()),
		permanent: d.Bool(),
		limit:     d.Varint(),
		delay:     d.Varint(),
		delayEnd:  d.Varint(),
	}
	var list []*holder.Holder
	last := uint64(0)
	for range d.Count() {
		h := &holder.Holder{
			Owner:    d.Text(),
			Token:    d.Uvarint(),
			Holds:    d.Varint(),
			Since:    d.Varint(),
			Until:    d.Varint(),
			Renewals: d.Varint(),
		}
		h.SetMeta(d.Text())
		h.SetSession(d.Text())
		h.SetClient(d.Text())
		h.Repeats = d.Varint()
		d.Ordered(h.Token > last, "holder")
		if d.Err != nil {
			return nil
		}
		last = h.Token
		list = append(list, h)
	}
	l.holders = holder.SetOf(list...)
	tooManyHolders := l.holders.Len() > maxHolders || (l.holders.Len() > 1 && l.mode == exclusive)
	if d.Err == nil && (l.mode >= modes || l.delay < 0 || tooManyHolders) {
		d.Failf("invalid lock record")
	}
	return l.seal()
}

// digestHolders is the number of holders up to which the digest covers each of them. Beyond it, the digest
// covers only the last holder (usually the new one), the number of holders, and their first expiry and size.
const digestHolders = 16

func (d *digest) lock(l *lock) {
	d.buf = append(d.buf, byte(l.mode), byte(resp.Flag(l.permanent).Int))
	d.number(uint64(l.limit))
	d.number(uint64(l.delay))
	d.number(uint64(l.delayEnd))
	d.number(uint64(l.holders.Len()))
	d.number(uint64(l.holders.FirstExpiry()))
	d.number(uint64(l.size()))
	if l.holders.Len() > digestHolders {
		d.holder(l.holders.Last())
	} else {
		for h := range l.holders.All {
			d.holder(h)
		}
	}
	d.spill()
}

func (d *digest) holder(h *holder.Holder) {
	d.string(h.Owner)
	d.number(h.Token)
	d.number(uint64(h.Holds))
	d.number(uint64(h.Since))
	d.number(uint64(h.Until))
	d.number(uint64(h.Renewals))
	d.number(uint64(h.Repeats))
	d.string(h.Meta())
	d.string(h.Session())
	d.string(h.Client())
}
