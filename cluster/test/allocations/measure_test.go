//go:build linux && !race

package allocations

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"slices"
)

// cost is an amount of allocations.
type cost struct{ allocations, bytes float64 }

func (c cost) String() string {
	return fmt.Sprintf("%5.1f allocations, %5.0f bytes", c.allocations, c.bytes)
}

// costOf returns what the process allocates while f runs.
func costOf(f func()) cost {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return cost{float64(after.Mallocs - before.Mallocs), float64(after.TotalAlloc - before.TotalAlloc)}
}

// measure returns what the nodes allocate for one operation. It takes the lower quartile of many short rounds: the
// first ones fill pools and buffers, and on a busy machine some have a step that is split into several batches.
func measure(l *load, op operation, peers *traffic) cost {
	defer debug.SetGCPercent(debug.SetGCPercent(-1)) // a collection would empty the pools
	const rounds = 40
	each := max(8/len(l.clients), 1)
	operations := float64(each * len(l.clients))
	var allocations, bytes []float64
	for range rounds {
		steps := l.prepare(op, each)
		peers.reset()
		all := costOf(func() { l.run(steps) })
		simulated := peers.cost()
		allocations = append(allocations, (all.allocations-simulated.allocations)/operations)
		bytes = append(bytes, (all.bytes-simulated.bytes)/operations)
	}
	slices.Sort(allocations)
	slices.Sort(bytes)
	return cost{allocations[rounds/4], bytes[rounds/4]}
}
