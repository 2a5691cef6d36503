package fsm

import (
	"math/rand/v2"
	"slices"

	"phonond/redisproto/command"
)

// random is the generator of random numbers for SPOP, SRANDMEMBER and similar commands: splitmix64,
// which gives the same numbers on every machine and with every version of Go.
type random struct{ state uint64 }

// random returns a generator. In the log its seed is a function of the state, so that all replicas
// draw the same numbers. No other replica repeats a draw outside the log: a read is answered once,
// and of a speculative SPOP only the members are logged.
func (v *View) random() *random {
	if v.tx == nil || v.m.speculative {
		return &random{rand.Uint64()}
	}
	r := &random{v.m.cfg.Seed[0] ^ v.m.version}
	return &random{r.next() ^ v.m.index<<20 ^ uint64(v.m.clock)}
}

// NeedsEvaluation reports whether the leader has to execute the calls of a writing request on a fork, and log their effects.
func NeedsEvaluation(calls []command.Call) bool {
	return slices.ContainsFunc(calls, Evaluated) || repeatsDraw(calls)
}

// repeatsDraw reports whether a random read is followed by another draw. In the log both would have the same seed, because a read
// does not change the state. Commands that a script may not call stay in the log: their replies, such as fencing tokens, can depend on
// more than their keys.
func repeatsDraw(calls []command.Call) bool {
	draws := func(c command.Call) bool { return c.Spec.Has(command.Random) }
	first := slices.IndexFunc(calls, func(c command.Call) bool { return draws(c) && !c.Spec.Has(command.Write) })
	return first >= 0 && slices.ContainsFunc(calls[first+1:], draws) &&
		!slices.ContainsFunc(calls, func(c command.Call) bool { return c.Spec.Has(command.NoScript) || c.Spec.Has(command.Internal) })
}

func (r *random) next() uint64 {
	r.state += 0x9e3779b97f4a7c15
	z := r.state
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// below returns a number from 0 to n-1. The bias of the remainder is below
// 2^-32 for every n that memory allows.
func (r *random) below(n int) int { return int(r.next() % uint64(n)) }

// sample returns count different numbers from 0 to n-1 in no particular order. Its cost grows with
// count, or with n-count if that is less.
func (r *random) sample(n, count int) []int {
	chosen := make([]int, 0, count)
	if count > n/2 {
		all := make([]int, n)
		for i := range all {
			all[i] = i
		}
		for i := range count {
			j := i + r.below(n-i)
			all[i], all[j] = all[j], all[i]
		}
		return append(chosen, all[:count]...)
	}
	taken := make(map[int]struct{}, count)
	for len(chosen) < count {
		i := r.below(n)
		if _, ok := taken[i]; !ok {
			taken[i] = struct{}{}
			chosen = append(chosen, i)
		}
	}
	return chosen
}
