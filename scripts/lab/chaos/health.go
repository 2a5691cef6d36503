package chaos

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// ailment is a fault of a node whose process exists.
type ailment string

// The ailments. A slow node still works. With any other ailment a node is useless to its groups,
// and clients cannot expect replies from it if silent returns true.
const (
	stopped ailment = "stopped"
	cutOff  ailment = "cut off"
	hung    ailment = "hung"
	full    ailment = "full"
	failing ailment = "failing"
	slow    ailment = "slow"
	leaving ailment = "leaving"
)

// silent reports whether a node with this ailment may leave clients without replies.
func (a ailment) silent() bool { return a == stopped || a == cutOff || a == hung }

// excuseOf has the texts with which a process may end itself, by its ailment. A slow disk is no
// reason for that. docs/adr/0011-full-disks.md says why a full disk may be one, in rare cases.
var excuseOf = map[ailment]string{
	stopped: "has hung",
	hung:    "has hung",
	failing: "input/output error",
	full:    "no space left on device",
	leaving: "was removed",
}

// excuseFor is how long after the end of an ailment a process may still end itself because of it.
const excuseFor = 30 * time.Second

// health records the current faults. From them it derives which nodes have to serve clients, which
// may be silent, and which may end themselves. A fault is recorded before it begins, and its end
// after it has ended.
type health struct {
	mu      sync.Mutex
	nodes   map[string]*condition
	groups  map[string][]string // the voters
	dropped map[direction]int
	served  map[seat]time.Time // the seats that have to be served, and since when
	quiet   bool               // true while availability is not measured
}

// condition is the state of a node.
type condition struct {
	ready time.Time // when the process reported that it is ready, zero if it has not
	ails  map[ailment]int
	ended map[ailment]time.Time // the time of the last end of each ailment
}

// seat is a pair of a node and a group: clients use the group through the node.
type seat struct{ node, group string }

func newHealth(nodes []string) *health {
	h := &health{nodes: map[string]*condition{}, groups: map[string][]string{}, dropped: map[direction]int{}, served: map[seat]time.Time{}, quiet: true}
	for _, n := range nodes {
		h.nodes[n] = &condition{ails: map[ailment]int{}, ended: map[ailment]time.Time{}}
	}
	return h
}

// change applies a change, and updates which seats have to be served.
func (h *health) change(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f()
	now := time.Now()
	for group := range h.groups {
		for node := range h.nodes {
			s := seat{node, group}
			_, before := h.served[s]
			switch after := !h.quiet && h.ought(s); {
			case after && !before:
				h.served[s] = now
			case !after:
				delete(h.served, s)
			}
		}
	}
}

// ought reports whether a node must be able to serve a group. For that the node must be well, and
// must reach every voter that can lead, and at least one. A voter can lead if it is well and
// reaches enough well voters for a majority, itself included. Two nodes reach each other only if
// both directions work.
func (h *health) ought(s seat) bool {
	voters := h.groups[s.group]
	leaders := 0
	for _, leader := range voters {
		follow := 0
		for _, v := range voters {
			if h.well(leader) && h.well(v) && h.joined(leader, v) {
				follow++
			}
		}
		if follow <= len(voters)/2 {
			continue
		}
		if !h.joined(s.node, leader) {
			return false
		}
		leaders++
	}
	return leaders > 0 && h.well(s.node)
}

// well reports whether a node can work for its groups.
func (h *health) well(node string) bool {
	c := h.nodes[node]
	for a, n := range c.ails {
		if n > 0 && a != slow {
			return false
		}
	}
	return !c.ready.IsZero()
}

func (h *health) joined(a, b string) bool {
	return h.dropped[direction{a, b}] == 0 && h.dropped[direction{b, a}] == 0
}

func (h *health) setGroups(voters map[string][]string) {
	h.change(func() { h.groups = maps.Clone(voters) })
}

// groupOf returns a group in which a node is a voter, preferably that of its own region, "" if there is none.
func (h *health) groupOf(node, region string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if slices.Contains(h.groups[region], node) {
		return region
	}
	for _, group := range slices.Sorted(maps.Keys(h.groups)) {
		if slices.Contains(h.groups[group], node) {
			return group
		}
	}
	return ""
}

func (h *health) setReady(node string, ready bool) {
	h.change(func() {
		h.nodes[node].ready = time.Time{}
		if ready {
			h.nodes[node].ready = time.Now()
		}
	})
}

func (h *health) setQuiet(quiet bool) { h.change(func() { h.quiet = quiet }) }

// ail records that a node has an ailment. It ends when recover was called as often.
func (h *health) ail(node string, a ailment) {
	h.change(func() { h.nodes[node].ails[a]++ })
}

func (h *health) recover(node string, a ailment) {
	h.change(func() {
		c := h.nodes[node]
		if c.ails[a]--; c.ails[a] == 0 {
			c.ended[a] = time.Now()
		}
	})
}

// drop records that messages between nodes are lost; by is 1 at the beginning of a fault, and -1 at
// its end.
func (h *health) drop(list []direction, by int) {
	h.change(func() {
		for _, d := range list {
			h.dropped[d] += by
		}
	})
}

// since returns the time since which a seat has to be served. ok is false if it does not have to
// be.
func (h *health) since(s seat) (time.Time, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	t, ok := h.served[s]
	return t, ok
}

// silentSince reports whether a node had a reason to be silent at any time since start.
func (h *health) silentSince(node string, start time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.nodes[node]
	for a, n := range c.ails {
		if a.silent() && (n > 0 || c.ended[a].After(start)) {
			return true
		}
	}
	return false
}

// readySince reports whether the node's process was ready at a moment, and has not been replaced
// since.
func (h *health) readySince(node string, at time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.nodes[node]
	return !c.ready.IsZero() && c.ready.Before(at)
}

// isReady reports whether the node's process has reported that it is ready, whatever else is wrong.
func (h *health) isReady(node string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.nodes[node].ready.IsZero()
}

// excuses returns the texts with which a node's process may end itself now, none if there is no
// reason.
func (h *health) excuses(node string) (list []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for a, text := range excuseOf {
		if h.nodes[node].lately(a) {
			list = append(list, text)
		}
	}
	return list
}

// mayBeLate reports whether a node may take longer to stop than it is allowed, because it waits for
// its disk or was itself paused.
func (h *health) mayBeLate(node string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.nodes[node]
	return c.lately(slow) || c.lately(hung) || c.lately(stopped)
}

// lately reports whether a node has an ailment, or had it a moment ago.
func (c *condition) lately(a ailment) bool {
	return c.ails[a] > 0 || time.Since(c.ended[a]) < excuseFor
}

// allWell reports whether a node has no ailment.
func (h *health) allWell(node string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.well(node)
}
