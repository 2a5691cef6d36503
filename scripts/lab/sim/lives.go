package sim

import (
	"maps"
	"slices"
	"time"

	"phonond/cluster/placement"
)

// life identifies a group between two recoveries. Each recovery begins a new life with new replicas. The entries and terms of
// two lives have nothing to do with each other.
type life struct {
	group  string
	number int
}

// lives finds out which life a replica belongs to: the present one when the replica is first seen. But the nodes of a region
// that is apart still know the lives from before. A replica that they open while they return may belong to either: it is
// compared with no other until all know the present lives.
type lives struct {
	replicas  map[[2]string]life // by the names of group and replica
	now       map[string]int     // the present life of each group
	before    map[string]int     // the same when the region was taken away
	apart     []string
	returning bool
	led       time.Duration // when a node apart began to lead a group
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

// split is called before a region is taken away, recovers before a group goes on without it, returns before the region is
// given back, and join when all nodes know the recovered groups.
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

// outdated reports whether a replica is from an earlier life of its group.
func (w *watch) outdated(group, replica string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	at := w.lives.of(group, replica)
	return at.group == group && at.number < w.lives.now[group]
}
