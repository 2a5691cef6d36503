package sim

import (
	"maps"
	"slices"
	"time"

	"phonond/cluster/internal/placement"
)

// generation identifies a group between two recoveries. Each recovery starts a new generation with new
// replicas; the terms and indexes of different generations are unrelated.
type generation struct {
	group  string
	number int
}

// generations assigns each replica to a recovery generation: the current one when the replica is first seen.
// Nodes in a lost region still run the earlier generations. A replica that they open while they rejoin may
// belong to either, so it is compared with no other until all nodes know the current generations.
type generations struct {
	replicas     map[[2]string]generation // the recovery generation of each replica, by group and replica name
	current      map[string]int           // the current recovery generation of each group; each recovery starts a new one
	before       map[string]int           // each group's recovery generation at the time the region was lost
	lossless     map[string]bool          // by group: whether its latest recovery claims that nothing is lost
	lost         []string
	returning    bool
	lastElection time.Duration // when a leader was last elected in the lost region
}

func newGenerations() generations {
	return generations{replicas: map[[2]string]generation{}, current: map[string]int{}, lossless: map[string]bool{}}
}

func (l *generations) of(group, replica string) generation {
	key := [2]string{group, replica}
	at, ok := l.replicas[key]
	if !ok {
		at = generation{group: group, number: l.current[group]}
		if slices.Contains(l.lost, placement.ReplicaNode(replica)) {
			if l.returning {
				return generation{group: group + " " + replica, number: 0}
			}
			at.number = l.before[group]
		}
		l.replicas[key] = at
	}
	return at
}

// regionLost is called before a region is taken away, groupRecovered before a group is recovered without it,
// regionReturning before it is brought back, and regionRejoined when all nodes know the recovered groups.
func (w *monitor) regionLost(lost []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.generations.lost, w.generations.before = lost, maps.Clone(w.generations.current)
}

func (w *monitor) groupRecovered(group string, lossless bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.generations.current[group]++
	w.generations.lossless[group] = lossless
}

// seeded is called when a group restarts from a replica. If the recovery claims no loss, that replica must have every
// entry that its generation has applied, or ever applies.
func (w *monitor) seeded(group, replica string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if g := w.group(group, replica); w.generations.lossless[group] {
		g.heir = replica
		w.checkHeir(group, g, g.committed[g.applied])
	}
}

// checkHeir checks that a recovery that claims no loss has kept a committed entry. The caller holds mu.
func (w *monitor) checkHeir(group string, g *groupState, at position) {
	if g.heir != "" && at.index > g.snapshotted[g.heir] && g.stored[g.heir][at.index] != at {
		w.violation("group %s: the recovery from replica %s claims no loss, but lacks committed entry %d of term %d",
			group, g.heir, at.index, at.term)
	}
}

func (w *monitor) regionReturning() (led time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.generations.returning = true
	return w.generations.lastElection
}

// regionRejoined returns the groups that were recovered without the region.
func (w *monitor) regionRejoined() (recovered []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.generations.lost = nil
	w.generations.returning = false
	for group, number := range w.generations.current {
		if number > w.generations.before[group] {
			recovered = append(recovered, group)
		}
	}
	return recovered
}

// isLost reports whether a node is in a lost region, and has not rejoined.
func (w *monitor) isLost(node string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Contains(w.generations.lost, node)
}

// outdated reports whether a replica dates from before the last forced recovery of its group.
func (w *monitor) outdated(group, replica string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	at := w.generations.of(group, replica)
	return at.group == group && at.number < w.generations.current[group]
}
