package health

import (
	"fmt"

	"phonond/cluster/status"
)

// CheckRoom returns an error unless a node can take a vote, and new replicas of the groups in copies. nodes is a
// result of [Survey.Nodes].
func CheckRoom(nodes map[string][]status.Status, node string, copies []string) error {
	if len(nodes[node]) == 0 {
		return fmt.Errorf("%s is unreachable", node)
	}
	r := nodes[node][0] // any replica's status has the node's memory and disk figures
	if r.Space.Level != status.SpaceOK {
		return fmt.Errorf("%s has a %s disk", node, r.Space.Level)
	}
	var added []status.Status
	for _, r.Group = range copies {
		added = append(added, r)
	}
	sizes := map[string]int64{}
	for _, replicas := range nodes {
		for _, r := range replicas {
			sizes[r.Group] = max(sizes[r.Group], r.Bytes, 1) // even an empty group needs space
		}
	}
	return checkCapacity(map[string][]status.Status{node: added}, sizes, nil)
}
