package fsm

import (
	"math/rand/v2"
	"slices"

	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
)

// random returns a generator. For a logged call the seed derives from the state, so that all replicas make the
// same choices. Other calls get a fresh seed, because no replica repeats them: a read is answered once, and a
// speculative SPOP logs only the chosen members.
func (v *view) random() *object.Random {
	if v.tx == nil || v.untracked.speculative {
		return &object.Random{State: rand.Uint64()}
	}
	r := &object.Random{State: v.untracked.cfg.Seed[0] ^ v.untracked.version}
	return &object.Random{State: r.Next() ^ v.untracked.index<<20 ^ uint64(v.untracked.clock)}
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
		!slices.ContainsFunc(calls, func(c command.Call) bool {
			return c.Spec.Has(command.NoScript) || c.Spec.Has(command.Internal)
		})
}
