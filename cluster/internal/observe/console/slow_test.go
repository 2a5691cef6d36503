package console

import (
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"phonond/client/admin"
)

// history returns the history of one metric for several nodes. Node i has the value f(i, m) in minute m.
func history(what, group string, nodes int, minutes int, f func(node, minute int) int64) (all []admin.NodeHistory) {
	for i := range nodes {
		values := make([]int64, minutes*6)
		for at := range values {
			values[at] = f(i, at/6)
		}
		id := string(rune('a' + i))
		all = append(all, admin.NodeHistory{
			Node:   id,
			Region: "r",
			From:   60,
			Step:   10,
			Series: []admin.Measure{{What: what, Group: group, Values: values}},
		})
	}
	return all
}

func slowNodes(all []admin.NodeHistory) (names []string) {
	for _, n := range slowNow(all) {
		names = append(names, n.Node)
	}
	return names
}

// A node counts as slow only while its latency exceeds its baseline.
func TestSlowNodeDetectionComparesWithBaseline(t *testing.T) {
	slowFrom := func(minute int) func(int, int) int64 {
		return func(node, m int) int64 {
			if node == 1 && m >= minute {
				return 300_000
			}
			return 10_000
		}
	}
	for _, tt := range []struct {
		name string
		all  []admin.NodeHistory
		want []string
	}{
		{"one disk, for a minute", history("sync-p99", "g", 3, 5, slowFrom(4)), []string{"b"}},
		{"one disk, since the beginning", history("sync-p99", "g", 3, 60, slowFrom(0)), []string{"b"}},
		{"commands, for 40 of 60 minutes", history("command-p99", "", 3, 60, slowFrom(20)), []string{"b"}},
		{"commands that always take long there", history("command-p99", "", 3, 60, slowFrom(0)), nil},
		{"the only node, for a while", history("sync-p99", "g", 1, 60, func(_, m int) int64 {
			return 1000 + 99_000*int64(m/50)
		}), []string{"a"}},
		{"ups and downs below 20 ms", history("sync-p99", "g", 3, 60, func(node, m int) int64 { return 100 + 15_000*int64(m%2) }), nil},
		{"it was slow, and is not", history("sync-p99", "g", 3, 60, func(node, m int) int64 {
			return 1000 + 99_000*int64(max(m/50-m/55, 0))
		}), nil},
		{"nothing measured", history("sync-p99", "g", 3, 60, func(int, int) int64 { return -1 }), nil},
	} {
		if got := slowNodes(tt.all); !slices.Equal(got, tt.want) {
			t.Errorf("%s: %q are slow, want %q", tt.name, got, tt.want)
		}
	}
}

// A slow period needs several samples to start and to end.
func TestSingleOutlierDoesNotStartOrEndSlowPeriod(t *testing.T) {
	values := []int64{1, 9, 1, 1, 9, 8, -1, 1, 9, 1, -1, 1, 9, 9, 9}
	want := []run{{first: 4, last: 8, most: 9}, {first: 12, last: 14, most: 9, ongoing: true}}
	if got := runs(values, 5); !slices.Equal(got, want) {
		t.Errorf("unexpected result %+v", got)
	}
}

// The event log records when a node became slow and when it recovered.
func TestSlowPeriodsAppearInEventLog(t *testing.T) {
	all := history("sync-p99", "g", 3, 60, func(node, m int) int64 {
		if node == 2 && m >= 10 && m < 12 {
			return 300_000
		}
		return 2_000
	})
	got, _ := events(all, "c")
	if len(got) != 2 || got[1].At != 660_000 || got[1].What != "the node became slow: fsync p99 up to 300 ms (baseline 2.0 ms)" || got[0].At != 770_000 {
		t.Errorf("unexpected result %+v", got)
	}
}

// The history page of one node uses the same baseline as the overview.
func TestNodeHistoryPageComparesLatencyWithNodesOfSameRegion(t *testing.T) {
	history := l{}
	for node, took := range map[string]int{"a-1": 300_000, "a-2": 1000, "a-3": 1000} {
		history = append(history, l{"node", node, "region", "a", "from", 60, "step", 10, "events", l{},
			"series", l{l{"what", "sync-p99", "group", "a", "values", slices.Repeat(l{took}, 40)}}})
	}
	c := open(t, map[string]any{"PHONON.HISTORY": history, "LOCK.AUDIT": l{}})
	for node, slow := range map[string]bool{"a-1": true, "a-2": false} {
		page := serve(c, httptest.NewRequest("GET", "/hour?node="+node, nil)).Body.String()
		if strings.Contains(page, "Node a-1 has been slow since") != slow || !strings.Contains(page, `data-node="`+node) {
			t.Errorf("the hour of %s:\n%s", node, page)
		}
	}
}
