package fsm

import (
	"strings"

	"phonond/fsm/internal/object"
)

// EventClass is a set of classes of keyspace events, like the value of the setting
// notify-keyspace-events.
type EventClass uint32

// The event classes, with their letters in notify-keyspace-events. KeyspaceChannel and KeyeventChannel are not
// classes: they select the channels to publish on.
const (
	KeyspaceChannel EventClass = 1 << iota // K: __keyspace@<db>__:<key>
	KeyeventChannel                        // E: __keyevent@<db>__:<event>
	EventGeneric                           // g: type-independent commands such as DEL
	EventString                            // $: string commands
	EventList                              // l: list commands
	EventSet                               // s: set commands
	EventHash                              // h: hash commands
	EventZSet                              // z: sorted set commands
	EventExpired                           // x: a key has expired
	EventEvicted                           // e: evictions; never emitted
	EventStream                            // t: stream commands
	EventModule                            // d: module events; never emitted
	EventMiss                              // m: key misses; never emitted, because most reads bypass the log
	EventNew                               // n: a key was created

	// EventSession reports that a session has lost a grant or has ended; the event's key is the session id. It
	// is not a Redis class, and has no letter.
	EventSession
	// EventMessage and EventShardMessage come from [Publish]. The event's key is the channel, and its name the payload.
	EventMessage
	EventShardMessage
	EventPublished = EventMessage | EventShardMessage

	// EventAll has the classes that the letter A stands for.
	EventAll = EventGeneric | EventString | EventList | EventSet | EventHash | EventZSet |
		EventExpired | EventEvicted | EventStream | EventModule
)

// eventLetters are the letters in the order in which Redis lists them.
var eventLetters = []struct {
	letter byte
	class  EventClass
}{
	{'A', EventAll}, {'g', EventGeneric}, {'$', EventString}, {'l', EventList}, {'s', EventSet}, {'h', EventHash},
	{'z', EventZSet}, {'x', EventExpired}, {'e', EventEvicted}, {'t', EventStream}, {'d', EventModule}, {'n', EventNew},
	{'K', KeyspaceChannel}, {'E', KeyeventChannel}, {'m', EventMiss},
}

// ParseEventClasses parses the value of notify-keyspace-events. ok is false if it has an unknown letter.
func ParseEventClasses(s string) (c EventClass, ok bool) {
	s, _, _ = strings.Cut(s, "\x00") // Redis reads it as a C string
next:
	for i := range len(s) {
		for _, l := range eventLetters {
			if l.letter == s[i] {
				c |= l.class
				continue next
			}
		}
		return 0, false
	}
	return c, true
}

// String formats the classes as CONFIG GET does. As in Redis 7.0, "n" is omitted after "A".
func (c EventClass) String() string {
	var b strings.Builder
	if c&EventAll == EventAll {
		c &^= EventNew
	}
	for _, l := range eventLetters {
		if c&l.class == l.class {
			b.WriteByte(l.letter)
			if l.class == EventAll {
				c &^= EventAll
			}
		}
	}
	return b.String()
}

// Event is a keyspace event, named as in Redis.
type Event struct {
	Class EventClass // exactly one class bit is set
	Name  string
	DB    int
	Key   string
}

func (m *machine) TakeEvents() []Event {
	events := m.events
	m.events = nil
	return events
}

func (m *machine) LastEventIndex() uint64 { return m.lastEventIndex }

// eventClassOf returns the event class of commands on values of this type.
func eventClassOf(k object.Kind) EventClass {
	return [...]EventClass{EventString, EventList, EventSet, EventZSet, EventHash, EventStream}[k]
}

// beginEvents resets the event buffer at the start of an entry.
func (m *machine) beginEvents() {
	m.events = nil
	m.eventClasses = 0
	if m.cfg.Events != nil {
		m.eventClasses = m.cfg.Events()
	}
}

// notify emits a keyspace event in the selected database. It is published if the command is committed.
func (t *txn) notify(class EventClass, name string, key []byte) { t.notifyIn(t.db, class, name, key) }

// notifyIn is like notify for database db.
func (t *txn) notifyIn(db int, class EventClass, name string, key []byte) {
	if t.untracked.eventClasses&class != 0 {
		t.events = append(t.events, Event{Class: class, Name: name, DB: db, Key: string(key)})
	}
}

// notifyNew emits the "new" event for a key. If an expired key of that name has not been deleted yet, its
// expiry events come first, as with Redis's lazy expiry.
func (t *txn) notifyNew(db int, key []byte) {
	if old := t.lookup(db, key); old != nil && t.expired(&old.Val) && t.staged(db, key) == nil {
		t.notifyIn(db, EventExpired, "expired", key)
		if old.Val.lock() != nil {
			t.reportExpired(db, key, &old.Val)
		}
	}
	t.notifyIn(db, EventNew, "new", key)
}
