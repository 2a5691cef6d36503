package fsm

import (
	"iter"

	"phonond/fsm/internal/codec"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/heapsize"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The commands that end a session incrementally, over several entries.
const (
	SessionStop  = "session.stop"
	SessionDrain = "session.drain"
)

// SessionRetire is like [SessionStop], but names the incarnation, because a session can be replaced by another with the
// same id before the call is applied.
const SessionRetire = "session.retire"

// DrainLimit is the limit argument that nodes pass to SessionStop and SessionDrain: the number of grants that
// one entry releases. It bounds the delay for other requests.
const DrainLimit = 200

// grant identifies one holder of a key.
type grant struct {
	db    int
	key   string
	token uint64
}

// grantsOf yields the grants of a session in the order of databases, keys and tokens. It does not see
// staged changes.
func (m *machine) grantsOf(id string) iter.Seq[grant] {
	return func(yield func(grant) bool) {
		for db, more := 0, id != ""; db < command.Databases && more; db++ {
			m.ks[db].sessionKeys.each(id, func(key string, token uint64) bool {
				more = yield(grant{db: db, key: key, token: token})
				return more
			})
		}
	}
}

// releasable is like grantsOf, but skips keys in migration, whose grants the destination group releases.
func (m *machine) releasable(s *migration, id string) iter.Seq[grant] {
	return func(yield func(grant) bool) {
		for g := range m.grantsOf(id) {
			if s.has(m.cfg.Group, []byte(g.key)) && !yield(g) {
				return
			}
		}
	}
}

func (m *machine) SessionKeys(id string, limit int, f func(db int, key string)) (n int) {
	for g := range m.releasable(m.migration, id) {
		if n >= limit {
			break
		}
		n++
		if f != nil {
			f(g.db, g.key)
		}
	}
	return n
}

// stopSession ends a session, and releases its grants until the entry has released limit grants in total. A
// non-empty reason marks an unclean end, which starts the lock delays.
//
// If grants remain, the session is draining: it can no longer be kept alive or acquire anything. Its grants
// stay valid, and its id cannot be reused, until the leader has released them with [SessionDrain].
func (t *txn) stopSession(s sessionState, reason string, limit int64) (left bool) {
	left = t.drain(s.id, reason, limit)
	if left {
		t.drained = &drainChange{id: s.id, reason: reason}
	}
	t.removeSession(s, reason)
	return left
}

// drain releases grants of an ended session until the entry has released limit grants in total, and reports
// whether any remain. The limit is per entry, because one entry may end thousands of sessions.
func (t *txn) drain(id, reason string, limit int64) (left bool) {
	// After a clean end, a last reference to a resource without a payload is released as with DEFER.
	how := releasePlain
	if reason == "" {
		how = releaseDeferEmpty
	}
	defer func(db int) { t.db = db }(t.db)
	for g := range t.machine().releasable(t.machine().migration, id) {
		if t.machine().released >= limit {
			return true
		}
		t.machine().released++
		t.db = g.db
		t.releaseGrant([]byte(g.key), g.token, reason, how)
	}
	return false
}

func (t *txn) removeSession(s sessionState, reason string) {
	t.sessions.add(stagedSession{sessionState: s, ended: true})
	t.notify(EventSession, "ended", []byte(s.id))
	t.addLockEvent(sessionEnded, nil, &holder.Holder{Owner: s.name, Labels: holder.LabelsOf(s.id, s.client)}, reason)
}

// endOrphans releases the grants whose session no longer exists in this group. Such grants arrive when a
// session ends while its keys are migrating here.
func (t *txn) endOrphans() {
	for db := range command.Databases {
		index := t.machine().ks[db].sessionKeys
		index.sessions(func(id string) {
			if t.session(id) != nil || t.draining(id) {
				return
			}
			t.releaseAll(func(yield func(grant) bool) {
				index.each(id, func(key string, token uint64) bool {
					owned := t.migration.has(t.machine().cfg.Group, []byte(key))
					return !owned || yield(grant{db: db, key: key, token: token})
				})
			}, "its session has ended")
		})
	}
}

// releaseAll releases grants of one session, which are in the order of their keys.
func (t *txn) releaseAll(grants iter.Seq[grant], reason string) {
	defer func(db int) { t.db = db }(t.db)
	var legacy legacyPanic
	for g := range grants {
		key := []byte(g.key)
		t.db = g.db
		legacy.check(t, g, key)
		t.releaseGrant(key, g.token, reason, releasePlain)
	}
}

// releaseGrant ends a grant of an ended session, unless the grant has expired.
func (t *txn) releaseGrant(key []byte, token uint64, reason string, how releaseMode) {
	e := t.find(key)
	if e == nil || e.lock() == nil {
		return
	}
	l := e.lock().withoutExpired(&t.view)
	switch h := l.holders.ByToken(token); {
	case h == nil:
	case l.mode == references:
		t.dropReference(key, l, h, reason, how)
	case l.mode == completions:
		t.abandonClaim(key, h, reason)
	default:
		t.endGrant(key, l, h, reason == "")
		t.addLockEvent(lockReleased, key, h, reason)
	}
}

// dropReference releases the reference of holder h. key is the hash phonon_R.nodelist, and l its lock record.
func (t *txn) dropReference(key []byte, l lock, h *holder.Holder, reason string, how releaseMode) {
	if _, held := t.dereference(resourceOf(string(key), nodelistSuffix), h.Owner, reason, how); held {
		return
	}
	// A client has deleted the process's field. Remove the holder too, or the next process with this name would
	// appear to belong to the ended session.
	nodes, _ := get[object.Hash](&t.view, key)
	l.holders.Remove(h)
	t.putLockedHash(key, nodes, l, "hset")
}

// draining reports whether a session has ended and has grants left. It does not see staged changes.
func (v *view) draining(id string) bool {
	return v.machine().draining.Len() > 0 && v.machine().draining.Has([]byte(id))
}

func (m *machine) Draining(cursor uint64, limit int) (ids []string, next uint64) {
	add := func(id, _ string) { ids = append(ids, id) }
	m.draining.Scan(cursor, limit, add)
	if len(ids) == 0 {
		cursor = 0
		m.draining.Scan(cursor, limit, add)
	}
	// The cursor advances by only one session, so that each gets its turn at the head of the list.
	return ids, m.draining.Scan(cursor, 1, func(_, _ string) {})
}

// newDraining returns an empty map from the id of an ended session that still has grants to why it ended.
func newDraining(h dict.Hasher) *dict.Dict[string] {
	return dict.New(h, func(n *dict.Item[string]) int64 {
		return heapsize.Field + heapsize.Text(n.Key) + heapsize.Text(n.Val)
	})
}

// drainChange records that an ended session has started or finished releasing its grants.
type drainChange struct {
	id, reason string
	done       bool
}

func (t *txn) commitDrained() {
	m, c := t.machine(), t.drained
	if c.done {
		m.draining.Delete([]byte(c.id))
	} else {
		m.draining.Set(c.id, c.reason)
	}
	m.sum.buf = append(m.sum.buf, digestDraining, byte(resp.Flag(c.done).Int))
	m.sum.string(c.id)
	m.sum.string(c.reason)
}

func encodeDraining(e *codec.Encoder, m *machine) {
	e.Uvarint(uint64(m.draining.Len()))
	for id, reason := range m.draining.Each {
		e.Text(id)
		e.Text(reason)
		e.Spill()
	}
}

func decodeDraining(d *codec.Decoder, m *machine) {
	for range d.Repeat {
		id, reason := d.Text(), d.Text()
		d.Ordered(d.Err != nil || m.draining.Load(id, reason), "draining session")
		if d.Err == nil && m.sessions.Has([]byte(id)) {
			d.Failf("session %s is both open and draining", id)
		}
	}
}
