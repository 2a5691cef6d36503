package suite

import (
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history"
)

func TestCheckAllowsStaleReadOnlyInRecoveredGroup(t *testing.T) {
	for recovered, want := range map[string]int{"east": 0, "west": 1} {
		now := 20 * time.Second
		s := New(Options{Now: func() time.Duration { return now }})
		forgetful := func(...string) (resp.Value, error) { return resp.Null, nil }
		if err := s.caches.Write("kept", forgetful); err != nil {
			t.Fatal(err)
		}
		for cache := s.caches.Cache(); now < 30*time.Second; now += time.Second {
			if err := cache.Step("lost", forgetful, nil); err != nil {
				t.Fatal(err)
			}
		}
		allInEast := func(args ...string) (resp.Value, error) {
			return resp.Strs(slices.Repeat([]string{"east"}, len(args)-2)...), nil
		}
		spared, err := s.SparedKeys(allInEast, []string{recovered})
		if err != nil {
			t.Fatal(err)
		}
		got := s.Check(history.CheckOptions{}, []history.Recovery{{
			LossFrom: 10 * time.Second, Partitioned: 12 * time.Second, Healed: 30 * time.Second,
			Rejoined: map[string]time.Duration{"lost": 35 * time.Second}, Spared: spared,
		}}).Violations
		if len(got) != want || want > 0 && !strings.Contains(got[0], "stale cache") {
			t.Errorf("recovery of %s: got violations %q, want %d stale reads", recovered, got, want)
		}
	}
}
