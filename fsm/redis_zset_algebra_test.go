package fsm

import (
	"cmp"
	"fmt"
	"math"
	"testing"

	"phonond/fsm/internal/object"
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// The union of large sets must be correctly ordered, and remain writable.
func TestLargeZUnionStoreIsSortedAndWritable(t *testing.T) {
	r := newHarness(t)
	const n = 3000
	z, s := []string{"ZADD", "z", "-0", "zero"}, []string{"SADD", "s"}
	for i := range n {
		z = append(z, fmt.Sprint(i*7919%n-n/2), fmt.Sprint("m", i))
		s = append(s, fmt.Sprint("m", i*2))
	}
	r.do(z...)
	r.do(s...)
	wantReply(t, r.do("ZUNIONSTORE", "u", "2", "z", "s", "WEIGHTS", "-1", "0"), resp.Int(n+1+n/2))
	r.do("ZADD", "u", "0.5", "new")
	r.do("ZREM", "u", "m1")
	var last object.Member
	count, u := 0, r.m.ks[0].keys.Get([]byte("u")).Val.Object().(object.ZSet)
	for m := range u.Each {
		f, ok := u.Score([]byte(m.Name))
		outOfOrder := count > 0 && cmp.Or(cmp.Compare(last.Score, m.Score), cmp.Compare(last.Name, m.Name)) >= 0
		negativeZero := f == 0 && math.Signbit(f)
		if outOfOrder || !ok || f != m.Score || negativeZero {
			t.Fatalf("member %v after %v is out of order or has a wrong score", m, last)
		}
		last = m
		count++
	}
	if count != u.Len() || count != n+1+n/2 {
		t.Errorf("wrong size: %d members in the score index, %d in the name index", count, u.Len())
	}
}

func TestAggregateSumOverridesAnEarlierAggregateFromLevel7(t *testing.T) {
	for level, want := range map[int]string{oldlevel.Jobs: "2", oldlevel.Attempts: "4", feature.Highest: "4"} {
		r := harnessAtLevel(t, level)
		r.must("ZADD z 2 m")
		for _, line := range []string{
			"ZUNIONSTORE d 2 z z AGGREGATE MIN AGGREGATE SUM",
			"ZINTERSTORE d 2 z z AGGREGATE MAX AGGREGATE SUM",
		} {
			r.must(line)
			if r.do("ZCOUNT", "d", want, want).Int != 1 {
				t.Errorf("level %d: %s stored %v, want %s", level, line, r.do("ZSCORE", "d", "m"), want)
			}
		}
	}
}
