package health

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/cluster/group"
	"phonond/fsm/system"
)

// CheckNewReplicas returns an error unless the nodes can take the replicas that a change adds: each must be
// reachable and have enough memory and disk space for a copy of the group.
func (s *Survey) CheckNewReplicas(before, after *system.State) error {
	for deadline := time.Now().Add(startGrace); ; {
		err := checkNewReplicas(s.Nodes(), before, after)
		if !errors.Is(err, errUnreachable) || time.Now().After(deadline) {
			return err
		}
		select {
		case <-s.Peers.Ctx.Done():
			return err
		case <-time.After(startGrace / 25):
		}
	}
}

// startGrace is how long to wait for a node to respond. A node that has just joined is a member before it has
// opened its replicas.
const startGrace = 5 * time.Second

var errUnreachable = errors.New("these nodes would get replicas or votes, but do not answer")

func checkNewReplicas(nodes map[string][]group.Status, before, after *system.State) error {
	sizes := map[string]int64{}
	for _, replicas := range nodes {
		for _, r := range replicas {
			sizes[r.Group] = max(sizes[r.Group], r.Bytes, 1) // even an empty group needs space
		}
	}
	added, unreachable := map[string][]group.Status{}, map[string]bool{}
	for _, g := range after.Groups {
		was := before.Group(g.Name)
		if was == nil {
			continue // a new group has nothing to copy
		}
		for _, node := range g.Replicas() {
			replicas, up := nodes[node]
			copied := !slices.Contains(was.Replicas(), node)
			promoted := slices.Contains(g.Voters, node) && !slices.Contains(was.Voters, node)
			switch {
			case !up && (copied || promoted):
				unreachable[node] = true
			case copied && len(replicas) > 0:
				r := replicas[0] // for the node's memory and disk figures
				r.Group = g.Name
				added[node] = append(added[node], r)
			}
		}
	}
	if len(unreachable) > 0 {
		return fmt.Errorf("%w: %s", errUnreachable, strings.Join(slices.Sorted(maps.Keys(unreachable)), ", "))
	}
	return checkCapacity(added, sizes, nil)
}
