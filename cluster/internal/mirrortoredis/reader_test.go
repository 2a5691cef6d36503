package mirrortoredis

import (
	"fmt"
	"testing"
)

// PFCOUNT caches its result in the value, so a reader changes the copy.
func TestReaderMayCountHyperLogLog(t *testing.T) {
	t.Parallel()
	n := newMirrored(t)
	add := func(from, to int) (count any) {
		args := []string{"PFADD", "visitors.1"}
		for i := from; i < to; i++ {
			args = append(args, fmt.Sprint(i))
		}
		write(n.replica, args...)
		write(n.replica, "SET", "added.1", fmt.Sprint(to))
		await(t, "the copy", func() bool { return n.redis.do(0, "GET", "added.1") == fmt.Sprint(to) })
		return n.redis.do(0, "PFCOUNT", "visitors.1")
	}
	const dense = 3000 // so many elements that the size is fixed, and changes are sent as deltas
	add(0, dense)
	for i := dense; i < dense+10; i++ {
		// A count of several keys ignores the cache.
		if got, want := add(i, i+1), n.redis.do(0, "PFCOUNT", "visitors.1", "none"); got != want {
			t.Fatalf("PFCOUNT = %v, want %v", got, want)
		}
	}
	verified(t, n.mirror)
	n.redis.do(0, "PFADD", "visitors.1", "a", "b", "c")
	n.Verify()
	await(t, "the comparison", func() bool { return !n.Verified()[0].Running })
	if r := n.Verified()[0]; r.Different != 1 {
		t.Errorf("after PFADD: %+v, want one difference", r)
	}
}
