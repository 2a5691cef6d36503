package history

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"
)

// observation records that a client of node wrote or read value, in a request that lasted from call to ret.
type observation struct {
	node      string
	call, ret time.Duration
	value     int
}

// staleRead is a read that returned an older value than it had to. A cached value counts as one read that lasts
// while the value is overdue.
type staleRead struct {
	observation
	key  string
	due  []observation // the observations of key that the read had to reflect
	text string
}

// allowedBy reports whether the recoveries explain s: either its node could still serve the old state, or every
// newer value that it missed may be lost.
func (s *staleRead) allowedBy(recoveries []Recovery) bool {
	recoveries = slices.DeleteFunc(slices.Clone(recoveries), func(r Recovery) bool { return r.Spared[s.key] || s.ret < r.Partitioned })
	if slices.ContainsFunc(recoveries, func(r Recovery) bool { return r.ServesOldState(s.node, s.call) }) {
		return true
	}
	missed := false
	for _, o := range s.due {
		if o.value <= s.value {
			continue
		}
		if !slices.ContainsFunc(recoveries, func(r Recovery) bool { return r.InLossWindow(o.node, o.call, o.ret) }) {
			return false
		}
		missed = true
	}
	return missed
}

// stalenessLog is the part that the workloads which check their own reads share. They only record stale reads,
// because a recovery's windows are not known until it has ended.
type stalenessLog struct {
	mu    sync.Mutex // also guards the fields of the embedding workload
	keys  map[string]bool
	stale []*staleRead
}

// writing records that key is about to be written. l.mu must be held.
func (l *stalenessLog) writing(key string) {
	if l.keys == nil {
		l.keys = map[string]bool{}
	}
	l.keys[key] = true
}

// report records a stale read. l.mu must be held.
func (l *stalenessLog) report(key string, read observation, due []observation, format string, args ...any) {
	l.stale = append(l.stale, &staleRead{read, key, due, fmt.Sprintf(format, args...)})
}

// Keys returns the keys that the workload has written or is writing.
func (l *stalenessLog) Keys() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.keys))
}

// Violations returns the stale reads that the recoveries do not explain.
func (l *stalenessLog) Violations(recoveries ...Recovery) (violations []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.stale {
		if !s.allowedBy(recoveries) {
			violations = append(violations, s.text)
		}
	}
	return violations
}
