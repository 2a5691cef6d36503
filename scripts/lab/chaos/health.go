package chaos

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// impairment is the effect of a fault on a node whose process exists.
type impairment string

// The effects of faults on a node. Only a slow node still counts toward a quorum.
const (
	stopped      impairment = "stopped"
	disconnected impairment = "disconnected"
	hung         impairment = "hung"
	full         impairment = "full"
	failing      impairment = "failing"
	slow         impairment = "slow"
	leaving      impairment = "leaving"
)

// silent reports whether a node with this impairment may fail to reply to clients.
func (a impairment) silent() bool { return a == stopped || a == disconnected || a == hung }

// fatalReasons maps an impairment to a substring of the fatal error that it may cause. A slow disk must not
// cause one. docs/develop/adr/0011-full-disks.md explains why a full disk occasionally may.
var fatalReasons = map[impairment]string{
	stopped: "has hung",
	hung:    "has hung",
	failing: "input/output error",
	full:    "no space left on device",
	leaving: "was removed",
}

// fatalGrace is how long after a fault has ended it may still cause a process to exit.
const fatalGrace = 30 * time.Second

// health tracks the active faults, and derives which nodes must serve clients, which may be silent, and which
// may exit. A fault is recorded before it starts, and cleared after it has ended.
type health struct {
	mu      sync.Mutex
	nodes   map[string]*condition
	groups  map[string][]string // the voters of each group
	dropped map[direction]int
	served  map[accessPath]time.Time // the (node, group) pairs that must currently be available, and since when
	quiet   bool                     // set while availability is not measured
}

// condition is the state of a node.
type condition struct {
	ready       time.Time // when the process reported ready, or zero
	impairments map[impairment]int
	ended       map[impairment]time.Time // when each impairment last ended
}

// accessPath is a node and a Raft group that clients reach through that node.
type accessPath struct{ node, group string }

func newHealth(nodes []string) *health {
	h := &health{
		nodes:   map[string]*condition{},
		groups:  map[string][]string{},
		dropped: map[direction]int{},
		served:  map[accessPath]time.Time{},
		quiet:   true,
	}
	for _, n := range nodes {
		h.nodes[n] = &condition{impairments: map[impairment]int{}, ended: map[impairment]time.Time{}}
	}
	return h
}

// change calls f, and then recomputes which groups must be available through which nodes.
func (h *health) change(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f()
	now := time.Now()
	for group := range h.groups {
		for node := range h.nodes {
			s := accessPath{node: node, group: group}
			_, before := h.served[s]
			switch after := !h.quiet && h.mustServe(s); {
			case after && !before:
				h.served[s] = now
			case !after:
				delete(h.served, s)
			}
		}
	}
}

// mustServe reports whether a group must be available through a node. That requires a healthy node, at least
// one potential leader, and that the node reaches all potential leaders: healthy voters that reach a quorum of
// healthy voters, themselves included.
func (h *health) mustServe(s accessPath) bool {
	voters := h.groups[s.group]
	leaders := 0
	for _, leader := range voters {
		follow := 0
		for _, v := range voters {
			if h.healthy(leader) && h.healthy(v) && h.connected(leader, v) {
				follow++
			}
		}
		if follow <= len(voters)/2 {
			continue
		}
		if !h.connected(s.node, leader) {
			return false
		}
		leaders++
	}
	return leaders > 0 && h.healthy(s.node)
}

// healthy reports whether a node is ready and at worst slow. h.mu must be held.
func (h *health) healthy(node string) bool {
	c := h.nodes[node]
	for a, n := range c.impairments {
		if n > 0 && a != slow {
			return false
		}
	}
	return !c.ready.IsZero()
}

// connected reports whether two nodes reach each other, directly or through one healthy node.
func (h *health) connected(a, b string) bool {
	for relay := range h.nodes {
		if h.healthy(relay) && h.linked(a, relay) && h.linked(relay, b) {
			return true
		}
	}
	return h.linked(a, b)
}

// linked reports whether both directions of a direct link work.
func (h *health) linked(a, b string) bool {
	return h.dropped[direction{a, b}] == 0 && h.dropped[direction{b, a}] == 0
}

func (h *health) setGroups(voters map[string][]string) {
	h.change(func() { h.groups = maps.Clone(voters) })
}

// groupOf returns a group in which node is a voter, preferably its region's group, or "".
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

// impair records an impairment of node. It lasts until a matching call of recover.
func (h *health) impair(node string, a impairment) {
	h.change(func() { h.nodes[node].impairments[a]++ })
}

func (h *health) recover(node string, a impairment) {
	h.change(func() {
		c := h.nodes[node]
		c.impairments[a]--
		if c.impairments[a] == 0 {
			c.ended[a] = time.Now()
		}
	})
}

// drop records packet loss in the listed directions: pass 1 when a fault starts, and -1 when it ends.
func (h *health) drop(list []direction, by int) {
	h.change(func() {
		for _, d := range list {
			h.dropped[d] += by
		}
	})
}

// since returns since when a group must be available through a node, or false if it need not be.
func (h *health) since(s accessPath) (time.Time, bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	t, ok := h.served[s]
	return t, ok
}

// silentSince reports whether a fault has excused the node from replying at any time since start.
func (h *health) silentSince(node string, start time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.nodes[node]
	for a, n := range c.impairments {
		if a.silent() && (n > 0 || c.ended[a].After(start)) {
			return true
		}
	}
	return false
}

// readySince reports whether the node's current process was already ready at the given time.
func (h *health) readySince(node string, at time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.nodes[node]
	return !c.ready.IsZero() && c.ready.Before(at)
}

// isReady reports whether the node's process has reported ready, regardless of impairments.
func (h *health) isReady(node string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return !h.nodes[node].ready.IsZero()
}

// allowedReasons returns substrings of the fatal errors with which the node's process may currently exit.
func (h *health) allowedReasons(node string) (list []string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for a, text := range fatalReasons {
		if h.nodes[node].recently(a) {
			list = append(list, text)
		}
	}
	return list
}

// mayBeLate reports whether a node may exceed its shutdown deadline, because its disk is slow or hung, or it
// was paused.
func (h *health) mayBeLate(node string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	c := h.nodes[node]
	return c.recently(slow) || c.recently(hung) || c.recently(stopped)
}

// recently reports whether the node has impairment a, or had it within fatalGrace.
func (c *condition) recently(a impairment) bool {
	return c.impairments[a] > 0 || time.Since(c.ended[a]) < fatalGrace
}

// isHealthy is like healthy, but acquires h.mu.
func (h *health) isHealthy(node string) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.healthy(node)
}
