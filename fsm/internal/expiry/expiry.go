// Package expiry represents when keys expire, on the cluster clock or in wall time, and orders keys by that. It reads
// no clock: the state machine passes in the time.
package expiry

import "math"

// Time is when a key expires, or 0 for never. A positive value is a time of the cluster clock, which TTLs use.
// A negative value is an absolute deadline: the negated wall time in Unix ms. The two differ when the wall time is
// corrected, or steps over the downtime of a whole group.
//
// A key with a lock record never has an absolute deadline, because its grants must not depend on wall clocks.
type Time int64

// At returns the expiry for a time of the cluster clock, or for never if that is 0.
func At(clock int64) Time { return Time(clock) }

// Absolute reports whether x is a wall time.
func (x Time) Absolute() bool { return x < 0 }

// Instant is a reading of both clocks of a machine, in ms.
type Instant struct{ Clock, Wall int64 }

// Passed reports whether x has passed. Times are truncated to milliseconds, so it must be strictly in the past.
func (now Instant) Passed(x Time) bool {
	if x.Absolute() {
		return -int64(x) < now.Wall
	}
	return x != 0 && int64(x) < now.Clock
}

// ClockOf returns x as a time of the cluster clock, provided that the wall time is not corrected until then. It
// returns 0 only for never.
func (now Instant) ClockOf(x Time) int64 {
	if !x.Absolute() {
		return int64(x)
	}
	return max(AddCapped(now.Clock, -int64(x)-now.Wall), 1)
}

// UnixOf returns x, which is not never, as a Unix time in ms.
func (now Instant) UnixOf(x Time) int64 {
	if x.Absolute() {
		return -int64(x)
	}
	return AddCapped(now.Wall, int64(x)-now.Clock)
}

// AddCapped returns t + d for a t that is not negative, or the largest time if that overflows.
func AddCapped(t, d int64) int64 {
	if d > math.MaxInt64-t {
		return math.MaxInt64
	}
	return t + d
}

// Earliest returns the earlier of two times of a clock. 0 stands for never.
func Earliest(a, b int64) int64 {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}
