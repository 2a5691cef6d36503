package chaos

import (
	"slices"
	"testing"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/history/suite"
)

func TestFaultClassesListOnlyDefinedFaults(t *testing.T) {
	for _, c := range faultClasses {
		for _, name := range c.faults {
			if !slices.ContainsFunc(nemeses(), func(n *nemesis) bool { return n.name == name }) {
				t.Errorf("class %q has the unknown fault %q", c.name, name)
			}
		}
	}
}

func TestLongChaosRunAddsFaultTypesNotYetInjected(t *testing.T) {
	injected := map[string]int{"pause-some": 1, "transfers": 2, "place": 0, "region-apart": 1, "clock": 3}
	if got, want := title(newSchedule(1, nemeses()).uncovered(injected)), "halves + place + restore"; got != want {
		t.Errorf("all faults: got %q, want %q", got, want)
	}
	if got := title(newSchedule(1, processFaults).uncovered(injected)); got != "" {
		t.Errorf("process faults only: got %q, want none", got)
	}
}

func TestChaosRunFailsIfItCheckedNoWritesOrReplicaReads(t *testing.T) {
	regions := []proctest.Region{{Name: "east"}, {Name: "west"}}
	both := map[string]int64{"east": 1, "west": 1}
	for _, c := range []struct {
		name    string
		report  suite.Totals
		local   map[string]int64
		vacuous bool
	}{
		{"writes and local reads", suite.Totals{Writes: 1, EverywhereReads: 1}, both, false},
		{"no write", suite.Totals{EverywhereReads: 1}, both, true},
		{"no read", suite.Totals{Writes: 1}, both, true},
		{"a region without local reads", suite.Totals{Writes: 1, EverywhereReads: 1}, map[string]int64{"east": 1, "west": 0}, true},
	} {
		s := newStats()
		s.checked(c.report)
		s.sampleLocalReads(c.local)
		if err := s.checkNotVacuous(regions); (err != nil) != c.vacuous {
			t.Errorf("%s: vacuous() = %v, want an error: %t", c.name, err, c.vacuous)
		}
	}
}

func TestLocalReadTotalAccumulatesAcrossCounterReset(t *testing.T) {
	s := newStats()
	for _, counter := range []int64{100, 150, 20, 50} {
		s.sampleLocalReads(map[string]int64{"east": counter})
	}
	if got := s.localReads["east"]; got != 180 {
		t.Errorf("local reads = %d, want 180", got)
	}
}
