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
		{live: 100 << 20, groups: 1, want: fsm.MaxWatchBytes},
		{limit: 4 << 30, live: 100 << 20, groups: 2, want: fsm.MaxWatchBytes},
		{limit: 24 << 20, live: 8 << 20, groups: 1, want: 4 << 20},
		{limit: 24 << 20, live: 14 << 20, watched: 6 << 20, groups: 1, want: 4 << 20},
		{limit: 24 << 20, live: 8 << 20, groups: 2, want: 2 << 20},
		{limit: 24 << 20, live: 30 << 20, groups: 1, want: minWatchBudget},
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
		{what: "before the drop", live: 120, watched: 30},
		{what: "after the drop", live: 120, watched: 0},
		{what: "after a collection that began before the drop", live: 121, watched: 0},
		{what: "after the next collection", live: 101, watched: 0, full: true},
	} {
		live, watched = step.live, step.watched
		m.measuredAt.Store(0)
		if got := m.Full(); got != step.full {
			t.Errorf("%s: Full = %t", step.what, got)
		}
	}
}
