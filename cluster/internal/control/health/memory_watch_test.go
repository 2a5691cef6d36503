package health

import (
	"testing"

	"phonond/fsm"
)

func TestWatchBudgetFollowsTheFreeMemory(t *testing.T) {
	for _, tt := range []struct {
		limit, live, watched int64
		groups               int
		want                 int64
	}{
		{0, 100 << 20, 0, 1, fsm.MaxWatchBytes},
		{4 << 30, 100 << 20, 0, 2, fsm.MaxWatchBytes},
		{24 << 20, 8 << 20, 0, 1, 4 << 20},
		{24 << 20, 14 << 20, 6 << 20, 1, 4 << 20},
		{24 << 20, 8 << 20, 0, 2, 2 << 20},
		{24 << 20, 30 << 20, 0, 1, minWatchBudget},
	} {
		m := NewMemory(tt.limit, func() int64 { return tt.live })
		m.Watched = func() int64 { return tt.watched }
		if got := m.WatchBudget(tt.groups); got != tt.want {
			t.Errorf("%+v: the budget is %d", tt, got)
		}
	}
}

func TestDroppedWatchesAreNoDataUntilTheyAreCollected(t *testing.T) {
	var live, watched int64
	m := NewMemory(100, func() int64 { return live })
	m.Watched = func() int64 { return watched }
	for _, step := range []struct {
		what          string
		live, watched int64
		full          bool
	}{
		{"before the drop", 120, 30, false},
		{"after the drop", 120, 0, false},
		{"after a collection that began before the drop", 121, 0, false},
		{"after the next collection", 101, 0, true},
	} {
		live, watched = step.live, step.watched
		m.measuredAt.Store(0)
		if got := m.Full(); got != step.full {
			t.Errorf("%s: Full = %t", step.what, got)
		}
	}
}
