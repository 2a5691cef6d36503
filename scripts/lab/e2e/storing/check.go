//go:build unix

package storing

import (
	"fmt"
	"regexp"
	"slices"
	"sync"
	"time"
)

// eventPattern matches the name of an event, also inside a payload.
var eventPattern = regexp.MustCompile(`#\d+`)

type event struct {
	name, resource     string
	sent, acknowledged time.Time
}

// row is a row of the table events.
type row struct {
	Resource, Event string
	Stored          time.Time
}

// attempt identifies the record of an execution.
type attempt struct{ resource, generation string }

// ledger knows the events of a trial, and when workers tried to store them.
type ledger struct {
	mu       sync.Mutex
	events   map[string]*event
	attempts map[attempt][]time.Time
	// Events acknowledged in this interval may be missing. Both are zero unless there was a recovery.
	lossFrom, lossUntil time.Time
}

// violation is an error that waiting cannot cure.
type violation struct{ error }

func (l *ledger) issue(resource string) *event {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.events == nil {
		l.events = map[string]*event{}
	}
	e := &event{name: fmt.Sprint("#", len(l.events)), resource: resource, sent: time.Now()}
	l.events[e.name] = e
	return e
}

func (l *ledger) acknowledge(events []*event) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range events {
		e.acknowledged = time.Now()
	}
}

func (l *ledger) try(a attempt, at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.attempts == nil {
		l.attempts = map[attempt][]time.Time{}
	}
	l.attempts[a] = append(l.attempts[a], at)
}

// mostAttempts returns the record that was tried most often within a minute, and how often.
func (l *ledger) mostAttempts() (worst attempt, most int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for a, times := range l.attempts {
		slices.SortFunc(times, time.Time.Compare)
		for first, at := range times {
			end, _ := slices.BinarySearchFunc(times, at.Add(time.Minute), time.Time.Compare)
			if end-first > most {
				worst, most = a, end-first
			}
		}
	}
	return worst, most
}

// check compares the database, and the events in dead letters, with the ledger. wrong is a [violation].
func (l *ledger) check(rows, dead []row) (missing, wrong error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var lost, bad []string
	seen := map[string]bool{}
	for _, r := range slices.Concat(rows, dead) {
		switch e := l.events[r.Event]; {
		case e == nil || e.resource != r.Resource:
			bad = append(bad, r.Event+" does not belong in "+r.Resource)
		case seen[r.Event]:
			bad = append(bad, r.Event+" is twice in "+r.Resource)
		}
		seen[r.Event] = true
	}
	for _, e := range l.events {
		excused := !e.acknowledged.Before(l.lossFrom) && e.acknowledged.Before(l.lossUntil)
		if !e.acknowledged.IsZero() && !seen[e.name] && !excused {
			lost = append(lost, e.name+" of "+e.resource)
		}
	}
	const shown = 5
	if len(lost) > 0 {
		missing = fmt.Errorf("%d acknowledged events are missing: %q", len(lost), lost[:min(len(lost), shown)])
	}
	if len(bad) > 0 {
		wrong = violation{fmt.Errorf("%d rows are wrong: %q", len(bad), bad[:min(len(bad), shown)])}
	}
	return missing, wrong
}
