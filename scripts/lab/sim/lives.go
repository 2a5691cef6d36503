package sim

import (
	"maps"
	"slices"
	"time"

	"phonond/cluster/placement"
)

// generation identifies a group between two recoveries. Each recovery starts a new generation with new
// replicas; the terms and indexes of different generations are unrelated.
type life struct {
	group  string
	number int
}

// generations assigns each replica to a recovery generation: the current one when the replica is first seen.
// Nodes in a lost region still run the earlier generations. A replica that they open while they rejoin may
// belong to either, so it is compared with no other until all nodes know the current generations.
type lives struct {
	replicas  map[[2]string]life // by group and replica name
	now       map[string]int     // the current generation of each group
	before    map[string]int     // the generations when the region was lost
	apart     []string
	returning bool
	led       time.Duration // when a leader was last elected in the lost region
}

func newLives() lives { return lives{replicas: map[[2]string]life{}, now: map[string]int{}} }

func (l *lives) of(group, replica string) life {
	key := [2]string{group, replica}
	at, ok := l.replicas[key]
	if !ok {
		at = life{group, l.now[group]}
		if slices.Contains(l.apart, placement.ReplicaNode(replica)) {
			if l.returning {
				return life{group + " " + replica, 0}
			}
			at.number = l.before[group]
		}
		l.replicas[key] = at
	}
	return at
}

// regionLost is called before a region is taken away, groupRecovered before a group is recovered without it,
// regionReturning before it is brought back, and regionRejoined when all nodes know the recovered groups.
func (w *watch) split(apart []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lives.apart, w.lives.before = apart, maps.Clone(w.lives.now)
}

func (w *watch) recovers(group string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lives.now[group]++
}

func (w *watch) returns() (led time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lives.returning = true
	return w.lives.led
}

func (w *watch) join() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lives.apart, w.lives.returning = nil, false
}

// outdated reports whether a replica belongs to an earlier generation of its group.
func (w *watch) outdated(group, replica string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	at := w.lives.of(group, replica)
	return at.group == group && at.number < w.lives.now[group]
}
