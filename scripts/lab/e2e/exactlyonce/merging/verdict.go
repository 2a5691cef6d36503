//go:build unix

package merging

import (
	"fmt"
	"strings"
	"sync"

	"phonond/scripts/lab/e2e/exactlyonce/ledger"
)

// database stands in for the workers' database. The zero value is empty.
type database struct {
	mu          sync.Mutex
	stored      []ledger.Entry
	generations map[string]uint64 // generation (version number) of the last write, by record
	applied     map[version]bool  // the writes that the guard has let through
	empty       []string          // records that were written without any event
}

// version is a generation of a record.
type version struct {
	record     string
	generation uint64
}

// store adds events to a record, unless the write's generation is not above the last one.
func (d *database) store(record string, generation uint64, ids ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(ids) == 0 {
		d.empty = append(d.empty, record)
	}
	if generation <= d.generations[record] {
		return
	}

	if d.generations == nil {
		d.generations = map[string]uint64{}
		d.applied = map[version]bool{}
	}
	d.generations[record] = generation
	d.applied[version{record, generation}] = true
	for _, id := range ids {
		d.stored = append(d.stored, ledger.Entry{Record: record, ID: id})
	}
}

// has reports whether the events of a generation are in the database.
func (d *database) has(record string, generation uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.applied[version{record, generation}]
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

// verdict compares the stored events with the ledger.
func (d *database) verdict(l *ledger.Ledger) verdict {
	d.mu.Lock()
	defer d.mu.Unlock()
	r := l.Check(d.stored)
	return verdict{
		events:  l.Len(),
		unsent:  r.Unsent,
		lost:    idsOf(r.Lost),
		doubled: idsOf(r.Doubled),
		foreign: idsOf(r.Foreign),
		empty:   d.empty,
	}
}

func idsOf(entries []ledger.Entry) (ids []string) {
	for _, e := range entries {
		ids = append(ids, e.ID)
	}
	return ids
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
