package fsm

import (
	"math"
	"strings"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The events of locks, permits, references and sessions, as EVENTS prints them.
const (
	lockGranted  = "granted"
	lockReleased = "released"
	lockExpired  = "expired"
	lockForced   = "forced"
	sessionEnded = "session-ended"
)

// LockEvent records that a grant (a lock, permits, a reference, or the right to process a resource's payload)
// was acquired or lost, or that a session ended.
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
	base  uint64      // index of the last event that predates this journal (from a snapshot)
	first uint64      // index of the oldest event that is kept, last+1 if there is none
	bytes int         // total length of the strings in the events that are kept
	kept  []LockEvent // ring buffer of the retained events
}

// newJournal returns an empty journal whose next event has the index last+1.
func newJournal(last uint64) *journal { return &journal{last: last, base: last, first: last + 1} }

func (j *journal) add(events []LockEvent) {
	for _, e := range events {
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

// at returns the event with the given index, which must still be in the journal.
func (j *journal) at(index uint64) *LockEvent { return &j.kept[(index-j.base-1)%journalSize] }

func (e *LockEvent) bytes() int { return len(e.Key) + len(e.Owner) + len(e.Session) + len(e.Reason) }

// addLockEvent stages an event about a holder of a key. It is added to the journal on commit.
func (t *txn) addLockEvent(event string, key []byte, h *holder.Holder, reason string) {
	held := int64(-1)
	if h.Since != 0 {
		held = t.now() - h.Since
	}
	t.lockEvents = append(t.lockEvents, LockEvent{
		Wall:    t.wallNow(),
		Event:   event,
		DB:      t.db,
		Key:     string(key),
		Owner:   h.Owner,
		Token:   h.Token,
		Session: h.Session(),
		Reason:  reason,
		Held:    held,
	})
}

func (m *machine) LockEvents(since uint64, f func(*LockEvent)) {
	for i := max(since+1, m.journal.first); i <= m.journal.last; i++ {
		f(m.journal.at(i))
	}
}

func (m *machine) LastLockEvent() uint64 { return m.journal.last }

// Internal commands with which nodes implement EVENTS, LOCK.TOP, LOCK.STATS, LOCK.DEADLOCKS and REF.HELD.
var journalCommands = cmddef.Group("lock",
	read("told", -4, 0, lockEventsCmd, "key|prefix* since count [milliseconds]",
		"Lists the lock events of keys after an index, or waits for the next event.").
		Flags(command.Internal|command.Tail),
	read("foremost", -3, 0, topLocksCmd, "HELD|WAITED|WANTED count [client [clients [EXACT|PART [key]]]]",
		"Lists the locks that are held longest, or are waited for longest or by most clients.").
		Flags(command.Internal|command.NeedsEveryKey),
	read("foremost.among", -4, 0, topLocksAmongCmd, "numpatterns [pattern ...] HELD|WAITED|WANTED count [option ...]",
		"Like FOREMOST, but ranks only the locks whose keys match one of the patterns.").
		Flags(command.Internal|command.NeedsEveryKey).CallLevel(ownLocksLevel),
	read("lock.counts", 1, 0, lockCountsCmd, "",
		"Counts the sessions, and the keys, locks and references of each database.").
		Flags(command.Internal),
	read("lock.waits", 2, 0, lockWaitsCmd, "milliseconds",
		"Lists the holders and waiters of contended locks, if they are at least this old.").
		Flags(command.Internal),
	read("ref.holdings", 3, 0, refHoldingsCmd, "client count", "Lists the references of a client.").
		Flags(command.Internal|command.NeedsEveryKey),
	read("hottest", 2, 0, hottestCmd, "count",
		"Lists the keys for which clients have waited longest, as this leader has measured.").
		Flags(command.Internal),
)

// hottestCmd implements HOTTEST count.
func hottestCmd(v *view, args [][]byte) resp.Value {
	n, ok := cmdarg.ParseCount(args[1])
	if !ok || v.machine().cfg.Hottest == nil {
		return resp.EmptyArray
	}
	return resp.List(v.machine().cfg.Hottest(int(min(n, math.MaxInt32)))...)
}

// lockEventsCmd implements the internal command TOLD, which returns the events after an index that match a key
// pattern. The reply starts with the index of the last event scanned. For the index "$", it has only the index
// of the latest event.
//
//	TOLD key|prefix* since count [milliseconds]
func lockEventsCmd(v *view, args [][]byte) resp.Value {
	j := v.machine().journal
	if cmdarg.Is(args[2], "$") {
		return resp.List(resp.Int64(int64(j.last)))
	}
	since, validSince := numeric.ParseInt(args[2])
	count, validCount := numeric.ParseInt(args[3])
	switch {
	case !validSince || !validCount || since < 0 || count < 1:
		return resp.ErrSyntax
	case since == 0: // start at the oldest retained event
		since = int64(j.first - 1)
	case uint64(since) > j.last:
		return errtext.FutureEvent(j.last)
	case uint64(since) < j.first-1:
		return errtext.Compacted(j.first - 1)
	}
	reply := []resp.Value{resp.Null} // a placeholder for the index of the last event scanned
	for i := uint64(since) + 1; i <= j.last && int64(len(reply)) <= count; i++ {
		since = int64(i)
		if e := j.at(i); e.About(v.db, string(args[1])) {
			reply = v.appendElem(reply, e.reply())
		}
	}
	reply[0] = resp.Int64(since)
	return resp.List(reply...)
}

// About reports whether the event matches pattern, which is a key or a prefix followed by "*". An event on a key that
// belongs to a resource also matches the resource's name. Session-end events have no key, and match only "*".
func (e *LockEvent) About(db int, pattern string) bool {
	switch {
	case e.Key == "":
		return pattern == "*"
	case e.DB != db:
		return false
	case matchesKeyOrPrefix(pattern, e.Key):
		return true
	}
	name, ok := ResourceOf(e.Key)
	return ok && matchesKeyOrPrefix(pattern, name)
}

func matchesKeyOrPrefix(pattern, key string) bool {
	if prefix, many := strings.CutSuffix(pattern, "*"); many {
		return strings.HasPrefix(key, prefix)
	}
	return key == pattern
}

func (e *LockEvent) reply() resp.Value {
	return resp.Pairs(
		resp.Str("index"), resp.Int64(int64(e.Index)),
		resp.Str("time-ms"), resp.Int64(e.Wall),
		resp.Str("event"), resp.Str(e.Event),
		resp.Str("key"), resp.Str(e.Key),
		resp.Str("db"), resp.Int(e.DB),
		resp.Str("owner"), resp.Str(e.Owner),
		resp.Str("token"), resp.Int64(int64(min(e.Token, math.MaxInt64))),
		resp.Str("session"), resp.Str(e.Session),
		resp.Str("reason"), resp.Str(e.Reason),
	)
}

func (m *machine) HasLockEvents(c command.Call) bool {
	since, ok := numeric.ParseInt(c.Args[2])
	if !ok || uint64(since) > m.journal.last || uint64(since) < m.journal.first-1 {
		// These calls return immediately: index 0 or "$" asks where to continue from, and any other
		// out-of-range index is an error.
		return true
	}
	for i := uint64(since) + 1; i <= m.journal.last; i++ {
		if m.journal.at(i).About(c.DB, string(c.Args[1])) {
			return true
		}
	}
	return false
}
