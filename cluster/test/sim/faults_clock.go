package sim

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// wallOffsets holds the offsets of the wall clocks. A node's own offset lasts for the rest of the run; the
// common one is temporary.
type wallOffsets struct {
	mu     sync.Mutex
	own    map[string]time.Duration
	common time.Duration
}

// setWall sets a node's own wall clock offset.
func (r *run) setWall(name string, ahead time.Duration) {
	r.wallOffsets.mu.Lock()
	defer r.wallOffsets.mu.Unlock()
	r.wallOffsets.own[name] = ahead
	r.cluster.SetWall(name, ahead+r.wallOffsets.common)
}

// setWalls sets the offset that all wall clocks have in addition to their own.
func (r *run) setWalls(ahead time.Duration) {
	r.wallOffsets.mu.Lock()
	defer r.wallOffsets.mu.Unlock()
	r.wallOffsets.common = ahead
	for _, name := range r.cluster.Names() {
		r.cluster.SetWall(name, ahead+r.wallOffsets.own[name])
	}
}

// staleClockReports is how long after the clocks are corrected a node may still use readings that its peers
// reported before.
const staleClockReports = 30 * time.Second

// setTime sets all clocks ahead for a while, as a faulty time server does. The cluster wall time follows and
// stays wrong, so an operator must correct it, as with "phononctl clock set --yes".
func setTime(r *run, rng *rand.Rand) bool {
	if !r.settingClocks.TryLock() {
		return false
	}
	defer r.settingClocks.Unlock()
	ahead := between(rng, time.Minute, 2*time.Hour)
	r.monitor.allowAhead(ahead)
	r.setWalls(ahead)
	r.nemesis.pause(between(rng, 0, 30*time.Second))
	r.setWalls(0)
	corrected, unsure := time.Now(), false
	err := r.retry(rng, func() error {
		unsure = r.has("wall") && !r.nemesis.active()
		if unsure { // while nodes have individual clock offsets, the correct time may be unknowable
			return nil
		}
		_, err := r.operator(r.anyNode(rng))("PHONON.CLOCK", "SET")
		switch {
		case err != nil:
			return err
		case time.Since(corrected) < staleClockReports:
			return fmt.Errorf("the clocks were corrected only %v ago; nodes may still use old readings", time.Since(corrected))
		}
		return r.checkWallTime()
	})
	switch {
	case err != nil:
		r.monitor.violation("cannot correct the cluster wall time: %v", err)
	case !unsure:
		r.monitor.allowAhead(0)
	}
	return true
}

// checkWallTime returns an error if a group's wall time is ahead, or if a group has no leader. A group without
// client entries has no wall time.
func (r *run) checkWallTime() error {
	for _, name := range r.cluster.Names() {
		n := r.cluster.Node(name)
		if n == nil {
			continue
		}
		for _, s := range n.Statuses() {
			if at, ok := n.Time(s.Group); ok && time.Until(at) > maxWallSkew {
				return fmt.Errorf("group %s: wall time is %v ahead", s.Group, time.Until(at))
			}
		}
	}
	return r.haveLeaders()
}
