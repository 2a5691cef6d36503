// Package clock finds out what time of day it is. It trusts no single wall clock: a time is right if more than half of
// the clocks that the nodes report agree on it.
package clock

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MaxSkew is by how much a clock may differ from the time of the majority, besides the error of the measurement.
	MaxSkew = 500 * time.Millisecond
	// reportMaxAge is how long a node's answer counts.
	reportMaxAge = 30 * time.Second
)

// Report is what a node reports of its clock.
type Report struct {
	Wall   int64            `json:"wall"`             // its wall clock, Unix ms
	Groups map[string]int64 `json:"groups,omitempty"` // the time of day in the groups that it leads, Unix ms
}

// Clocks compares the wall clocks of all nodes.
type Clocks struct {
	node   string
	uptime func() time.Duration

	mu       sync.Mutex
	nodes    []string // of the cluster
	readings map[string]reading
	latest   atomic.Pointer[Comparison]
}

// New returns the clocks as seen from a node. uptime is a clock of this node that nobody sets, and that goes on while the
// machine sleeps.
func New(node string, uptime func() time.Duration) *Clocks {
	c := &Clocks{node: node, uptime: uptime, nodes: []string{node}, readings: map[string]reading{}}
	c.latest.Store(&Comparison{})
	return c
}

// SetNodes says which nodes the cluster has.
func (c *Clocks) SetNodes(nodes []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = slices.Sorted(slices.Values(nodes))
	c.refresh()
}

// Record stores the answer of a node, which may be this one. asked is this node's uptime when it sent the question.
func (c *Clocks) Record(node string, a Report, asked time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readings[node] = c.readings[node].next(newReading(a, asked, c.uptime()))
	c.refresh()
}

// refresh compares the readings. The lock is held.
func (c *Clocks) refresh() {
	now := c.uptime()
	maps.DeleteFunc(c.readings, func(_ string, r reading) bool { return now-r.at > reportMaxAge })
	c.latest.Store(compare(c.node, c.nodes, c.readings, c.latest.Load()))
}

// Comparison returns what the last comparison has found.
func (c *Clocks) Comparison() *Comparison { return c.latest.Load() }

// Now returns the time of day by the majority, in Unix ms. ok is false if no time has a majority.
func (c *Clocks) Now() (ms int64, ok bool) {
	f := c.latest.Load()
	return (f.zero + c.uptime()).Milliseconds(), f.Agreed
}

// Time returns the time of day that a leader's entry carries, in Unix ms. last is what the group's own time is at this
// moment if nobody corrects it.
func (c *Clocks) Time(last int64) int64 { return c.latest.Load().time(c.uptime(), last) }
