//go:build unix

package storing

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/ledger"
)

// row is a row of the table events.
type row struct {
	Resource, Event string
	Stored          time.Time
}

// checkRows compares the database, and the events in dead letters, with the ledger. wrong is [proctest.Final].
func checkRows(l *ledger.Ledger, rows, dead []row) (missing, wrong error) {
	var stored []ledger.Entry
	for _, r := range slices.Concat(rows, dead) {
		stored = append(stored, ledger.Entry{Record: r.Resource, ID: r.Event})
	}
	result := l.Check(stored)

	var bad []string
	for _, e := range result.Foreign {
		bad = append(bad, e.ID+" does not belong in "+e.Record)
	}
	for _, e := range result.Doubled {
		bad = append(bad, e.ID+" is twice in "+e.Record)
	}

	const shown = 5
	if lost := result.Lost; len(lost) > 0 {
		missing = fmt.Errorf("%d acknowledged events are missing: %q", len(lost), lost[:min(len(lost), shown)])
	}
	if len(bad) > 0 {
		wrong = proctest.Final(fmt.Errorf("%d rows are wrong: %q", len(bad), bad[:min(len(bad), shown)]))
	}
	return missing, wrong
}

// attempt identifies the record of an execution.
type attempt struct{ resource, generation string }

// attemptLog knows when workers tried to store each record.
type attemptLog struct {
	mu       sync.Mutex
	attempts map[attempt][]time.Time
}

func (l *attemptLog) try(a attempt, at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.attempts == nil {
		l.attempts = map[attempt][]time.Time{}
	}
	l.attempts[a] = append(l.attempts[a], at)
}

// mostAttempts returns the record that was tried most often within a minute, and how often.
func (l *attemptLog) mostAttempts() (worst attempt, most int) {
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
