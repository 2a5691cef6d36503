// Package clocksync determines the cluster wall time. It trusts no single node's clock: a time is accepted only if
// a majority of the reporting nodes agree on it. Group leaders record that time in their entries, and the admin
// commands report clock skew. The package never sets a machine's clock, and TTLs never depend on it.
package clocksync

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// MaxSkew is how far a clock may deviate from the majority's time, in addition to the measurement error.
	MaxSkew = 500 * time.Millisecond
	// reportMaxAge is how long a node's report stays valid.
	reportMaxAge = 30 * time.Second
)

// Report is a node's reading of its own clocks.
type Report struct {
	Wall int64 `json:"wall"` // the node's wall clock, in Unix ms
	// Groups holds the cluster wall time of each group that the node leads, in Unix ms.
	Groups map[string]int64 `json:"groups,omitempty"`
}

// Clocks compares the wall clocks of all nodes.
type Clocks struct {
	node   string
	uptime func() time.Duration

	mu       sync.Mutex
	nodes    []string // all nodes of the cluster
	readings map[string]reading
	latest   atomic.Pointer[Comparison]
}

// New returns the Clocks of the given node. uptime must be a monotonic clock that keeps running while the
// machine is suspended.
func New(node string, uptime func() time.Duration) *Clocks {
	c := &Clocks{node: node, uptime: uptime, nodes: []string{node}, readings: map[string]reading{}}
	c.latest.Store(&Comparison{})
	return c
}

// SetNodes sets the nodes of the cluster.
func (c *Clocks) SetNodes(nodes []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = slices.Sorted(slices.Values(nodes))
	c.refresh()
}

// Record stores the report of a node, which may be this one. asked is this node's uptime when it sent the
// request.
func (c *Clocks) Record(node string, a Report, asked time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.readings[node] = c.readings[node].next(newReading(a, asked, c.uptime()))
	c.refresh()
}

// refresh drops stale readings and compares the rest. c.mu must be held.
func (c *Clocks) refresh() {
	now := c.uptime()
	maps.DeleteFunc(c.readings, func(_ string, r reading) bool { return now-r.at > reportMaxAge })
	c.latest.Store(compare(c.node, c.nodes, c.readings, c.latest.Load()))
}

// Comparison returns the result of the latest comparison.
func (c *Clocks) Comparison() *Comparison { return c.latest.Load() }

// Now returns the majority's wall-clock time in Unix ms. ok is false if there is no majority.
func (c *Clocks) Now() (ms int64, ok bool) {
	f := c.latest.Load()
	return (f.zero + c.uptime()).Milliseconds(), f.Agreed
}

// Time returns the wall-clock time that a leader should record in an entry, in Unix ms. last is the time that
// the group would record if it just continued from its earlier entries.
func (c *Clocks) Time(last int64) int64 { return c.latest.Load().time(c.uptime(), last) }
