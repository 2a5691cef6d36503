package expensive

import (
	"cmp"
	"fmt"
	"slices"
)

const (
	// heavyBytes is what the repetitions of an expensive input cost together: more than a node has.
	heavyBytes = 1 << 30
	// expensiveBytes is the cost from which an input is expensive.
	expensiveBytes = 256 << 10
	// The repetitions of a cheap input, and the fewest of an expensive one.
	lightRepetitions = 2
	heavyRepetitions = 8
)

// burst is one use of an input.
type burst struct {
	input
	mode     mode
	heavy    bool // the input is repeated until it has cost heavyBytes
	follower bool // it is sent through a follower instead of the leader
}

func (b burst) repetitions() int {
	if b.heavy {
		return min(max(int(heavyBytes/max(b.cost, 1)), heavyRepetitions), b.mode.most)
	}
	return min(lightRepetitions, b.mode.most)
}

func (b burst) String() string {
	through := "the leader"
	if b.follower {
		through = "a follower"
	}
	return fmt.Sprintf("%q (%d KiB), %d times %s through %s", b.input, b.cost>>10, b.repetitions(), b.mode.name, through)
}

// fullPlan sends each input in every mode, and all expensive ones heavily. A read goes through both nodes. An expensive
// write goes through them in turn, because every replica executes it either way. Last come the floods.
func fullPlan(inputs []input) (plan []burst) {
	for i, in := range inputs {
		heavy := in.cost >= expensiveBytes
		for j, follower := range []bool{false, true} {
			plan = append(plan, burst{input: in, mode: alone, follower: follower})
			for k, m := range modes {
				if !heavy || !in.writes || (i+k)%2 == j {
					plan = append(plan, burst{input: in, mode: m, heavy: heavy, follower: follower})
				}
			}
		}
		if !in.oversized {
			plan = append(plan, burst{input: in, mode: manyShortPipelines, follower: i%2 == 0})
		}
	}
	return slices.Concat(plan,
		flood(inputs, "hlen", false), flood(inputs, "hlen", true), flood(inputs, "persist", true))
}

// flood returns the burst that sends a cheap command in many long pipelines, or none if the run leaves that command
// out.
func flood(inputs []input, name string, follower bool) []burst {
	i := slices.IndexFunc(inputs, func(in input) bool { return in.command.name == name && in.cost < expensiveBytes })
	if i < 0 {
		return nil
	}
	return []burst{{input: inputs[i], mode: manyLongPipelines, heavy: true, follower: follower}}
}

// shortPlan sends each input alone through one node. It also sends it lightly in one mode, unless it is
// oversized. Then each mode gets one heavy read and one heavy write through each
// node, and one read floods a follower.
func shortPlan(inputs []input) (plan []burst) {
	for i, in := range inputs {
		plan = append(plan, burst{input: in, mode: alone, follower: i%2 == 0})
		if !in.oversized {
			plan = append(plan, burst{input: in, mode: modes[i/2%len(modes)], follower: i%2 == 0})
		}
	}

	// Every replica executes a write, and a transaction twice. The costliest writes fill a node with the fewest calls.
	for _, heavy := range [][]input{costliest(inputs, false, 2*len(modes)), costliest(inputs, true, 2)} {
		for i := 0; i < 2*len(modes) && len(heavy) > 0; i++ {
			plan = append(plan, burst{input: heavy[i%len(heavy)], mode: modes[i/2], heavy: true, follower: i%2 == 0})
		}
	}
	return append(plan, flood(inputs, "hlen", true)...)
}

// costliest returns the most expensive read or write of each of at most n command groups.
func costliest(inputs []input, writes bool, n int) (list []input) {
	byCost := slices.SortedStableFunc(slices.Values(inputs), func(a, b input) int { return cmp.Compare(b.cost, a.cost) })
	groups := map[string]bool{}
	for _, in := range byCost {
		if in.writes == writes && !in.oversized && in.cost >= expensiveBytes && !groups[in.command.group] && len(list) < n {
			groups[in.command.group] = true
			list = append(list, in)
		}
	}
	return list
}
