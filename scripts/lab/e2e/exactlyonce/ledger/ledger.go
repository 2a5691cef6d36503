// Package ledger numbers the updates (events) that a scenario gives to its workers, and checks that each is stored
// exactly once. The workloads merging and storing use it. It never reads a database: the caller says what is stored.
package ledger

import (
	"fmt"
	"regexp"
	"sync"
	"time"
)

// IDPattern matches event IDs, such as #17, in any client's serialized updates.
var IDPattern = regexp.MustCompile(`#[0-9]+`)

// Ledger tracks how far each event has got. It is safe for concurrent use, and the zero value is empty.
type Ledger struct {
	mu     sync.Mutex
	events []*event // in order of issue
	byID   map[string]*event

	lossFrom, lossUntil time.Time // see [Ledger.AllowLoss]
}

type event struct {
	id, record   string
	issued       time.Time
	acknowledged time.Time // zero until the cluster has the event
	accepted     bool
	orphaned     bool
}

// Issue creates an event for a record, and returns its ID.
func (l *Ledger) Issue(record string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.byID == nil {
		l.byID = map[string]*event{}
	}
	e := &event{id: fmt.Sprint("#", len(l.events)+1), record: record, issued: time.Now()}
	l.events = append(l.events, e)
	l.byID[e.id] = e
	return e.id
}

// Len returns the number of events.
func (l *Ledger) Len() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.events)
}

// IssuedAt returns when an event was created. The event must exist.
func (l *Ledger) IssuedAt(id string) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.byID[id].issued
}

// Accept records that a worker has added the events to its cache without an error.
func (l *Ledger) Accept(ids ...string) {
	l.mark(ids, func(e *event) { e.accepted = true })
}

// Acknowledge records that the cluster has acknowledged a write that contains the events.
func (l *Ledger) Acknowledge(ids ...string) {
	l.mark(ids, func(e *event) { e.acknowledged = time.Now() })
}

// Orphan records that the events' worker was killed before a flush had returned.
func (l *Ledger) Orphan(ids ...string) {
	l.mark(ids, func(e *event) { e.orphaned = true })
}

func (l *Ledger) mark(ids []string, change func(*event)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range ids {
		if e := l.byID[id]; e != nil {
			change(e)
		}
	}
}

// AllowLoss sets the loss window that a recovery reported: events acknowledged in [from, until) may be missing.
func (l *Ledger) AllowLoss(from, until time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lossFrom = from
	l.lossUntil = until
}

// Entry is an event in a record.
type Entry struct{ Record, ID string }

func (e Entry) String() string { return e.ID + " of " + e.Record }

// Result is the outcome of [Ledger.Check]. Each list names violations.
type Result struct {
	Lost    []Entry // required, but not stored
	Doubled []Entry // stored more than once
	Foreign []Entry // stored in a record that they were not issued for
	Unsent  int     // events lost with the cache of a killed worker, which is allowed
}

// Check compares what is stored with the ledger. An event must be stored exactly once if the cluster acknowledged it
// outside the loss window, or if it is in the cache of a worker that was not killed before flushing. Any other event,
// such as one whose Set was interrupted, may be stored at most once.
func (l *Ledger) Check(stored []Entry) Result {
	l.mu.Lock()
	defer l.mu.Unlock()

	var r Result
	copies := map[string]int{}
	for _, entry := range stored {
		if e := l.byID[entry.ID]; e != nil && e.record == entry.Record {
			copies[entry.ID]++
		} else {
			r.Foreign = append(r.Foreign, entry)
		}
	}

	for _, e := range l.events {
		entry := Entry{Record: e.record, ID: e.id}
		switch n := copies[e.id]; {
		case n > 1:
			r.Doubled = append(r.Doubled, entry)
		case n == 0 && l.required(e):
			r.Lost = append(r.Lost, entry)
		case n == 0 && e.accepted && e.orphaned:
			r.Unsent++
		}
	}
	return r
}

// required reports whether e must be stored.
func (l *Ledger) required(e *event) bool {
	if e.acknowledged.IsZero() {
		return e.accepted && !e.orphaned
	}
	inLossWindow := !e.acknowledged.Before(l.lossFrom) && e.acknowledged.Before(l.lossUntil)
	return !inLossWindow
}
