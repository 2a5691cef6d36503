package health

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/cluster/status"
	"phonond/fsm/system"
)

// diskCopies is the worst-case number of copies of new data on a replica's disk: one in the log and one in each
// of two snapshots.
const diskCopies = 3

// CheckCapacity returns an error unless every node has enough memory and disk space for its replicas to grow by
// the given bytes. Unreachable nodes are not checked.
func (s *Survey) CheckCapacity(bytesByGroup map[string]int64) error {
	return checkCapacity(s.Nodes(), bytesByGroup, nil)
}

// CheckMigration is like CheckCapacity for keys that migrate between groups. Keys leave chunk by chunk, so a
// node with replicas of both groups needs no additional memory.
func (s *Survey) CheckMigration(arriving, leaving map[string]int64) error {
	return checkCapacity(s.Nodes(), arriving, leaving)
}

func checkCapacity(nodes map[string][]status.Status, bytesByGroup, leaving map[string]int64) error {
	var short []string
	for _, node := range slices.Sorted(maps.Keys(nodes)) {
		replicas := nodes[node]
		need := int64(0)
		freed := int64(0)
		for _, r := range replicas {
			need += max(bytesByGroup[r.Group], 0)
			freed += leaving[r.Group]
		}
		if need == 0 {
			continue
		}
		r := replicas[0] // all replicas of a node report the same memory and disk
		if free := r.MemoryLimit - r.MemoryUsed; r.MemoryLimit > 0 && max(need-freed, 0) > free {
			short = append(short, fmt.Sprintf("%s needs %s of memory and has %s below max_memory",
				node, size(need), size(max(free, 0))))
		}
		if free := diskHeadroom(r.Space); diskCopies*need > free {
			short = append(short, fmt.Sprintf("%s needs %s of disk space and has %s above disk.low",
				node, size(diskCopies*need), size(free)))
		}
	}
	if len(short) > 0 {
		return fmt.Errorf("not enough capacity: %s", strings.Join(short, "; "))
	}
	return nil
}

func diskHeadroom(s status.Space) int64 {
	if s.Level != status.SpaceOK {
		return 0
	}
	return int64(cmp.Or(s.Headroom, s.Room)) // a disk that is not monitored has only Room
}

func size(bytes int64) string {
	if bytes < 1<<20 {
		return fmt.Sprintf("%d KiB", (bytes+1023)>>10)
	}
	return fmt.Sprintf("%.1f MiB", float64(bytes)/(1<<20))
}

// CheckNewReplicas returns an error unless the nodes can take the replicas that a change adds: each must be
// reachable and have enough memory and disk space for a copy of the group.
func (s *Survey) CheckNewReplicas(before, after *system.State) error {
	deadline := time.Now().Add(startGrace)
	for {
		err := checkNewReplicas(s.ResponsiveNodes(), before, after)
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

var errUnreachable = errors.New("these nodes would get replicas or votes, but are unreachable")

// groupSizes returns the size of each group's largest replica, in bytes.
func groupSizes(nodes map[string][]status.Status) map[string]int64 {
	sizes := map[string]int64{}
	for _, replicas := range nodes {
		for _, r := range replicas {
			sizes[r.Group] = max(sizes[r.Group], r.Bytes, 1) // even an empty group needs space
		}
	}
	return sizes
}

func checkNewReplicas(nodes map[string][]status.Status, before, after *system.State) error {
	unreachable := map[string]bool{}
	for _, g := range after.Groups {
		was := before.Group(g.Name)
		if was == nil {
			continue // a new group has nothing to copy
		}
		for _, node := range g.Replicas() {
			copied := !slices.Contains(was.Replicas(), node)
			promoted := slices.Contains(g.Voters, node) && !slices.Contains(was.Voters, node)
			if _, up := nodes[node]; !up && (copied || promoted) {
				unreachable[node] = true
			}
		}
	}
	if len(unreachable) > 0 {
		return fmt.Errorf("%w: %s", errUnreachable, strings.Join(slices.Sorted(maps.Keys(unreachable)), ", "))
	}
	return CheckCopies(nodes, before, after)
}

// CheckCopies returns an error unless the reachable nodes have room for the replicas that a change adds. nodes is a
// result of [Survey.Nodes].
func CheckCopies(nodes map[string][]status.Status, before, after *system.State) error {
	added := map[string][]status.Status{}
	for _, g := range after.Groups {
		was := before.Group(g.Name)
		for _, node := range g.Replicas() {
			if was != nil && !slices.Contains(was.Replicas(), node) && len(nodes[node]) > 0 {
				r := nodes[node][0] // any replica's status has the node's memory and disk figures
				r.Group = g.Name
				added[node] = append(added[node], r)
			}
		}
	}
	return checkCapacity(added, groupSizes(nodes), nil)
}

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
	for _, name := range copies {
		r.Group = name
		added = append(added, r)
	}
	return checkCapacity(map[string][]status.Status{node: added}, groupSizes(nodes), nil)
}
