package rebalance

import (
	"time"

	"phonond/fsm/system"
)

// silenceThreshold is how long a node must be silent to count as down. A leader polls ten times per election timeout.
const silenceThreshold = 3 * time.Second

// watch is what the system group's leader has observed of the nodes. It starts empty in each term, so that a new
// leader can prolong the delay but never shorten it.
type watch struct {
	term  uint64
	nodes map[string]*sighting
	// outage is when a large part of the cluster was last down. The delay starts again from there, or the nodes that
	// return last would be replaced at once.
	outage time.Time
}

// sighting is what is known of one run of a node.
type sighting struct {
	incarnation uint64
	heard       time.Time // when any node last heard from it, or when the leader began to watch it
	steady      time.Time // since when it has answered the leader at every check; zero if it does not answer
}

// observe records one check. contact holds the time since each node last answered the leader, if it ever has. It
// returns the nodes that do not answer.
func (w *watch) observe(s *system.State, contact map[string]time.Duration, now time.Time) (silent []string) {
	known := w.nodes
	w.nodes = make(map[string]*sighting, len(s.Nodes))
	for _, node := range s.Nodes {
		n := known[node.ID]
		if n == nil || n.incarnation != node.Incarnation {
			n = &sighting{incarnation: node.Incarnation, heard: now}
		}
		w.nodes[node.ID] = n
		age, ok := contact[node.ID]
		if ok {
			w.hear(node.ID, now.Add(-age))
		}
		switch {
		case !ok || age > silenceThreshold:
			n.steady = time.Time{}
			silent = append(silent, node.ID)
		case n.steady.IsZero():
			n.steady = now
		}
	}
	return silent
}

// hear records that some node heard from the given one.
func (w *watch) hear(id string, at time.Time) {
	if n := w.nodes[id]; n != nil && at.After(n.heard) {
		n.heard = at
	}
}

// silence returns for how long a node's silence counts towards the delay.
func (w *watch) silence(id string, now time.Time) time.Duration {
	return min(now.Sub(w.nodes[id].heard), now.Sub(w.outage))
}

// unchanged reports whether the given nodes are still members of s, and have not started again.
func (w *watch) unchanged(s *system.State, ids []string) bool {
	for _, id := range ids {
		if node := s.Node(id); node == nil || node.Incarnation != w.nodes[id].incarnation {
			return false
		}
	}
	return true
}
