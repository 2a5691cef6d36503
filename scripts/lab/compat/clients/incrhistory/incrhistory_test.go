package incrhistory

import (
	"errors"
	"slices"
	"testing"
	"time"
)

func at(ms int) time.Time { return time.UnixMilli(int64(ms)) }

func acked(ms int, value int64) Step { return Step{At: at(ms), Value: value} }

func failed(ms int) Step { return Step{At: at(ms), Err: errors.New("connection refused")} }

func TestLostIncrementIsDetected(t *testing.T) {
	for name, c := range map[string]struct {
		history History
		stored  int64
		lost    bool
	}{
		"failed increments were applied": {History{acked(1, 1), failed(2), acked(3, 3), failed(4)}, 4, false},
		"a reply repeats":                {History{acked(1, 1), failed(2), acked(3, 1), acked(4, 2)}, 2, true},
		"the last increment is missing":  {History{acked(1, 1), acked(2, 2), failed(3)}, 1, true},
	} {
		if err := c.history.CheckDurable(c.stored); (err != nil) != c.lost {
			t.Errorf("%s: got %v, want a loss: %t", name, err, c.lost)
		}
	}
}

func TestPauseSpansErrorsAndIgnoresEarlierFaults(t *testing.T) {
	h := History{acked(0, 1), failed(10), acked(5000, 2), failed(5100), failed(5900), acked(6000, 3), acked(6050, 4)}
	if pause, errs := h.LongestPause(at(5020)); pause != time.Second || errs != 2 {
		t.Errorf("got a pause of %v with %d errors, want 1s with 2", pause, errs)
	}
}

func TestClientIsSteadyAfterItsLastErrorOrSlowStep(t *testing.T) {
	run := func(from, steps int) (h History) {
		for i := range steps {
			h = append(h, acked(from+i, 0))
		}
		return h
	}
	h := slices.Concat(
		run(0, steadySteps), run(100, steadySteps-1), History{failed(150)}, run(200, steadySteps-1),
		run(1000, steadySteps),
	)
	if from, ok := h.SteadyFrom(at(99)); !ok || !from.Equal(at(1000)) {
		t.Errorf("got %d, %t, want 1000", from.UnixMilli(), ok)
	}
	if _, ok := h[:len(h)-1].SteadyFrom(at(99)); ok {
		t.Error("steady one step too early")
	}
}
