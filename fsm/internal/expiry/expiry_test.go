package expiry

import (
	"math"
	"testing"
)

func TestEachTimeFollowsItsOwnClock(t *testing.T) {
	now := Instant{Clock: 100, Wall: 5000}
	for _, tt := range []struct {
		x           Time
		passed      bool
		clock, unix int64
	}{
		{x: At(99), passed: true, clock: 99, unix: 4999},
		{x: At(100), clock: 100, unix: 5000},
		{x: At(math.MaxInt64), clock: math.MaxInt64, unix: math.MaxInt64},
		{x: -4999, passed: true, clock: 99, unix: 4999},
		{x: -5000, clock: 100, unix: 5000},
		{x: -1, passed: true, clock: 1, unix: 1},
	} {
		if now.Passed(tt.x) != tt.passed || now.ClockOf(tt.x) != tt.clock || now.UnixOf(tt.x) != tt.unix {
			t.Errorf("%+v: got %t, %d, %d", tt, now.Passed(tt.x), now.ClockOf(tt.x), now.UnixOf(tt.x))
		}
	}
	if now.Passed(0) || now.ClockOf(0) != 0 || Earliest(0, 3) != 3 || Earliest(3, 0) != 3 || Earliest(4, 3) != 3 {
		t.Error("0 does not stand for never")
	}
}

func TestIndexCountsKeysOfBothClocks(t *testing.T) {
	i, now := NewIndex(), Instant{Clock: 100, Wall: 5000}
	for key, x := range map[string]Time{"a": At(99), "b": At(300), "c": -4999, "d": -5400} {
		i.Replace(key, 0, x)
	}
	before := i.Clone()
	i.Replace("a", At(99), 0)
	if before.Len() != 4 || before.CountExpired(now) != 2 || i.CountExpired(now) != 1 || i.MeanTTL(now) != 300 {
		t.Errorf("%d of %d expired, then %d; mean TTL %d", before.CountExpired(now), before.Len(), i.CountExpired(now), i.MeanTTL(now))
	}
}
