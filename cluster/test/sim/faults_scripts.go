package sim

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"phonond/cluster/test/sim/generator"
)

// withdrawScript makes the leader withdraw a script from its batch after the next script has read its write. A plain
// write of the same key then gets the version that the withdrawn one had on the fork.
func withdrawScript(r *run, rng *rand.Rand) bool {
	prefix, leader, ok := r.newKey(rng)
	if !ok || r.plan.limits.EntryBytes == 0 {
		return false
	}
	// The keys that a script has read count towards its entry, but not towards its batch.
	oversized := prefix + strings.Repeat("-", r.plan.limits.EntryBytes)
	for round := 0; round < 10 && r.nemesis.active(); round++ {
		key := fmt.Sprint(prefix, "-", round)
		for _, command := range [][]string{
			generator.Eval(key, []string{"exists", key}), // keeps the proposer busy while the others arrive
			generator.Eval(key, []string{"strlen", key}),
			generator.Eval(key, []string{"setnx", key, "withdrawn"}, []string{"exists", oversized}),
			generator.Eval(key, []string{"get", key}, []string{"append", key, "1"}),
			generator.Eval(key, []string{"get", key}, []string{"append", key, "2"}),
			{"SET", key, "plain"},
		} {
			defer r.sendChecked(rng, leader, command)()
		}
		r.nemesis.pause(100 * time.Millisecond)
	}
	return true
}
