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
		{At(99), true, 99, 4999}, {At(100), false, 100, 5000}, {At(math.MaxInt64), false, math.MaxInt64, math.MaxInt64},
		{-4999, true, 99, 4999}, {-5000, false, 100, 5000}, {-1, true, 1, 1},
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
