package chaos

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// faultClass is a set of faults of which a long run has to inject at least one.
type faultClass struct {
	name   string
	faults []string
}

var faultClasses = []faultClass{
	{"partitions", []string{"region-cut", "halves", "isolate-leader", "bridge", "one-way", "mute"}},
	{"pauses", []string{"pause-leader", "pause-some"}},
	{"leader changes", []string{"kill-leader", "transfers"}},
	{"moves of keys", []string{"place"}},
	{"restores", []string{"restore"}},
	{"recoveries", []string{"region-lost", "region-apart"}},
}

// longRun is the duration from which a run has to cover every class.
const longRun = 10 * time.Minute

// count returns how often the faults of the class were injected, given the count of each fault.
func (c faultClass) count(injected map[string]int) (n int) {
	for _, name := range c.faults {
		n += injected[name]
	}
	return n
}

// uncovered returns a fault of the schedule for each class that was not injected. It leaves out classes that the schedule lacks.
func (s *schedule) uncovered(injected map[string]int) (plan []planned) {
	for _, c := range faultClasses {
		i := slices.IndexFunc(s.list, func(n *nemesis) bool { return slices.Contains(c.faults, n.name) })
		if i >= 0 && c.count(injected) == 0 {
			plan = append(plan, planned{s.list[i], s.rng.Uint64()})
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
