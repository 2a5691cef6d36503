package serial

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/scripts/lab/history"
)

func add(key string, value int) Op { return Op{Key: key, Value: value} }

func read(key string, list ...int) Op { return Op{Key: key, List: list} }

func answered(call, ret time.Duration, ops ...Op) *Txn {
	return &Txn{Node: "n1", What: "MULTI", Call: call * time.Second, Return: ret * time.Second, Ops: ops}
}

func unknown(call time.Duration, ops ...Op) *Txn {
	t := answered(call, 0, ops...)
	t.Outcome, t.Return = history.Unknown, history.Never
	return t
}

func rejected(call time.Duration, ops ...Op) *Txn {
	t := unknown(call, ops...)
	t.Outcome = history.Rejected
	return t
}

func notified(t *Txn, at time.Duration) *Txn {
	t.Notices = append(t.Notices, Notice{at * time.Second, "a message", "n2"})
	return t
}

func stale(t *Txn, bound time.Duration) *Txn {
	t.Staleness = bound * time.Second
	return t
}

func inSession(txns ...*Txn) []*Txn {
	for i, t := range txns[1:] {
		t.After = txns[i : i+1]
	}
	return txns
}

func TestCheckClassifiesSerializabilityAnomalies(t *testing.T) {
	type h = []*Txn
	for name, c := range map[string]struct {
		txns h
		want Kind // the expected anomaly; "" if the history is valid
	}{
		"empty": {},
		"sequential": {
			txns: h{answered(1, 2, add("x", 1)), answered(3, 4, read("x", 1), add("x", 2), read("x", 1, 2))},
		},
		"concurrent read misses write": {
			txns: h{answered(1, 4, add("x", 1)), answered(2, 3, read("x"))},
		},
		"equal times are concurrent": {
			txns: h{answered(1, 2, add("x", 1)), answered(2, 3, read("x"))},
		},
		"unknown write never happens": {
			txns: h{unknown(1, add("x", 1)), answered(2, 3, read("x"))},
		},
		"unknown write happens late": {
			txns: h{unknown(1, add("x", 1)), answered(2, 3, read("x")), answered(4, 5, read("x", 1))},
		},
		"unread append after own read": {
			txns: h{answered(1, 2, read("x"), add("x", 1)), answered(1, 2, read("x")), answered(1, 2, add("x", 2))},
		},
		"stale within the bound": {
			txns: h{answered(1, 2, add("x", 1)), stale(answered(3, 4, read("x")), 2)},
		},
		"read before the notice": {
			txns: h{notified(answered(1, 9, add("x", 1)), 3), answered(2, 4, read("x"))},
		},

		"stale read": {
			txns: h{answered(1, 2, add("x", 1)), answered(3, 4, read("x")), answered(5, 6, read("x", 1))},
			want: Cycle,
		},
		"lost write": {
			txns: h{answered(1, 2, add("x", 1)), answered(3, 4, read("x"))},
			want: Cycle,
		},
		"overwritten write": {
			txns: h{answered(1, 2, add("x", 1)), answered(3, 4, add("x", 2)), answered(1, 6, read("x", 2))},
			want: Cycle,
		},
		"read from the future": {
			txns: h{answered(1, 2, read("x", 1)), answered(3, 4, add("x", 1))},
			want: Cycle,
		},
		"lost update": {
			txns: h{answered(1, 2, read("x"), add("x", 1)), answered(1, 2, read("x"), add("x", 2))},
			want: Cycle,
		},
		"write skew": {
			txns: h{answered(1, 2, read("x"), add("y", 1)), answered(1, 2, read("y"), add("x", 2))},
			want: Cycle,
		},
		"write cycle": {
			txns: h{
				answered(1, 2, add("x", 1), add("y", 2)),
				answered(1, 2, add("x", 3), add("y", 4)),
				answered(3, 4, read("x", 1, 3), read("y", 4, 2)),
			},
			want: Cycle,
		},
		"fractured read": {
			txns: h{answered(1, 9, add("x", 1), add("y", 2)), answered(2, 3, read("x", 1), read("y"))},
			want: Cycle,
		},
		"half visible over time": {
			txns: h{
				answered(1, 9, add("x", 1), add("y", 2)),
				answered(2, 3, read("x", 1)),
				answered(4, 5, read("y")),
			},
			want: Cycle,
		},
		"half of unknown write": {
			txns: h{unknown(1, add("x", 1), add("y", 2)), answered(2, 3, read("x", 1)), answered(4, 5, read("y"))},
			want: Cycle,
		},
		"notified, then stale read": {
			txns: h{notified(unknown(1, add("x", 1)), 2), answered(3, 4, read("x"))},
			want: Cycle,
		},
		"stale beyond the bound": {
			txns: h{answered(1, 2, add("x", 1)), stale(answered(5, 6, read("x")), 2)},
			want: Cycle,
		},
		"own write missed": {
			txns: inSession(answered(1, 2, add("x", 1)), stale(answered(3, 4, read("x")), 9)),
			want: Cycle,
		},
		"non-monotonic session": {
			txns: append(
				inSession(stale(answered(2, 3, read("x", 1)), 9), stale(answered(4, 5, read("x")), 9)),
				unknown(1, add("x", 1)),
			),
			want: Cycle,
		},
		"aborted read": {
			txns: h{rejected(1, add("x", 1)), answered(2, 3, read("x", 1))},
			want: AbortedRead,
		},
		"notified of rejected write": {
			txns: h{notified(rejected(1, add("x", 1)), 2)},
			want: AbortedRead,
		},
		"first append only": {
			txns: h{answered(1, 4, add("x", 1), add("x", 2)), answered(2, 3, read("x", 1))},
			want: IntermediateRead,
		},
		"second append only": {
			txns: h{answered(1, 4, add("x", 1), add("x", 2)), answered(2, 3, read("x", 2))},
			want: IntermediateRead,
		},
		"interleaved appends": {
			txns: h{
				answered(1, 4, add("x", 1), add("x", 2)),
				answered(1, 4, add("x", 3)),
				answered(2, 3, read("x", 1, 3)),
			},
			want: IntermediateRead,
		},
		"own append missed": {
			txns: h{answered(1, 2, add("x", 1), read("x"))},
			want: InternalRead,
		},
		"own later append read": {
			txns: h{answered(1, 2, read("x", 1), add("x", 1))},
			want: InternalRead,
		},
		"garbage": {
			txns: h{answered(1, 2, read("x", 7))},
			want: GarbageRead,
		},
		"value of another key": {
			txns: h{answered(1, 2, add("y", 1)), answered(1, 2, read("x", 1))},
			want: GarbageRead,
		},
		"duplicate": {
			txns: h{answered(1, 2, add("x", 1)), answered(3, 4, read("x", 1, 1))},
			want: Duplicate,
		},
		"incompatible orders": {
			txns: h{
				unknown(1, add("x", 1)),
				unknown(1, add("x", 2)),
				answered(2, 3, read("x", 1)),
				answered(2, 3, read("x", 2, 1)),
			},
			want: IncompatibleOrder,
		},
	} {
		t.Run(name, func(t *testing.T) {
			got := Check(c.txns)
			if c.want == "" && len(got) > 0 || c.want != "" && (len(got) != 1 || got[0].Kind != c.want) {
				t.Errorf("got %v, want %q", got, c.want)
			}
		})
	}
}

func TestCycleReportOmitsUninvolvedTransactions(t *testing.T) {
	got := Check([]*Txn{
		answered(3, 4, add("y", 2)), answered(5, 6, read("y", 2)),
		notified(answered(1, 9, add("x", 1)), 2), answered(7, 8, read("x")),
	})
	want := `each transaction must precede the next
  T1: MULTI at n1, from 1s to 9s, answered: append 1 to x
  T2: MULTI at n1, from 7s to 8s, answered: read x = []
  T1 < T2: a message at n2 revealed T1 at 2s, before T2 began
  T2 < T1: T2 did not read what T1 appended to x`
	if len(got) != 1 || got[0].Details != want {
		t.Errorf("got %v\nwant %s", got, want)
	}
}

// TestDependencyGraphHasLinearSize uses the worst case for explicit edges: many readers, and then as many writers
// whose values nobody reads.
func TestDependencyGraphHasLinearSize(t *testing.T) {
	const n = 5000
	var txns []*Txn
	for i := range n {
		txns = append(txns, answered(1, 2, read("x")), answered(3, 4, add("x", i+1)))
	}
	edges := 0
	for _, out := range analyze(txns).graph.out {
		edges += len(out)
	}
	if edges > 4*len(txns) {
		t.Errorf("%d edges for %d transactions, want at most 4 per transaction", edges, len(txns))
	}
}

// randomHistory executes transactions serially, and gives them overlapping times. Each reads a stale state with
// probability fault.
func randomHistory(rng *rand.Rand, n int, fault float64) (txns []*Txn) {
	states, value := []map[string][]int{{}}, 0
	for i := range n {
		at := time.Duration(10 + 2*i)
		t := answered(at-time.Duration(rng.IntN(5)), at+time.Duration(rng.IntN(5)))
		state, view := cloneState(states[i]), cloneState(states[i])
		if rng.Float64() < fault {
			view = cloneState(states[rng.IntN(i+1)])
		}
		for range 1 + rng.IntN(3) {
			key := string(rune('x' + rng.IntN(3)))
			if rng.IntN(2) == 0 {
				t.Ops = append(t.Ops, read(key, view[key]...))
				continue
			}
			value++
			t.Ops, state[key], view[key] = append(t.Ops, add(key, value)), append(state[key], value), append(view[key], value)
		}
		switch rng.IntN(10) {
		case 0:
			t.Outcome, t.Return, state = history.Rejected, history.Never, states[i]
		case 1:
			t.Outcome, t.Return, state = history.Unknown, history.Never, states[i]
		case 2:
			t.Outcome, t.Return = history.Unknown, history.Never
		case 3:
			notified(t, at)
		}
		txns, states = append(txns, t), append(states, state)
	}
	rng.Shuffle(n, func(i, j int) { txns[i], txns[j] = txns[j], txns[i] })
	return txns
}

func cloneState(state map[string][]int) map[string][]int {
	clone := map[string][]int{}
	for key, list := range state {
		clone[key] = slices.Clip(list)
	}
	return clone
}

// serializable tries every order of the transactions, with and without those of unknown outcome.
func serializable(txns []*Txn, state map[string][]int) bool {
	if !slices.ContainsFunc(txns, func(t *Txn) bool { return t.Outcome == history.Answered }) {
		return true
	}
	for i, t := range txns {
		ok := t.Outcome != history.Rejected && !slices.ContainsFunc(txns, func(u *Txn) bool { at, _ := u.end(); return at < t.Call })
		next := cloneState(state)
		for _, op := range t.Ops {
			if op.Value != 0 {
				next[op.Key] = append(next[op.Key], op.Value)
			} else if t.Outcome == history.Answered && !slices.Equal(op.List, next[op.Key]) {
				ok = false
			}
		}
		if ok && serializable(slices.Concat(txns[:i], txns[i+1:]), next) {
			return true
		}
	}
	return false
}

func TestCheckAgreesWithExhaustiveSearch(t *testing.T) {
	const seeds = 5000
	invalid := 0
	for seed := range uint64(seeds) {
		txns := randomHistory(rand.New(rand.NewPCG(seed, 0)), 7, 0.3)
		got, want := Check(txns), serializable(txns, nil)
		if want != (len(got) == 0) {
			var b strings.Builder
			for _, txn := range txns {
				fmt.Fprintln(&b, txn, txn.Notices)
			}
			t.Fatalf("seed %d: the search says serializable=%v, Check says %v\n%s", seed, want, got, &b)
		}
		if !want {
			invalid++
		}
	}
	if invalid < seeds/10 || invalid > seeds*9/10 {
		t.Errorf("%d of %d histories are invalid; both verdicts should be frequent", invalid, seeds)
	}
}

func TestLongValidHistoriesPass(t *testing.T) {
	for seed := range uint64(10) {
		if got := Check(randomHistory(rand.New(rand.NewPCG(seed, 0)), 1000, 0)); len(got) > 0 {
			t.Errorf("seed %d: %v", seed, got)
		}
	}
}
