package tasks

import (
	"context"
	"slices"
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

func TestTicksKeepTheirPeriodUntilCancelled(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
		defer cancel()
		began := time.Now()
		var got []time.Duration
		for now := range Ticks(ctx, time.Second) {
			got = append(got, now.Sub(began))
			time.Sleep(300 * time.Millisecond)
		}
		if want := []time.Duration{time.Second, 2 * time.Second, 3 * time.Second}; !slices.Equal(got, want) {
			t.Errorf("ticks at %v, want %v", got, want)
		}
	})
}

func TestRaceDeliversTheFastestFirstAndLeavesNothingBlocked(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		results := Race([]time.Duration{3, 1, 2}, func(d time.Duration) time.Duration {
			time.Sleep(d)
			return d
		})
		if first := <-results; first != 1 {
			t.Errorf("first result = %v, want 1ns", first)
		}
		time.Sleep(time.Second) // synctest fails the test if a call stays blocked on its result
	})
}
