package health

import (
	"fmt"
	"slices"
)

// NodeWarnings returns a warning for each node that is out of memory, or that pauses or rejects its clients.
func NodeWarnings(groups []GroupView) (list []string) {
	seen := map[string]bool{}
	for _, g := range groups {
		for _, r := range g.Replicas {
			if !r.Reported || seen[r.Node] {
				continue
			}
			seen[r.Node] = true
			if r.MemoryFull {
				list = append(list, fmt.Sprintf("node %s: its memory is full (%d MiB, max_memory is %d MiB), so any group that it leads "+
					"rejects writes with OOM: delete keys, or raise max_memory on all nodes", r.Node, r.MemoryUsed>>20, r.MemoryLimit>>20))
			}
			if r.ClientRefusal != "" {
				list = append(list, fmt.Sprintf("node %s: %s", r.Node, r.ClientRefusal))
			}
		}
	}
	slices.Sort(list)
	return list
}
