package fsm

import (
	"slices"

	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/cowtree"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// slewPPM limits how fast the machine's wall time is corrected toward the leader's (Entry.Wall), in parts per
// million of elapsed time.
const slewPPM = 500

const (
	nsPerMs = 1_000_000
	maxSlew = 1000 * nsPerMs // limit of machine.slew
)

// mayJump is a sentinel for machine.slew, set at the start of a term. It lets the first entry that advances the
// cluster clock step the wall time forward.
const mayJump = -1

// advance moves the cluster clock to the timestamp of an entry of the current term, and advances the wall time
// by about the same amount.
//
// TTLs use the cluster clock. The leader derives timestamps from the last one in the log and its own
// monotonic clock, so the cluster clock never runs faster than real time and ignores wall clocks. It pauses
// while there is no leader; the next leader adds the elapsed time.
//
// The wall time serves TIME, absolute deadlines and display. It advances with the cluster clock, and slews toward the
// wall time in the entries, on which most nodes agree. A new leader may step it forward with the first entry
// that advances the cluster clock in its term, because only wall clocks can tell how long a whole group was
// down. [SetTime] also sets it.
func (m *machine) advance(e *oplog.Entry, term uint64) {
	m.entryWall = e.Wall
	passed := max(e.Stamp-m.clock, 0)
	m.clock += passed
	if term != m.term {
		m.slew = mayJump
	}
	ahead := e.Wall - (m.wall + passed) // the correction that the wall time needs, in ms
	if m.slew == mayJump {
		if passed == 0 {
			return // leave m.slew at mayJump: a later entry will add the time spent without a leader
		}
		m.slew = 0
		if ahead > 0 {
			m.wall = e.Wall
			m.noteResumption()
			return
		}
	}
	// The clock usually advances by a few ms per entry, which permits less than 1 ms of wall time correction.
	// So m.slew accumulates the permitted correction in ns: a millionth of a ms is one ns.
	m.slew = min(m.slew+passed*slewPPM, maxSlew)
	step := min(m.slew/nsPerMs, max(ahead, -ahead))
	m.slew -= step * nsPerMs
	if ahead < 0 {
		step = -min(step, passed) // the wall time may stand still, but not go back
	}
	m.wall += passed + step
}

// Resumption is a moment at which the group went on under a new leader, and its wall time jumped forward.
type Resumption struct {
	Epoch, StateVersion uint64 // before that leader's first write
	Wall                int64  // after the jump
}

// maxResumptions is how many a machine remembers.
const maxResumptions = 64

func (m *machine) noteResumption() {
	kept := m.resumptions[max(len(m.resumptions)-maxResumptions+1, 0):]
	m.resumptions = append(slices.Clip(kept), Resumption{Epoch: m.epoch, StateVersion: m.version, Wall: m.wall})
}

func (m *machine) Resumptions() []Resumption { return m.resumptions }

func (m *machine) expired(e *record) bool { return e.more != nil && m.instant().Passed(e.more.expiry) }

func (m *machine) ExpiredKeys() int64 { return m.expiredKeys }

// expireDue removes up to limit expired grants and keys: first grants, then keys with a TTL, then keys with an absolute
// deadline, each in order of deadline, database and key. The order depends only on the keys, so a replica restored from
// a snapshot follows it too.
func (m *machine) expireDue(limit int) {
	for ; limit > 0; limit-- {
		if first, db := m.ks.nextHolderExpiry(); first.At != 0 && first.At < m.clock {
			m.expireHolders(db, first.Key)
			continue
		}
		if first, db := m.ks.nextKeyExpiry(); first.At != 0 && first.At < m.clock {
			m.expireKey(db, first.Key)
		} else if !m.expireAbsolute() {
			return
		}
	}
}

// expireAbsolute deletes the key with the earliest absolute deadline, and reports whether that had passed.
func (m *machine) expireAbsolute() bool {
	first, db := m.ks.nextAbsoluteExpiry()
	if first.At == 0 || first.At >= m.wall {
		return false
	}
	m.expireKey(db, first.Key)
	return true
}

func (m *machine) NextDeadline() int64 {
	key, _ := m.ks.nextKeyExpiry()
	grant, _ := m.ks.nextHolderExpiry()
	absolute, _ := m.ks.nextAbsoluteExpiry()
	at := m.instant().ClockOf(expiry.Time(-absolute.At)) // a negative expiry.Time is a wall time
	if at != 0 && m.slew == mayJump {
		// The next entry may step the wall time past any deadline, so reads must wait for it.
		at = min(at, max(m.clock, 1))
	}
	return expiry.Earliest(expiry.Earliest(key.At, grant.At), at)
}

func (m *machine) Overdue(calls []command.Call, clock int64) bool {
	if next := m.NextDeadline(); next == 0 || next >= clock {
		return false
	}
	var buf [8][]byte
	for _, c := range calls {
		if spec := c.Spec; spec.Patterns != nil && !spec.Has(command.EveryKey) && len(spec.Patterns(c.Args)) > 0 {
			return true
		}
		v := view{untracked: m, db: c.DB}
		keys, _ := c.Spec.Keys(buf[:0], c.Args)
		for _, key := range keys {
			e := v.find(key)
			if e == nil {
				continue
			}
			if at := m.deadlineOf(e); at != 0 && at < clock {
				return true
			}
		}
	}
	return false
}

// deadlineOf returns when a key or one of its grants expires, on the cluster clock, or 0.
func (m *machine) deadlineOf(e *record) int64 {
	at := m.instant().ClockOf(e.expiry())
	if l := e.lock(); l != nil {
		return expiry.Earliest(at, l.holders.Expiries().First)
	}
	return at
}

// expireKey deletes an expired key.
func (m *machine) expireKey(db int, key string) {
	d := &m.ks[db]
	n := d.keys.Get([]byte(key))
	m.reportAllExpired(db, n)
	m.version++
	m.noteDeletion(db, key)
	d.drop(n)
	m.sum.deleted(db, key)
	m.keyChanged(db, key, n, true, "")
	m.expiredKeys++
	if m.eventClasses&EventExpired != 0 && m.migration.has(m.cfg.Group, []byte(key)) {
		m.events = append(m.events, Event{Class: EventExpired, Name: "expired", DB: db, Key: key})
	}
}

func (m *machine) Due(clock int64, f func(db int, key string)) {
	for db := range m.ks {
		scan := func(tree *cowtree.Sorted[expiry.Deadline], now int64) {
			n := 0
			for d := range tree.Scan {
				n++
				if d.At >= now || n > m.cfg.Expiries {
					break
				}
				f(db, d.Key)
				if completions, ok := CompletionsOf(d.Key); ok { // a timer may queue a completion
					f(db, completions)
				}
			}
		}
		scan(m.ks[db].holderDeadlines, clock)
		scan(m.ks[db].expiries.ByClock, clock)
		scan(m.ks[db].expiries.ByWall, clock+m.Offset())
	}
}

// expireHolders removes the holders of a key whose grants have expired. If the key has expired,
// too, it is deleted.
func (m *machine) expireHolders(db int, key string) {
	t := &m.tx
	t.reset(m, db)
	e := t.find([]byte(key))
	if e == nil {
		m.expireKey(db, key)
		return
	}
	// A key that the group stores but does not serve may be arriving in a migration. The sender checks the key's
	// version to learn whether another sender has replaced it (see [movePartCmd]), and an expiry must not look like
	// that. So the key keeps its version. That is safe, because the expiry only postpones the key's timer, or removes
	// grants that expire in the source group too.
	t.keepVersions = !m.legacyVersionsInTransit() && !t.owns([]byte(key))
	if timer := e.lock().timer(); timer != nil {
		m.expireTimer(key, e, timer)
		return
	}
	t.reportExpired(db, []byte(key), e)
	changed := *e
	l := e.lock().withoutExpired(&t.view)
	changed.setLock(l.seal())
	if l.mode == shared && l.holders.Len() > 0 && !m.legacyKeepsExpiredReader() {
		changed.Value = object.Text(l.holders.First().Owner)
	}
	t.stage(db, []byte(key), false, changed)
	t.commit()
}

// expireTimer fires the timer in record e. A timer is a pseudo-holder of a [resource]'s node list, whose expiry ends an
// overdue generation and releases stale references. Any other key has one only after RENAME or MOVE, or from a crafted
// backup; it loses its lock record.
func (m *machine) expireTimer(key string, e *record, timer *holder.Holder) {
	t := &m.tx
	if r, ok := resourceOfNodelist(key); ok && e.Kind() == object.KindHash {
		t.fireTimer(r, timer)
	} else {
		bare := *e
		bare.setLock(nil)
		t.stage(t.db, []byte(key), false, bare)
	}
	t.commit()
}

// reportExpired emits a lock event for each expired holder of record e, and increments the lost-grant counter
// of the holder's session.
func (t *txn) reportExpired(db int, key []byte, e *record) {
	if mode := e.lock().mode; mode == references || mode == completions {
		return // timers and backoffs are not grants
	}
	back := t.db
	t.db = db
	defer func() { t.db = back }()
	for h := range e.lock().holders.Expired(t.now()) {
		t.addLockEvent(lockExpired, key, h, "")
		t.countLoss(h.Session())
	}
}

// reportAllExpired is like reportExpired, for all holders of an expired key that is about to be deleted.
func (m *machine) reportAllExpired(db int, n *dict.Item[record]) {
	if n.Val.lock() == nil {
		return
	}
	t := &m.tx
	t.reset(m, db)
	t.reportExpired(db, []byte(n.Key), &n.Val)
	t.commit()
}

// SetTime is the command that steps the wall time.
const SetTime = "time.set"

var timeCommands = cmddef.Group("server",
	write(SetTime, 1, 0, setTimeCmd, "",
		"Sets the group's wall time to the wall time in the entry. Replies with the change in ms.").
		Flags(command.Internal),
)

// setTimeCmd sets the wall time to that of the entry, which is the only way to move it back. TTLs use the cluster
// clock, so they are unaffected.
func setTimeCmd(t *txn, _ [][]byte) resp.Value {
	t.settingTime = true
	return resp.Int64(t.machine().entryWall - t.machine().wall)
}

// setTime commits [SetTime]. It first deletes all keys past an absolute deadline, which a step back would revive.
func (m *machine) setTime() {
	for m.entryWall < m.wall && m.expireAbsolute() {
	}
	m.wall = m.entryWall
	m.slew = 0
}

func (m *machine) instant() expiry.Instant { return expiry.Instant{Clock: m.clock, Wall: m.wall} }
