package fsm

// The events of locks, permits, references and sessions, as EVENTS prints them.
const (
	lockGranted  = "granted"
	lockReleased = "released"
	lockExpired  = "expired"
	lockForced   = "forced"
	sessionEnded = "session-ended"
)

// LockEvent records that a lock, permits, a reference or a completion was granted or lost, or that a session
// ended.
type LockEvent struct {
	Index   uint64 // number of the event in the group, from 1
	Wall    int64  // wall time, in Unix ms
	Event   string
	DB      int
	Key     string
	Owner   string
	Token   uint64
	Session string
	Reason  string
	Held    int64 // ms since the grant, -1 if unknown
}

// journalSize limits the number of events in the journal. journalBytes limits the total length of their
// strings, which clients control.
const (
	journalSize  = 16384
	journalBytes = 16 << 20
)

// journal keeps the most recent lock events for EVENTS. Snapshots store only the index of the last event, so a
// replica restored from a snapshot lacks all earlier events.
type journal struct {
	last  uint64      // index of the last event
	base  uint64      // index of the last event before the journal was created
	first uint64      // index of the oldest event that is kept, last+1 if there is none
	bytes int         // total length of the strings in the events that are kept
	kept  []LockEvent // a ring buffer
}

// newJournal returns an empty journal whose next event has the index last+1.
func newJournal(last uint64) *journal { return &journal{last: last, base: last, first: last + 1} }

func (j *journal) add(told []LockEvent) {
	for _, e := range told {
		if j.last-j.first+1 == journalSize {
			j.drop()
		}
		j.last++
		e.Index = j.last
		if len(j.kept) < journalSize {
			j.kept = append(j.kept, e)
		} else {
			*j.at(e.Index) = e
		}
		for j.bytes += e.bytes(); j.bytes > journalBytes; {
			j.drop()
		}
	}
}

// drop removes the oldest event.
func (j *journal) drop() {
	e := j.at(j.first)
	j.bytes -= e.bytes()
	*e = LockEvent{}
	j.first++
}

// at returns the event with an index. The journal must still have this event.
func (j *journal) at(index uint64) *LockEvent { return &j.kept[(index-j.base-1)%journalSize] }

func (e *LockEvent) bytes() int { return len(e.Key) + len(e.Owner) + len(e.Session) + len(e.Reason) }

// addLockEvent stages an event about a holder of a key. It is added to the journal on commit.
func (t *Tx) addLockEvent(event string, key []byte, h *holder, reason string) {
	held := int64(-1)
	if h.since != 0 {
		held = t.now() - h.since
	}
	t.lockEvents = append(t.lockEvents, LockEvent{
		Wall: t.wallNow(), Event: event, DB: t.db, Key: string(key), Owner: h.owner, Token: h.token,
		Session: h.session, Reason: reason, Held: held,
	})
}

// LockEvents calls f, in order, for each retained event with an index above since. It must not run concurrently
// with Apply.
func (m *Machine) LockEvents(since uint64, f func(*LockEvent)) {
	for i := max(since+1, m.journal.first); i <= m.journal.last; i++ {
		f(m.journal.at(i))
	}
}

// LastLockEvent returns the index of the last event. It must not run concurrently with Apply.
func (m *Machine) LastLockEvent() uint64 { return m.journal.last }
