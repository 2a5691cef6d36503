package fsm

import (
	"math/rand/v2"
	"slices"

	"phonond/redisproto/command"
)

// random is the splitmix64 generator behind SPOP, SRANDMEMBER and similar commands. Its output is the same on
// every platform and Go version.
type random struct{ state uint64 }

// random returns a generator. For a logged call the seed derives from the state, so that all replicas make the
// same choices. Other calls get a fresh seed, because no replica repeats them: a read is answered once, and a
// speculative SPOP logs only the chosen members.
func (v *view) random() *random {
	if v.tx == nil || v.untracked.speculative {
		return &random{rand.Uint64()}
	}
	r := &random{v.untracked.cfg.Seed[0] ^ v.untracked.version}
	return &random{r.next() ^ v.untracked.index<<20 ^ uint64(v.untracked.clock)}
}

// NeedsSpeculation reports whether the leader must execute a write request on a fork, and log its effects
// instead of its calls.
func NeedsSpeculation(calls []command.Call) bool {
	return slices.ContainsFunc(calls, IsSpeculative) || reusesRandomSeed(calls)
}

// reusesRandomSeed reports whether a random read, such as SRANDMEMBER, is followed by another random command.
// In one log entry both would get the same seed, because a read does not change the state. It returns false if
// any command is not allowed in scripts, because such commands must run in the log: their replies, such as
// fencing tokens, can depend on more than their keys.
func reusesRandomSeed(calls []command.Call) bool {
	isRandom := func(c command.Call) bool { return c.Spec.Has(command.Random) }
	first := slices.IndexFunc(calls, func(c command.Call) bool { return isRandom(c) && !c.Spec.Has(command.Write) })
	return first >= 0 && slices.ContainsFunc(calls[first+1:], isRandom) &&
		!slices.ContainsFunc(calls, func(c command.Call) bool { return c.Spec.Has(command.NoScript) || c.Spec.Has(command.Internal) })
}

func (r *random) next() uint64 {
	r.state += 0x9e3779b97f4a7c15
	z := r.state
	z = (z ^ z>>30) * 0xbf58476d1ce4e5b9
	z = (z ^ z>>27) * 0x94d049bb133111eb
	return z ^ z>>31
}

// below returns a number in [0, n). The modulo bias is below 2^-32 for any n that fits in memory.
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
