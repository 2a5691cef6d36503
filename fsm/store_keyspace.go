package fsm

import (
	"strings"
	"unsafe"

	"github.com/tidwall/btree"

	"phonond/redisproto/command"
)

// record is the value and metadata of a key. It is immutable: commands replace it. There may be many millions,
// so rarely used fields live in [extras].
type record struct {
	value
	more     *extras  // optional fields; nil if all are zero
	revision revision // version of the key, and how its string was written
	token    uint64   // fencing token of a SET NX lock; for phonon_R.nodelist, the generation id
}

// extras holds the optional fields of a record. It is immutable, and may be shared between records.
type extras struct {
	expiry expiry
	lock   *lock      // holders, if LOCK.ACQUIRE or a similar command has granted the key
	plain  *plainLock // who stored the string and when, if it was set with SET NX or a similar command
}

func (e *record) extras() extras {
	if e.more == nil {
		return extras{}
	}
	return *e.more
}

func (e *record) expiry() expiry    { return e.extras().expiry }
func (e *record) lock() *lock       { return e.extras().lock }
func (e *record) plain() *plainLock { return e.extras().plain }

func (e *record) setExtras(x extras) {
	switch {
	case x == extras{}:
		e.more = nil
	case x != e.extras():
		stored := x
		e.more = &stored
	}
}

func (e *record) setExpiry(at expiry) {
	x := e.extras()
	x.expiry = at
	e.setExtras(x)
}

func (e *record) setLock(l *lock) {
	x := e.extras()
	x.lock = l
	e.setExtras(x)
}

func (e *record) setPlain(p *plainLock) {
	x := e.extras()
	x.plain = p
	e.setExtras(x)
}

// object is any value other than a string. Objects are copy-on-write: call edit, modify the result, and store
// it.
type object interface {
	kind() kind
	len() int
	// bytes estimates the memory of the object.
	bytes() int64
	// encode writes the elements to a snapshot. The caller has written their count.
	encode(e *encoder)
	// encoding returns the reply of OBJECT ENCODING.
	encoding(p *EncodingLimits) string
}

// kind is the type of a value. The numbers are part of the snapshot format.
type kind byte

const (
	kindString kind = iota
	kindList
	kindSet
	kindZSet
	kindHash
	kindStream
)

// String returns the name that TYPE prints.
func (k kind) String() string {
	return [...]string{"string", "list", "set", "zset", "hash", "stream"}[k]
}

type keyspace [command.Databases]database

// database holds keys and their secondary indexes. An empty database is never modified: the first write
// replaces it (see makeWritable), so clones can share empty databases.
type database struct {
	keys            *dict[record]
	expiries        expiryIndex
	holderDeadlines *btree.BTreeG[deadline] // index of each key's first grant expiry, if earlier than the key's own
	sessionKeys     sessionKeys
	locks           *dict[struct{}] // the names of keys for which isLock is true
	rankings        rankings
	streams         int // number of keys that hold a stream
}

// deadline is an entry of an expiry index: the time at which a key or one of its grants expires.
type deadline struct {
	at  int64
	key string
}

func (a deadline) before(b deadline) bool {
	if a.at != b.at {
		return a.at < b.at
	}
	return a.key < b.key
}

func newKeyspace(h hasher) *keyspace {
	ks, empty := &keyspace{}, newDatabase(h)
	for i := range ks {
		ks[i] = empty
	}
	return ks
}

func newDatabase(h hasher) database {
	return database{newDict(h, keyWeight), newExpiryIndex(), newDeadlines(), newSessionKeys(), newDict(h, func(*item[struct{}]) int64 { return 0 }), newRankings(h), 0}
}

func newDeadlines() *btree.BTreeG[deadline] {
	return btree.NewBTreeGOptions(deadline.before, btree.Options{NoLocks: true})
}

// clone returns a copy in O(1). The copy can be read while ks is changed.
func (ks *keyspace) clone() *keyspace {
	c := *ks
	for i := range c {
		if d := &c[i]; d.keys.len() > 0 {
			*d = database{d.keys.clone(), d.expiries.clone(), d.holderDeadlines.Copy(), d.sessionKeys.clone(), d.locks.clone(), d.rankings.clone(), d.streams}
		}
	}
	return &c
}

// makeWritable replaces an empty database, which clones may share, by a new one.
func (d *database) makeWritable() {
	if d.keys.len() == 0 {
		*d = newDatabase(d.keys.hash)
	}
}

// put stores e under a key. old is the key's current item, or nil.
func (d *database) put(key string, old *item[record], e record) {
	d.makeWritable()
	if old != nil {
		d.index(key, &old.val, &e)
	} else {
		d.index(key, nil, &e)
	}
	d.keys.set(key, e)
}

// drop removes a key that exists.
func (d *database) drop(old *item[record]) {
	d.index(old.key, &old.val, nil)
	d.keys.drop(old.key)
}

// index updates all indexes after a key's record has changed from old to e. A nil record
// means that the key does not exist.
func (d *database) index(key string, old, e *record) {
	var before, after expiry
	if old != nil {
		if before = old.expiry(); old.kind() == kindStream {
			d.streams--
		}
	}
	if e != nil {
		if after = e.expiry(); e.kind() == kindStream {
			d.streams++
		}
	}
	d.expiries.replace(key, before, after)
	was, is := old != nil && old.isLock(key), e != nil && e.isLock(key)
	switch {
	case is && !was:
		d.locks.set(key, struct{}{})
	case was && !is:
		d.locks.drop(key)
	}
	if old != nil && old.lock() != nil || e != nil && e.lock() != nil {
		d.indexHolders(key, old, e)
	}
	d.rankings.replace(key, old, e)
}

// indexHolders is the part of index that updates holderDeadlines and sessionKeys.
func (d *database) indexHolders(key string, old, e *record) {
	if old != nil {
		if at := old.firstExpiry(); at != 0 {
			d.holderDeadlines.Delete(deadline{at, key})
		}
	}
	if e != nil {
		if at := e.firstExpiry(); at != 0 {
			d.holderDeadlines.Set(deadline{at, key})
		}
	}
	d.sessionKeys.replace(key, old, e)
}

// isLock reports whether a key has a lock record, or follows the phonon library's convention for locks: a
// string whose key ends in ".lock".
func (e *record) isLock(key string) bool {
	return e.lock() != nil || e.isString() && strings.HasSuffix(key, ".lock")
}

// nextKeyExpiry returns the earliest deadline of a key on the cluster clock, and its database. at is 0 if there
// is none.
func (ks *keyspace) nextKeyExpiry() (first deadline, db int) {
	return ks.first(func(d *database) *btree.BTreeG[deadline] { return d.expiries.byClock })
}

// nextAbsoluteExpiry is like nextKeyExpiry for absolute deadlines. at is a wall time.
func (ks *keyspace) nextAbsoluteExpiry() (first deadline, db int) {
	return ks.first(func(d *database) *btree.BTreeG[deadline] { return d.expiries.byWall })
}

// nextHolderExpiry returns the earliest of all holderDeadlines and its database. at is 0 if there
// is none.
func (ks *keyspace) nextHolderExpiry() (first deadline, db int) {
	return ks.first(func(d *database) *btree.BTreeG[deadline] { return d.holderDeadlines })
}

func (ks *keyspace) first(of func(*database) *btree.BTreeG[deadline]) (first deadline, db int) {
	for i := range ks {
		if d, ok := of(&ks[i]).Min(); ok && (first.at == 0 || d.at < first.at) {
			first, db = d, i
		}
	}
	return first, db
}

// value is a tagged union of a string and an object, half the size of a struct with both.
type value struct {
	data unsafe.Pointer // the string's bytes, or the object's single pointer field
	size int            // length of the string; for an object, the bitwise complement of its kind
}

func textValue(s string) value { return value{unsafe.Pointer(unsafe.StringData(s)), len(s)} }

// objectValue wraps an object, which must not be nil. Every object type is a struct with a single pointer
// field.
func objectValue(o object) value {
	size := ^int(o.kind())
	switch o := o.(type) {
	case list:
		return value{o.p, size}
	case set:
		return value{o.p, size}
	case zset:
		return value{o.scores.p, size}
	case hash:
		return value{o.p, size}
	case stream:
		return value{unsafe.Pointer(o.streamData), size}
	}
	panic("fsm: unknown object type")
}

func (v *value) isString() bool { return v.size >= 0 }

func (v *value) kind() kind {
	if v.isString() {
		return kindString
	}
	return kind(^v.size)
}

// str returns the string, or an empty one if the value is an object.
func (v *value) str() string {
	if !v.isString() {
		return ""
	}
	return unsafe.String((*byte)(v.data), v.size)
}

// obj returns the object, or nil if the value is a string.
func (v *value) obj() object {
	switch v.kind() {
	case kindList:
		return list{handle{v.data}}
	case kindSet:
		return set{elements[struct{}]{handle{v.data}}}
	case kindZSet:
		return zset{elements[float64]{handle{v.data}}}
	case kindHash:
		return hash{elements[string]{handle{v.data}}}
	case kindStream:
		return stream{(*streamData)(v.data)}
	}
	return nil
}
