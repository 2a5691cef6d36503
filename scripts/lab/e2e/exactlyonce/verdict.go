//go:build unix

package exactlyonce

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
)

// eventPattern matches the event IDs, such as #17, in any client's serialized updates.
var eventPattern = regexp.MustCompile(`#[0-9]+`)

// ledger numbers the test's updates (events), acts as the workers' database, and checks the result.
type ledger struct {
	mu          sync.Mutex
	events      map[string]*event
	order       []string
	generations map[string]uint64 // generation (version number) of the last database write, by record
	empty       []string          // records that were written to the store without any event
	foreign     []string          // events that were stored in a record they were not issued for
}

// event tracks one numbered test update from its creation until it is stored.
type event struct {
	record   string
	accepted bool // a worker has added the event to its cache without an error
	merged   bool // a node has acknowledged a write (REF.MERGE or EXEC) that contains the event
	orphaned bool // the event's worker was killed before a flush had returned
	stored   int
}

func newLedger() *ledger {
	return &ledger{events: map[string]*event{}, generations: map[string]uint64{}}
}

// issue creates a numbered test update (an event) for a record, and returns its ID.
func (l *ledger) issue(record string) string {
	l.mu.Lock()
	defer l.mu.Unlock()
	id := fmt.Sprint("#", len(l.order)+1)
	l.events[id] = &event{record: record}
	l.order = append(l.order, id)
	return id
}

func (l *ledger) accept(ids ...string) { l.mark(ids, func(e *event) { e.accepted = true }) }
func (l *ledger) merge(ids ...string)  { l.mark(ids, func(e *event) { e.merged = true }) }
func (l *ledger) orphan(ids ...string) { l.mark(ids, func(e *event) { e.orphaned = true }) }

func (l *ledger) mark(ids []string, f func(*event)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, id := range ids {
		if e := l.events[id]; e != nil {
			f(e)
		}
	}
}

// store adds events to a record, unless the write's generation (version number) is not above the last one.
func (l *ledger) store(record string, generation uint64, ids ...string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(ids) == 0 {
		l.empty = append(l.empty, record)
	}
	if generation <= l.generations[record] {
		return
	}
	l.generations[record] = generation
	for _, id := range ids {
		if e := l.events[id]; e != nil && e.record == record {
			e.stored++
		} else {
			l.foreign = append(l.foreign, id)
		}
	}
}

// verdict is the result of an experiment. Each list names violations.
type verdict struct {
	events int
	unsent int // events lost with the cache of a killed worker, which is allowed

	lost, doubled, foreign []string // events never stored, stored twice, or stored in the wrong record
	empty                  []string // records stored without any event
	stranded               []string // keys that were never cleaned up
	hung                   []string // client calls that did not return
	errors                 []string // worker crashes, and failures of the workload itself
}

// verdict checks the stored events. An event must be stored exactly once if it has reached the cluster, or if
// it was added to the cache of a worker that was not killed before flushing. Any other event, such as one whose
// Set was interrupted, may be stored at most once.
func (l *ledger) verdict() verdict {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := verdict{events: len(l.order), empty: l.empty, foreign: l.foreign}
	for _, id := range l.order {
		switch e := l.events[id]; {
		case e.stored > 1:
			v.doubled = append(v.doubled, id)
		case e.stored == 1:
		case e.merged || e.accepted && !e.orphaned:
			v.lost = append(v.lost, id)
		case e.accepted:
			v.unsent++
		}
	}
	return v
}

// violationKinds names the lists of [verdict.violations].
var violationKinds = []string{"lost", "doubled", "foreign", "empty", "stranded", "hung", "errors"}

func (v verdict) violations() [][]string {
	return [][]string{v.lost, v.doubled, v.foreign, v.empty, v.stranded, v.hung, v.errors}
}

// err returns the violations, nil if there are none.
func (v verdict) err() error {
	const shown = 5
	var parts []string
	for i, list := range v.violations() {
		if len(list) > 0 {
			parts = append(parts, fmt.Sprintf("%s %d (%s)", violationKinds[i], len(list), strings.Join(list[:min(len(list), shown)], ", ")))
		}
	}
	if parts == nil {
		return nil
	}
	return fmt.Errorf("%s", strings.Join(parts, "; "))
}
