package fsm

import "testing"

func TestCensus(t *testing.T) {
	r := newRig(t)
	r.run(
		callOf(0, "SET", "a.lock", "me", "NX", "PX", "60000"), // a lock as the phonon library takes it
		callOf(0, "SET", "plain", "text"),
		callOf(0, "LOCK.ACQUIRE", "short", "x", "1000"),
		callOf(3, "LOCK.ACQUIRE", "long", "x", "60000"),
		callOf(0, "SEM.ACQUIRE", "permits", "x", "60000", "LIMIT", "3"),
		callOf(0, "HSET", "hash", "f", "v"),
	)
	r.clock += 5000 // the first grant expires
	r.run(callOf(0, "SET", "other", "text"))
	var c Census
	for db := range Databases {
		for cursor, more := uint64(0), true; more; more = cursor != 0 {
			cursor = c.Count(r.m, db, cursor, 2)
		}
	}
	if want := (Census{Locks: 3, Longest: 5000}); c != want {
		t.Errorf("%+v, want %+v", c, want)
	}
}
