package fsm

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
)

// The test compares the stored strings byte for byte while random elements grow them from empty to dense.
// Single-key PFCOUNT comes last, because it modifies the string in Redis.
//
//test:long
func TestHyperLogLogBytesMatchRedis(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	redis := connect(t, proctest.RunRedis(t), 2)
	for seed := range uint64(12) {
		r := newHarness(t)
		redis.must(t, "FLUSHALL")
		rnd := rand.New(rand.NewPCG(seed, 0))
		keys := []string{"a", "b", "c"}
		key := func() string { return keys[rnd.IntN(len(keys))] }
		same := func(args ...string) resp.Value {
			t.Helper()
			got, want := r.do(args...), redis.must(t, args...)
			if show(got) != show(want) {
				t.Fatalf("seed %d: %.200q\ngot  %.2000s\nwant %.2000s", seed, args, show(got), show(want))
			}
			return got
		}
		elements := 1 << (4 + 2*rnd.IntN(8))
		for range 150 {
			changed := key()
			switch n := rnd.IntN(20); {
			case n < 14:
				args := []string{"PFADD", changed}
				for range rnd.IntN(1 << rnd.IntN(9)) {
					args = append(args, strings.Repeat("x", rnd.IntN(20))+fmt.Sprint(rnd.IntN(elements)))
				}
				same(args...)
			case n < 17:
				same("PFMERGE", changed, key(), key())
			case n == 17:
				same("PFDEBUG", []string{"TODENSE", "GETREG"}[rnd.IntN(2)], changed)
			case n == 18:
				same("DEL", changed)
			}
			same("GET", changed)
			same("PFCOUNT", key(), key())
			same("PFDEBUG", "ENCODING", changed)
			same("PFDEBUG", "DECODE", changed)
		}
		for _, k := range keys {
			same("PFCOUNT", k)
			counted := redis.must(t, "GET", k)
			if counted.Kind != resp.Nil { // copy Redis's string, which now includes the cached estimate
				r.do("SET", k, counted.Str)
				same("PFCOUNT", k)
				same("PFADD", k, fmt.Sprint("new ", seed))
				same("GET", k)
			}
		}
	}
}

// A reader that holds a HyperLogLog, such as a snapshot being written, must not see later writes.
func TestHyperLogLogIsCopiedOnWrite(t *testing.T) {
	for _, elements := range []int{20, 5000} { // a sparse and a dense HyperLogLog
		r := newHarness(t)
		add := func(key, prefix string) {
			args := []string{"PFADD", key}
			for i := range elements {
				args = append(args, fmt.Sprint(prefix, i))
			}
			if got := r.do(args...); got.Int != 1 {
				t.Fatalf("PFADD = %s, want 1", show(got))
			}
		}
		add("k", "a")
		add("other", "b")
		for _, change := range []func(){func() { add("k", "c") }, func() { r.do("PFMERGE", "k", "other") }} {
			read := r.do("GET", "k").Str
			before := strings.Clone(read)
			change()
			if read != before || r.do("GET", "k").Str == before {
				t.Errorf("%d elements: write modified the previously read value, or did not change the key", elements)
			}
		}
	}
}
