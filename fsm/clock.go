package fsm

import "github.com/tidwall/btree"

// slewPPM is the speed at which the time of day approaches that of the entries, in millionths of the
// time that passes.
const slewPPM = 500

// mayJump is a special value of Machine.slew, set when a term begins. The first entry that then
// moves the cluster clock may set the time of day ahead at once.
const mayJump = -1

// advance moves the cluster clock to the stamp of an entry of the current term, and moves the wall
// time on by about as much.
//
// Deadlines are times of the cluster clock. A leader computes the stamps from the last stamp in the
// log and its monotonic clock. So the cluster clock never runs faster than real time, and no wall
// clock influences it. It stands still while there is no leader. The next leader then adds the time
// that has passed without one.
//
// The time of day is for people and for EXPIREAT. It moves with the cluster clock, and slowly
// approaches that of the entries, which is the time on which most wall clocks agree. A new leader may
// set it ahead at once, with the first entry that moves the cluster clock in its term: if the whole
// group was stopped, only wall clocks know for how long. Besides, [SetTime] sets it.
func (m *Machine) advance(e *Entry, term uint64) {
	m.entryWall = e.Wall
	passed := max(e.Stamp-m.clock, 0)
	m.clock += passed
	if term != m.term {
		m.slew = mayJump
	}
	ahead := e.Wall - (m.wall + passed)
	if m.slew == mayJump {
		if passed == 0 {
			return // the entry that adds the time without a leader is still to come
		}
		m.slew = 0
		if ahead > 0 {
			m.wall = e.Wall
			return
		}
	}
	// The clock usually moves by a few ms, which allows less than 1 ms of correction. So the
	// fractions are added up, in millionths of a ms. The sum is limited to 1 s.
	m.slew = min(m.slew+passed*slewPPM, 1e9)
	step := min(m.slew/1e6, max(ahead, -ahead))
	m.slew -= step * 1e6
	if ahead < 0 {
		step = -min(step, passed)
	}
	m.wall += passed + step
}

// expired reports whether a key has expired. Stamps are cut to whole milliseconds, so a key expires
// only when the clock is past its deadline.
func (m *Machine) expired(e *record) bool { return e.deadline() != 0 && e.deadline() < m.clock }

// ExpiredKeys returns how many keys have expired since the machine was created. The number is not
// part of the state. The caller holds off Apply.
func (m *Machine) ExpiredKeys() int64 { return m.expiredKeys }

// expireDue ends expired grants and deletes expired keys, up to limit in all. Grants come first.
// Both are handled in the order of time, database and key. This order depends on the keys alone, so
// a replica that was restored from a snapshot does the same.
func (m *Machine) expireDue(limit int) {
	for ; limit > 0; limit-- {
		if first, db := m.ks.nextHolderExpiry(); first.at != 0 && first.at < m.clock {
			m.expireHolders(db, first.key)
			continue
		}
		first, db := m.ks.nextKeyExpiry()
		if first.at == 0 || first.at >= m.clock {
			return
		}
		m.expireKey(db, first.key)
	}
}

// expireKey deletes an expired key.
func (m *Machine) expireKey(db int, key string) {
	d := &m.ks[db]
	n := d.keys.get([]byte(key))
	m.reportAllExpired(db, n)
	m.version++
	m.noteDeletion(db, key)
	d.drop(n)
	m.sum.deleted(db, key)
	m.keyChanged(db, key, n, true, "")
	m.expiredKeys++
	if m.eventClasses&EventExpired != 0 && m.moves.has(m.cfg.Group, []byte(key)) {
		m.events = append(m.events, Event{EventExpired, "expired", db, key})
	}
}

// Due calls f for the keys that an entry with this clock would delete because they have expired,
// and for the keys with a grant that would expire. The caller holds off Apply.
func (m *Machine) Due(clock int64, f func(db int, key string)) {
	for db := range m.ks {
		for _, tree := range []*btree.BTreeG[deadline]{m.ks[db].holderDeadlines, m.ks[db].keyDeadlines} {
			n := 0
			for d := range tree.Scan {
				if n++; d.at >= clock || n > maxExpiries {
					break
				}
				f(db, d.key)
			}
		}
	}
}

// expireHolders removes the holders of a key whose grants have expired. If the key has expired,
// too, it is deleted.
func (m *Machine) expireHolders(db int, key string) {
	t := &m.tx
	t.reset(m, db)
	e := t.find([]byte(key))
	if e == nil {
		m.expireKey(db, key)
		return
	}
	t.reportExpired(db, []byte(key), e)
	changed := *e
	l := e.lock().withoutExpired(&t.View)
	changed.setLock(l.seal())
	t.stage(db, []byte(key), false, changed)
	t.commit()
}

// reportExpired adds lock events for the holders of e whose grants have expired, and counts the
// losses in their sessions.
func (t *Tx) reportExpired(db int, key []byte, e *record) {
	back := t.db
	t.db = db
	defer func() { t.db = back }()
	for h := range e.lock().holders.expired(t.now()) {
		t.addLockEvent(lockExpired, key, h, "")
		t.countLoss(h.session)
	}
}

// reportAllExpired does the same for a key that is about to be deleted because it has expired.
func (m *Machine) reportAllExpired(db int, n *item[record]) {
	if n.val.lock() == nil {
		return
	}
	t := &m.tx
	t.reset(m, db)
	t.reportExpired(db, []byte(n.key), &n.val)
	t.commit()
}
