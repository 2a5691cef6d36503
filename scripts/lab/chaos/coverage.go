package chaos

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// faultClass is a set of faults of which a long run must inject at least one.
type faultClass struct {
	name   string
	faults []string
}

var faultClasses = []faultClass{
	{"partitions", []string{"region-cut", "halves", "isolate-leader", "bridge", "one-way", "mute"}},
	{"pauses", []string{"pause-leader", "pause-some"}},
	{"leader changes", []string{"kill-leader", "transfers"}},
	{"migrations", []string{"place"}},
	{"restores", []string{"restore"}},
	{"recoveries", []string{"region-lost", "region-apart"}},
}

// longRun is the duration from which a run must cover every fault class.
const longRun = 10 * time.Minute

// count returns how often the faults of the class were injected, given the count of each fault.
func (c faultClass) count(injected map[string]int) (n int) {
	for _, name := range c.faults {
		n += injected[name]
	}
	return n
}

// uncovered returns one fault for each class that has not been injected. It skips classes that the schedule
// does not include.
func (s *schedule) uncovered(injected map[string]int) (plan []planned) {
	for _, c := range faultClasses {
		i := slices.IndexFunc(s.list, func(n *nemesis) bool { return slices.Contains(c.faults, n.name) })
		if i >= 0 && c.count(injected) == 0 {
			plan = append(plan, planned{nemesis: s.list[i], seed: s.rng.Uint64()})
		}
	}
	return plan
}

// describeCoverage lists the count of each class.
func describeCoverage(injected map[string]int) string {
	var parts []string
	for _, c := range faultClasses {
		parts = append(parts, fmt.Sprint(c.name, " ", c.count(injected)))
	}
	return strings.Join(parts, ", ")
}

// sampleLocalReads adds a sample of the counts of reads served by replicas, taken while all nodes are up.
func (m *stats) sampleLocalReads(counters map[string]int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for region, n := range counters {
		m.localReads[region] += max(n-m.lastCounters[region], 0)
	}
	m.lastCounters = counters
}

// checkNotVacuous returns an error if the strict serializability check passed only for lack of input.
func (m *stats) checkNotVacuous(regions []proctest.Region) (err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if t := m.totals; t.Writes == 0 || t.EverywhereReads == 0 {
		err = fmt.Errorf("the strict serializability check saw %d writes and %d reads of everywhere keys, want some of both",
			t.Writes, t.EverywhereReads)
	}
	for _, region := range regions {
		if m.localReads[region.Name] == 0 {
			err = errors.Join(err, fmt.Errorf("no replica in region %s served a read of an everywhere key", region.Name))
		}
	}
	return err
}
