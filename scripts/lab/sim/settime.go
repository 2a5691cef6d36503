package sim

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

// walls has the errors of all wall clocks. They stay until the end of the run, but for those that all clocks have in common.
type walls struct {
	mu     sync.Mutex
	own    map[string]time.Duration
	common time.Duration
}

// setWall sets the error of one wall clock.
func (r *run) setWall(name string, ahead time.Duration) {
	r.walls.mu.Lock()
	defer r.walls.mu.Unlock()
	r.walls.own[name] = ahead
	r.cluster.SetWall(name, ahead+r.walls.common)
}

// setWalls sets all wall clocks ahead by the same time, beside their own errors.
func (r *run) setWalls(ahead time.Duration) {
	r.walls.mu.Lock()
	defer r.walls.mu.Unlock()
	r.walls.common = ahead
	for _, name := range r.cluster.Names() {
		r.cluster.SetWall(name, ahead+r.walls.own[name])
	}
}

// oldReadings is how long after a correction of the clocks a node may still go by what other nodes have reported before.
const oldReadings = 30 * time.Second

// setTime sets all clocks ahead for a while, as a wrong time server does. The time of day in the groups follows them, and stays
// wrong. So an operator has to set it right, as with "phononctl clock set --yes".
func setTime(r *run, rng *rand.Rand) bool {
	if !r.timing.TryLock() {
		return false
	}
	defer r.timing.Unlock()
	ahead := between(rng, time.Minute, 2*time.Hour)
	r.watch.allowAhead(ahead)
	r.setWalls(ahead)
	r.faults.pause(between(rng, 0, 30*time.Second))
	r.setWalls(0)
	corrected, unsure := time.Now(), false
	err := r.persist(rng, func() error {
		if unsure = r.has("wall") && !r.faults.going(); unsure { // nobody may ever know which clocks are right
			return nil
		}
		_, err := r.operator(r.anyNode(rng))("PHONON.CLOCK", "SET")
		switch {
		case err != nil:
			return err
		case time.Since(corrected) < oldReadings:
			return fmt.Errorf("the clocks were corrected %v ago", time.Since(corrected))
		}
		return r.wrongTime()
	})
	switch {
	case err != nil:
		r.watch.violation("the time of day cannot be set: %v", err)
	case !unsure:
		r.watch.allowAhead(0)
	}
	return true
}

// wrongTime returns an error if the time of day of a group is ahead, or if the group has no leader that knows it. A group without
// entries of clients has no time.
func (r *run) wrongTime() error {
	for _, name := range r.cluster.Names() {
		n := r.cluster.Node(name)
		if n == nil {
			continue
		}
		for _, s := range n.Statuses() {
			if at, ok := n.Time(s.Group); ok && time.Until(at) > maxFast {
				return fmt.Errorf("group %s: the time of day is %v ahead", s.Group, time.Until(at))
			}
		}
	}
	return r.led()
}
