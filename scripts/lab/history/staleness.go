package history

import (
	"maps"
	"slices"
	"time"
)

// observation records that a client of node wrote or read a key, in a request that lasted from call to ret.
type observation struct {
	node      string
	call, ret time.Duration
}

// staleRead is a value that stayed cached for too long. It counts as one read that lasts while the value is
// overdue.
type staleRead struct {
	observation
	key  string
	due  []observation // the later writes of key that had to invalidate the value
	text string
}

// allowedBy reports whether the recoveries explain s: either its node could still serve the old state, or every
// newer value that it missed may be lost.
func (s *staleRead) allowedBy(recoveries []Recovery) bool {
	recoveries = slices.DeleteFunc(slices.Clone(recoveries), func(r Recovery) bool {
		return r.Spared[s.key] || s.ret < r.Partitioned
	})
	if slices.ContainsFunc(recoveries, func(r Recovery) bool { return r.ServesOldState(s.node, s.call) }) {
		return true
	}
	for _, o := range s.due {
		if !slices.ContainsFunc(recoveries, func(r Recovery) bool { return r.InLossWindow(o.node, o.call, o.ret) }) {
			return false
		}
	}
	return true
}

// Keys returns the keys that the workload has written or is writing.
func (c *CacheWorkload) Keys() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.keys))
}

// Violations returns the stale reads that the recoveries do not explain.
func (c *CacheWorkload) Violations(recoveries ...Recovery) (violations []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, s := range c.stale {
		if !s.allowedBy(recoveries) {
			violations = append(violations, s.text)
		}
	}
	return violations
}
