package fsm

import (
	"strings"

	"phonond/fsm/internal/cowtree"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
)

// record is the value and metadata of a key. It is immutable: commands replace it. There may be many millions,
// so rarely used fields live in [extras].
type record struct {
	object.Value
	more     *extras  // optional fields; nil if all are zero
	revision revision // version of the key, and how its string was written
	token    uint64   // fencing token of a SET NX lock; for phonon_R.nodelist, the generation id
}

// extras holds the optional fields of a record. It is immutable, and may be shared between records.
type extras struct {
	expiry expiry.Time
	lock   *lock      // holders, if LOCK.ACQUIRE or a similar command has granted the key
	plain  *plainLock // who stored the string and when, if it was set with SET NX or a similar command
}

func (e *record) extras() extras {
	if e.more == nil {
		return extras{}
	}
	return *e.more
}

func (e *record) expiry() expiry.Time { return e.extras().expiry }
func (e *record) lock() *lock         { return e.extras().lock }
func (e *record) plain() *plainLock   { return e.extras().plain }

func (e *record) setExtras(x extras) {
	switch {
	case x == extras{}:
		e.more = nil
	case x != e.extras():
		stored := x
		e.more = &stored
	}
}

func (e *record) setExpiry(at expiry.Time) {
	x := e.extras()
	x.expiry = at
	e.setExtras(x)
}

func (e *record) setLock(l *lock) {
	x := e.extras()
	x.lock = l
	e.setExtras(x)
}

type keyspace [command.Databases]database

// database holds keys and their secondary indexes. An unused database is never modified: the first write
// replaces it (see makeWritable), so clones can share unused databases.
type database struct {
	keys            *dict.Dict[record]
	expiries        expiry.Index
	holderDeadlines *cowtree.Sorted[expiry.Deadline] // each key's first grant expiry, if earlier than the key's own
	sessionKeys     sessionKeys
	locks           *lockIndex
	rankings        rankings
	streams         int  // number of keys that hold a stream
	writable        bool // stays set without keys, or each grant of a lone lock would rebuild all indexes
}

func newKeyspace(h dict.Hasher) *keyspace {
	ks, empty := &keyspace{}, newDatabase(h)
	for i := range ks {
		ks[i] = empty
	}
	return ks
}

func newDatabase(h dict.Hasher) database {
	return database{
		keys:            dict.New(h, keyWeight),
		expiries:        expiry.NewIndex(),
		holderDeadlines: expiry.NewDeadlines(),
		sessionKeys:     newSessionKeys(),
		locks:           &lockIndex{},
		rankings:        newRankings(h),
	}
}

// clone returns a copy in O(1). The copy can be read while ks is changed.
func (ks *keyspace) clone() *keyspace {
	c := *ks
	for i := range c {
		if d := &c[i]; d.writable {
			d.keys = d.keys.Clone()
			d.expiries = d.expiries.Clone()
			d.holderDeadlines = d.holderDeadlines.Copy()
			d.sessionKeys = d.sessionKeys.clone()
			d.locks = d.locks.clone()
			d.rankings = d.rankings.clone()
		}
	}
	return &c
}

// makeWritable replaces an unused database, which clones may share, by a new one.
func (d *database) makeWritable() {
	if !d.writable {
		*d = newDatabase(d.keys.Hasher)
		d.writable = true
	}
}

// put stores e under a key. old is the key's current item, or nil.
func (d *database) put(key string, old *dict.Item[record], e record) {
	d.makeWritable()
	if old != nil {
		d.index(key, &old.Val, &e)
	} else {
		d.index(key, nil, &e)
	}
	d.keys.Set(key, e)
}

// load appends a key of a snapshot. It returns false if the key does not sort after all others.
func (d *database) load(n *dict.Item[record]) bool {
	d.makeWritable()
	ok := d.keys.LoadItem(n)
	if ok {
		d.index(n.Key, nil, &n.Val)
	}
	return ok
}

// drop removes a key that exists.
func (d *database) drop(old *dict.Item[record]) {
	d.index(old.Key, &old.Val, nil)
	d.keys.Drop(old.Key)
}

// index updates all indexes after a key's record has changed from old to e. A nil record
// means that the key does not exist.
func (d *database) index(key string, old, e *record) {
	var before, after expiry.Time
	if old != nil {
		before = old.expiry()
		if old.Kind() == object.KindStream {
			d.streams--
		}
	}
	if e != nil {
		after = e.expiry()
		if e.Kind() == object.KindStream {
			d.streams++
		}
	}
	d.expiries.Replace(key, before, after)
	was, is := old != nil && old.isLock(key), e != nil && e.isLock(key)
	switch {
	case is && !was:
		d.locks.add(d.keys, key)
	case was && !is:
		d.locks.remove(d.keys, key)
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
			d.holderDeadlines.Delete(expiry.Deadline{At: at, Key: key})
		}
	}
	if e != nil {
		if at := e.firstExpiry(); at != 0 {
			d.holderDeadlines.Set(expiry.Deadline{At: at, Key: key})
		}
	}
	d.sessionKeys.replace(key, old, e)
}

// isLock reports whether a key has a lock record, or follows the phonon library's convention for locks: a
// string whose key ends in ".lock".
func (e *record) isLock(key string) bool {
	return e.lock() != nil || e.IsString() && strings.HasSuffix(key, ".lock")
}

// nextKeyExpiry returns the earliest deadline of a key on the cluster clock, and its database. at is 0 if there
// is none.
func (ks *keyspace) nextKeyExpiry() (first expiry.Deadline, db int) {
	return ks.first(func(d *database) *cowtree.Sorted[expiry.Deadline] { return d.expiries.ByClock })
}

// nextAbsoluteExpiry is like nextKeyExpiry for absolute deadlines. at is a wall time.
func (ks *keyspace) nextAbsoluteExpiry() (first expiry.Deadline, db int) {
	return ks.first(func(d *database) *cowtree.Sorted[expiry.Deadline] { return d.expiries.ByWall })
}

// nextHolderExpiry returns the earliest of all holderDeadlines and its database. at is 0 if there
// is none.
func (ks *keyspace) nextHolderExpiry() (first expiry.Deadline, db int) {
	return ks.first(func(d *database) *cowtree.Sorted[expiry.Deadline] { return d.holderDeadlines })
}

func (ks *keyspace) first(of func(*database) *cowtree.Sorted[expiry.Deadline]) (first expiry.Deadline, db int) {
	for i := range ks {
		if d, ok := of(&ks[i]).Min(); ok && (first.At == 0 || d.At < first.At) {
			first, db = d, i
		}
	}
	return first, db
}
