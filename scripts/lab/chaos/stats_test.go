package chaos

import (
	"strings"
	"testing"
	"time"

	"phonond/scripts/lab/history/suite"
)

func TestAvailabilityCountsSecondsWithAcknowledgedWrite(t *testing.T) {
	m := newStats()
	start := time.Now()
	s, other := accessPath{"n", "g"}, accessPath{"o", "g"}
	m.path(s)
	m.path(other)
	long := func(accessPath) (time.Time, bool) { return start, true }
	for i, step := range []struct {
		last            time.Duration // time since the last write through the first node, at the end of the second
		since           func(accessPath) (time.Time, bool)
		served, seconds int // expected totals after this second: seconds with a write, and all sampled seconds
	}{
		{100 * time.Millisecond, long, 1, 2},
		{1100 * time.Millisecond, long, 1, 4}, // the write was in the previous second
		{100 * time.Millisecond, func(accessPath) (time.Time, bool) { return time.Time{}, false }, 1, 4},
		{100 * time.Millisecond, func(accessPath) (time.Time, bool) { return time.Now().Add(time.Hour), true }, 1, 4},
		{100 * time.Millisecond, long, 2, 6},
	} {
		now := start.Add(time.Duration(i+2) * time.Second)
		m.path(s).last = now.Add(-step.last)
		m.second(now, step.since)
		if served, seconds := m.availability(); served != step.served || seconds != step.seconds {
			t.Errorf("step %d: available in %d of %d seconds, want %d of %d", i, served, seconds, step.served, step.seconds)
		}
	}
}

func TestStatsKeepWorstPauseAndRecoveryPerFault(t *testing.T) {
	m := newStats()
	m.begin("kill-one")
	m.pause(accessPath{"a", "g"}, 2*time.Second)
	m.pause(accessPath{"b", "g"}, time.Second)
	m.begin("clock")
	m.pause(accessPath{"b", "g"}, time.Minute)
	if f := m.figures("kill-one"); f.pause != 2*time.Second || f.at.node != "a" {
		t.Errorf("unexpected fault statistics: %+v", f)
	}
	m.recovered(3 * time.Second)
	m.recovered(time.Second)
	m.recovered(2 * time.Second)
	if f := m.figures("clock"); f.recovery != 3*time.Second || median(f.recoveries) != 2*time.Second {
		t.Errorf("unexpected fault statistics: %+v", f)
	}
}

func TestReportListsViolations(t *testing.T) {
	r := newHarness(options{seed: 42})
	r.violations.OnAdd = nil // the test must not print violations
	if text := r.report(); !strings.Contains(text, "seed 42") || !strings.Contains(text, "no violation") {
		t.Errorf("the report lacks the seed or \"no violation\":\n%s", text)
	}
	r.logs.line("a", []byte(`{"msg":"leading","group":"g","term":3}`))
	r.logs.line("b", []byte(`{"msg":"leading","group":"h","term":3}`))
	if got, _ := r.violations.List(); len(got) > 0 {
		t.Errorf("leaders of two groups in one term: got violations %q, want none", got)
	}
	r.logs.line("b", []byte(`{"msg":"leading","group":"g","term":3}`))
	r.logs.line("b", []byte("WARNING: DATA RACE\n"))
	for range suite.MaxViolations {
		r.violations.Add("more")
	}
	text := r.report()
	for _, want := range []string{"VIOLATION 1: group g has two leaders in term 3: a and b", "DATA RACE", "and 2 more"} {
		if !strings.Contains(text, want) {
			t.Errorf("the report lacks %q:\n%s", want, text)
		}
	}
}
