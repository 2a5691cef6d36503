package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/placement"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/appends"
)

// recoveredWithin is how long the recovery may take, and then the return of the lost region. An operator of this program gives
// the next command only when all requests have failed, which alone takes half a minute.
const recoveredWithin = 3 * time.Minute

// recoverRegion takes a region away, as a power failure or a cut does, has its groups go on in the other regions, and takes
// it in again. The region goes on serving clients while it is only cut off. There are no other faults meanwhile: they could
// take away what is left, or change the clocks by which the nodes say what may be lost.
func recoverRegion(r *run, rng *rand.Rand) bool {
	if len(r.plan.regions) < 2 || r.has("wall") || r.has("clock-set") {
		return false
	}
	done, ok := r.faults.alone()
	if !ok {
		return false
	}
	defer done()
	if !r.faults.await(func() bool {
		return r.missing() == nil && r.copied() && r.operator(r.cluster.Names()[0]).NoMigration() == nil
	}) {
		return false
	}
	region := r.plan.regions[rng.IntN(len(r.plan.regions))].Name
	in := r.inRegion(region)
	out := r.others(in...)
	r.watch.split(in)
	back := r.takeAway(region, in, rng)
	split := history.Recovery{Partitioned: r.watch.now(), Rejoined: map[string]time.Duration{}}
	lost, marked := r.recoverGroups(out[0], split.Partitioned)
	r.faults.pause(between(rng, 0, 20*time.Second))
	r.outranks(out[0], in[0])
	split.LossFrom, split.Healed = min(lost, split.Partitioned), r.watch.now()
	split.LastElection = r.watch.returns()
	back()
	var returning sync.WaitGroup
	for _, name := range in {
		returning.Go(func() {
			at := marked(name)
			r.watch.mu.Lock()
			defer r.watch.mu.Unlock()
			split.Rejoined[name] = at
		})
	}
	returning.Wait()
	r.watch.join()
	for r.faults.going() && !r.redundant() {
		r.faults.pause(time.Second)
	}
	if lost != history.Never { // else the other regions had a majority of all groups
		r.splits = append(r.splits, split)
	}
	return true
}

// outranks checks that the recovered group gives higher fencing tokens than the region that is cut off and goes on. A client
// takes the same lock on each side.
func (r *run) outranks(recovered, apart string) {
	token := func(node string) int64 {
		v, err := r.reply(node, "LOCK.ACQUIRE", "fence", node, "1")
		if err != nil || len(v.Elems) == 0 {
			return 0 // the node is off, or the group goes on only on the other side
		}
		return v.Elems[0].Int
	}
	now, old := token(recovered), token(apart)
	if now > 0 && now <= old {
		r.watch.violation("node %s gives the fencing token %d, after the recovery %s gave %d", apart, old, recovered, now)
	}
}

func (r *run) inRegion(region string) (inside []string) {
	for _, name := range r.cluster.Names() {
		if strings.HasPrefix(name, region) {
			inside = append(inside, name)
		}
	}
	return inside
}

// present returns all groups that the cluster has, also those of regions that were added, with the system group first.
func (r *run) present() []string {
	groups := []string{placement.System}
	for _, name := range r.cluster.Names() {
		if n := r.cluster.Node(name); n != nil {
			for _, s := range n.Statuses() {
				if !slices.Contains(groups, s.Group) {
					groups = append(groups, s.Group)
				}
			}
		}
	}
	slices.Sort(groups[1:])
	return groups
}

// fewEntries: a replica that lacks no more entries than this counts as up to date.
const fewEntries = 50

// copied reports whether each region has the latest data of all groups.
func (r *run) copied() bool {
	last, copies := map[string]uint64{}, map[[2]string]uint64{}
	for _, region := range r.plan.regions {
		for _, name := range r.inRegion(region.Name) {
			if n := r.cluster.Node(name); n != nil {
				for _, s := range n.Statuses() {
					at := [2]string{region.Name, s.Group}
					last[s.Group], copies[at] = max(last[s.Group], s.Applied), max(copies[at], s.Applied)
				}
			}
		}
	}
	for _, region := range r.plan.regions {
		for _, group := range r.present() {
			if applied := copies[[2]string{region.Name, group}]; applied == 0 || applied+fewEntries < last[group] {
				return false
			}
		}
	}
	return true
}

// redundant reports whether every group survives the loss of any disk. A group that was just recovered has fewer voters, and
// one whose nodes came back with empty disks still counts the lost ones.
func (r *run) redundant() bool {
	for _, group := range r.present() {
		leader := r.cluster.Leader(group)
		if leader == "" {
			return false
		}
		// Only the leader surely knows the voters: a replica that catches up may still be a voter in an old entry.
		voters, here := r.status(leader, group).Voters, 0
		for _, name := range voters {
			// A replica without the last change of the voters does not help to elect a leader by it.
			if s := r.status(name, group); s.Leader == leader && slices.Equal(s.Voters, voters) {
				here++
			}
		}
		if here-1 <= len(voters)/2 {
			return false
		}
	}
	return true
}

// status returns the state of a group's replica on a node, or an empty one if there is none.
func (r *run) status(node, name string) (none group.Status) {
	if n := r.cluster.Node(node); n != nil {
		for _, s := range n.Statuses() {
			if s.Group == name {
				return s
			}
		}
	}
	return none
}

// takeAway takes a region with its nodes away. back returns them to the others.
func (r *run) takeAway(region string, in []string, rng *rand.Rand) (back func()) {
	if rng.IntN(2) == 0 {
		for _, other := range r.plan.regions {
			if other.Name != region {
				r.cluster.Net.Cut(region, other.Name)
			}
		}
		return r.cluster.Net.HealAll
	}
	r.hold(in)
	for _, name := range in {
		r.crash(name)
	}
	return func() {
		for _, name := range in {
			if rng.IntN(3) == 0 {
				r.wipe(name)
			}
		}
		r.release(in)
	}
}

// recoverGroups has every group without a majority go on, the system group first, until all groups take writes. It returns the
// earliest moment after which writes may be lost, as the nodes announce it. marked waits until a node has the recovered
// state, and returns when.
func (r *run) recoverGroups(through string, cut time.Duration) (lost time.Duration, marked func(node string) time.Duration) {
	lost = history.Never
	writes, _ := marks(r.watch.now())
	time.Sleep(noticed)
	r.until(func() error {
		var errs []error
		for _, group := range r.present() {
			lossFrom, err := r.operator(through).Recover(group, func(string) { r.watch.recovers(group) })
			errs = append(errs, err)
			switch since := r.watch.now() - time.Since(lossFrom); {
			case group == placement.System || lossFrom.IsZero():
			case since > cut-idle:
				lost = min(lost, since)
			default:
				lost = min(lost, cut-underWay)
			}
		}
		return errors.Join(append(errs, r.expect(through, writes, "OK"))...)
	})
	// The first values may still be on their way to the nodes that are apart.
	value := r.watch.now()
	writes, reads := marks(value)
	r.until(func() error { return r.expect(through, writes, "OK") })
	return lost, func(node string) time.Duration {
		r.until(func() error {
			if err := r.forgotten(node); err != nil {
				return err
			}
			if r.expect(node, reads, value.String()) == nil {
				return nil
			}
			// A write of the first value whose outcome is unknown may have been executed after the second one.
			return errors.Join(r.expect(through, writes, "OK"), r.expect(node, reads, value.String()))
		})
		return r.watch.now()
	}
}

// forgotten returns an error while a node uses replicas from before the recovery. Some groups have no keys, but sessions.
func (r *run) forgotten(node string) error {
	if n := r.cluster.Node(node); n != nil {
		for _, s := range n.Statuses() {
			if r.watch.outdated(s.Group, s.Replica) {
				return fmt.Errorf("node %s uses replica %s of group %s from before the recovery", node, s.Replica, s.Group)
			}
		}
	}
	return nil
}

// marks returns commands that write a value to keys of all groups, and that read them.
func marks(value time.Duration) (writes, reads [][]string) {
	for _, prefix := range []string{"claims:", "merges:", "queue:", "stream:", "h:", "last", appends.Everywhere, appends.Ordinary, ""} { // those with a region of their own, or spread over all
		for i := range 20 {
			key := fmt.Sprint(prefix, "mark:", i)
			writes, reads = append(writes, []string{"SET", key, value.String()}), append(reads, []string{"GET", key})
		}
	}
	return writes, reads
}

const (
	// noticed is how long it takes at most until the nodes that are left know that they have lost their leader.
	noticed = 5 * time.Second
	// idle is how long before the cut the last write to a group was if it has no keys that are in use.
	idle = 5 * time.Second
	// underWay is how long before the cut the first write to such a group may have been acknowledged that the other regions
	// never got.
	underWay = time.Second
)

// until repeats something until it succeeds.
func (r *run) until(do func() error) {
	for end := time.Now().Add(recoveredWithin); ; time.Sleep(20 * time.Millisecond) {
		err := do()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			r.watch.violation("after a recovery: %v", err)
			return
		}
	}
}

// expect sends commands to a node, and returns an error if one of them has another reply than the wanted one.
func (r *run) expect(node string, commands [][]string, want string) error {
	replies, err := r.replies(node, commands)
	if err != nil {
		return err
	}
	for i, v := range replies {
		if v.Str != want {
			return fmt.Errorf("node %s replies to %v: %v", node, commands[i], v)
		}
	}
	return nil
}
