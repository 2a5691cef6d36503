package proctest

import (
	"errors"
	"slices"
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

func TestTrafficCountsLatencyFromWhenAnOperationWasDue(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		stallsOnce := func(op Op) error {
			if op.N == 0 {
				time.Sleep(3 * time.Second)
			}
			return nil
		}
		got, err := Traffic{Clients: 1, Rate: 1, Send: stallsOnce}.Measure(func(sent int) bool { return sent < 5 })
		want := Latencies{3 * time.Second, 2 * time.Second, time.Second, 0, 0}
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("latencies = %d, %v; want %d", got, err, want)
		}
	})
}

func TestTrafficStopsOnlyTheClientThatFails(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		broken := errors.New("broken")
		var sent [2]int
		stop := Traffic{Clients: 2, Pause: time.Second, Send: func(op Op) error {
			sent[op.Client]++
			if op.Client == 0 {
				return broken
			}
			return nil
		}}.Start(t.Context())
		time.Sleep(2500 * time.Millisecond)
		for range 2 {
			if err := stop(); !errors.Is(err, broken) || sent != [2]int{1, 3} {
				t.Errorf("stop = %v after %v operations; want the error after [1 3]", err, sent)
			}
		}
	})
}
