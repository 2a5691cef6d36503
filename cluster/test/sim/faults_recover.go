package sim

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/appendworkload"
)

// recoveredWithin is the time limit for a recovery, and again for the return of the lost region. The simulated
// operator sends the next command only after all requests have failed, which alone takes half a minute.
const recoveredWithin = 3 * time.Minute

// recoverRegion loses a random region, usually during a migration, a change of membership or a repair.
func recoverRegion(r *run, rng *rand.Rand) bool {
	if len(r.plan.regions) < 2 || r.has("wall") || r.has("clock-set") {
		return false
	}
	loss := regionLoss{region: pick(rng, r.plan.regions).Name, partition: rng.IntN(2) == 0}
	switch rng.IntN(8) {
	case 0, 1, 2:
		loss.leadUp = func() { r.migrateUntilStep(rng, r.anyNode(rng), maxSurvivorLag) }
	case 3, 4:
		loss.leadUp = func() { r.changeGoalUntilStep(rng) }
	case 5:
		loss.repairs = r.plan.repairAfter > 0 && len(r.nodes) > 2
	}
	return r.recoverFrom(rng, loss)
}

// regionLoss says how a region is lost. The functions may be nil.
type regionLoss struct {
	region     string
	partition  bool   // its nodes keep running
	leadUp     func() // starts a procedure, and returns at the step at which the region is to be lost
	repairs    bool   // it is lost while the cluster repairs itself
	recovering func() // called between the loss and the recovery
}

// recoverFrom crashes or partitions a region, recovers its groups in the other regions, and brings it back. A
// partitioned region keeps serving its clients. No fault but a [disturbance] runs meanwhile: others could destroy the
// remaining replicas, or change the clocks that date the announced loss window.
func (r *run) recoverFrom(rng *rand.Rand, loss regionLoss) bool {
	done, ok := r.nemesis.exclusive()
	if !ok {
		return false
	}
	defer done()
	if !r.nemesis.await(func() bool { return r.allReady() == nil && r.caughtUp() }) {
		return false
	}
	in := r.inRegion(loss.region)
	out := r.others(in...)
	before := r.monitor.repairs.state()
	complete := r.monitor.now()
	laggards := r.beforeLoss(rng, out, loss)
	r.monitor.regionLost(in)
	back := r.loseRegion(loss, in, rng)
	split := history.Recovery{Partitioned: r.monitor.now(), Rejoined: map[string]time.Duration{}}
	r.release(laggards)
	migrates := before.Migration != nil || r.monitor.repairs.state().LastMigration != before.LastMigration
	time.Sleep(leaderLossNoticed)
	if loss.recovering != nil {
		loss.recovering()
	}
	other := newDisturbance(r, rng, loss)
	lost, marked := r.recoverGroups(out[0], complete, other)
	other.reach(recovered)
	if migrates {
		r.nemesis.note(recoveredInMigration)
		if rng.IntN(4) == 0 {
			_, _ = r.operator(out[0])("PHONON.PLACE", "CANCEL") // the migration may have finished
		}
	}
	r.nemesis.pause(between(rng, 0, r.plan.regionOutage))
	other.wait()
	r.checkFencing(out[0], in[0])
	if !loss.partition && rng.IntN(3) > 0 {
		back = r.bootWithoutLink(rng, loss.region, back)
	}
	split.LossFrom, split.Healed = min(lost, split.Partitioned), r.monitor.now()
	split.LastElection = r.monitor.regionReturning()
	back()
	other.reach(returning)
	var rejoining sync.WaitGroup
	for _, name := range in {
		rejoining.Go(func() {
			at := marked(name)
			r.monitor.mu.Lock()
			defer r.monitor.mu.Unlock()
			split.Rejoined[name] = at
		})
	}
	rejoining.Wait()
	other.wait()
	groups := r.monitor.regionRejoined()
	if !migrates { // otherwise any key may have been in a recovered group
		r.until(func() (err error) {
			split.Spared, err = r.suite.SparedKeys(r.operator(out[0]), groups)
			return err
		})
	}
	r.nemesis.await(r.redundant)
	if lost != history.Never { // otherwise the checkers allow no loss: none was announced, or no group recovered
		r.recoveries = append(r.recoveries, split)
	}
	return true
}

// recoveredInMigration counts, among the faults, the losses of a region during a migration.
const recoveredInMigration = "recover-in-migration"

// maxSurvivorLag is how long a survivor may be down before the loss of a region. A migration waits longer for a
// replica outside its target's region.
const maxSurvivorLag = 4 * time.Second

// beforeLoss leads up to the loss of a region. It may crash a node, which the caller must release.
func (r *run) beforeLoss(rng *rand.Rand, survivors []string, loss regionLoss) (laggards []string) {
	switch {
	case loss.repairs:
		laggards = []string{r.anyNode(rng)}
	case rng.IntN(3) == 0:
		laggards = []string{pick(rng, survivors)}
	}
	r.hold(laggards)
	r.endAll(laggards, r.crash)
	switch {
	case loss.repairs:
		r.awaitConfiguration(rng, r.plan.repairAfter+maxSurvivorLag, recoveredInRepair)
	case loss.leadUp != nil:
		loss.leadUp()
	case laggards != nil:
		r.nemesis.pause(between(rng, 0, maxSurvivorLag))
	}
	return laggards
}

// These count, among the faults, the losses of a region during a change of membership and during a repair, the
// recoveries that claim no loss, and the regions that have booted without their link.
const (
	recoveredInChange = "recover-in-change"
	recoveredInRepair = "recover-in-repair"
	recoveredLossless = "recover-lossless"
	bootedWithoutLink = "boot-without-link"
)

// changeGoalUntilStep switches to the other survival goal, and returns at a step of the membership changes.
func (r *run) changeGoalUntilStep(rng *rand.Rand) {
	goal := placement.GoalRegion
	if r.monitor.repairs.state().Goal == string(goal) {
		goal = placement.GoalNode
	}
	if _, err := r.operator(r.anyNode(rng))("PHONON.REGION", "SURVIVE", string(goal), "FORCE"); err == nil {
		r.awaitConfiguration(rng, maxSurvivorLag, recoveredInChange)
	}
}

// awaitConfiguration returns at the instant at which a leader has stored one of the next configurations, and has not
// sent it yet. It then counts the kind of fault.
func (r *run) awaitConfiguration(rng *rand.Rand, limit time.Duration, kind string) {
	if r.nemesis.awaitEvent(limit, func(event string) bool { return event == configurationStored && rng.IntN(4) == 0 }) != "" {
		r.nemesis.note(kind)
	}
}

// bootWithoutLink starts the nodes of a region that has lost power, while it has no link to the others, and checks that
// they serve nothing. The returned function repairs the link.
func (r *run) bootWithoutLink(rng *rand.Rand, region string, boot func()) (link func()) {
	r.cutRegion(region)
	boot()
	r.nemesis.note(bootedWithoutLink)
	for end := time.Now().Add(between(rng, leaderLossNoticed, 2*leaderLossNoticed)); time.Now().Before(end); time.Sleep(pollInterval) {
		for _, group := range r.allGroups() {
			for _, name := range r.inRegion(region) {
				if r.status(name, group).Serving {
					r.monitor.violation("node %s serves group %s, although its region has booted without a link", name, group)
				}
			}
		}
	}
	return r.cluster.Net.HealAll
}

func (r *run) cutRegion(region string) {
	for _, other := range r.plan.regions {
		if other.Name != region {
			r.cluster.Net.Cut(region, other.Name)
		}
	}
}

// checkFencing checks that a recovered group issues higher fencing tokens than the partitioned region that
// keeps serving. It acquires the same lock on both sides.
func (r *run) checkFencing(recovered, partitioned string) {
	token := func(node string) int64 {
		v, err := r.reply(node, "LOCK.ACQUIRE", "fence", node, "1")
		if err != nil || len(v.Elems) == 0 {
			return 0 // the node is down, or the group has no quorum on this side of the partition
		}
		return v.Elems[0].Int
	}
	now, old := token(recovered), token(partitioned)
	if now > 0 && now <= old {
		r.monitor.violation("partitioned node %s issued fencing token %d, not below the recovered node %s's token %d",
			partitioned, old, recovered, now)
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

// allGroups returns all groups of the cluster, including those of added regions, with the system group first.
func (r *run) allGroups() []string {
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

// maxLag is the number of entries by which a replica may lag and still count as up to date.
const maxLag = 50

// caughtUp reports whether every region has an up-to-date replica of every group.
func (r *run) caughtUp() bool {
	last := map[string]uint64{}
	copies := map[[2]string]uint64{}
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
		for _, group := range r.allGroups() {
			if applied := copies[[2]string{region.Name, group}]; applied == 0 || applied+maxLag < last[group] {
				return false
			}
		}
	}
	return true
}

// redundant reports whether every group survives the loss of any one disk. A group that was just recovered has
// fewer voters, and one whose nodes came back with empty disks still counts the lost replicas as voters.
func (r *run) redundant() bool {
	for _, group := range r.allGroups() {
		leader := r.cluster.Leader(group)
		if leader == "" {
			return false
		}
		// Only the leader's configuration is certainly current: a lagging replica may still see itself as a
		// voter.
		latest := r.status(leader, group)
		voters, here := latest.Voters, 0
		for _, name := range voters {
			// A replica that lacks the latest configuration cannot help to elect a leader under it.
			s := r.status(name, group)
			if s.Leader == leader && slices.Equal(s.Voters, voters) && !latest.HasLearner(s.Replica) {
				here++
			}
		}
		if here-1 <= len(voters)/2 {
			return false
		}
	}
	return true
}

// status returns the status of a group's replica on node, or the zero value if there is none.
func (r *run) status(node, name string) (none status.Status) {
	if n := r.cluster.Node(node); n != nil {
		for _, s := range n.Statuses() {
			if s.Group == name {
				return s
			}
		}
	}
	return none
}

// loseRegion partitions or crashes a region, given its nodes. The returned function brings it back.
func (r *run) loseRegion(loss regionLoss, in []string, rng *rand.Rand) (back func()) {
	if loss.partition {
		r.cutRegion(loss.region)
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

// recoverGroups force-recovers every group without a quorum, the system group first, until all groups accept
// writes. It returns the earliest time from which the nodes say that writes may be lost, and a function that
// waits until a node has the recovered state and returns that time. Until cut, the survivors received all entries.
func (r *run) recoverGroups(
	through string, cut time.Duration, other *disturbance,
) (lost time.Duration, marked func(node string) time.Duration) {
	lost = history.Never
	writes, _ := markers(r.monitor.now())
	r.until(func() error {
		var errs []error
		for _, group := range r.allGroups() {
			lossFrom, err := r.operator(through).Recover(group, func(from string, lossless bool) {
				r.monitor.groupRecovered(group, lossless)
				other.interruptCommand(from)
				if lossless {
					r.nemesis.note(recoveredLossless)
					other.returnLink(group)
				}
			})
			r.onSeed.Store(nil)
			other.wait()
			errs = append(errs, err)
			switch since := r.monitor.now() - time.Since(lossFrom); {
			case group == placement.System || lossFrom.IsZero():
			case since > cut-idleAfter:
				lost = min(lost, since)
			default:
				lost = min(lost, cut-replicationLag)
			}
		}
		return errors.Join(append(errs, r.expect(through, writes, "OK"))...)
	})
	// Write a second set of marker values: the first may still be in flight to the lost region.
	value := r.monitor.now()
	writes, reads := markers(value)
	r.until(func() error { return r.expect(through, writes, "OK") })
	return lost, func(node string) time.Duration {
		r.until(func() error {
			if err := r.droppedOldReplicas(node); err != nil {
				return err
			}
			if r.expect(node, reads, value.String()) == nil {
				return nil
			}
			// Write the markers again: an earlier write with an unknown outcome may have overwritten them.
			return errors.Join(r.expect(through, writes, "OK"), r.expect(node, reads, value.String()))
		})
		return r.monitor.now()
	}
}

// droppedOldReplicas returns an error while node uses a replica from before the recovery. Reading marker keys
// cannot detect that in groups that hold only sessions.
func (r *run) droppedOldReplicas(node string) error {
	if n := r.cluster.Node(node); n != nil {
		for _, s := range n.Statuses() {
			if r.monitor.outdated(s.Group, s.Replica) {
				return fmt.Errorf("node %s uses replica %s of group %s from before the recovery", node, s.Replica, s.Group)
			}
		}
	}
	return nil
}

// markers returns commands that write value to keys in all groups, and commands that read them.
func markers(value time.Duration) (writes, reads [][]string) {
	// These prefixes may have their own placement rule.
	prefixes := []string{"claims:", "merges:", "queue:", "stream:", "h:", appendworkload.Everywhere, appendworkload.Ordinary, ""}
	for _, prefix := range prefixes {
		for i := range 20 {
			key := fmt.Sprint(prefix, "mark:", i)
			writes = append(writes, []string{"SET", key, value.String()})
			reads = append(reads, []string{"GET", key})
		}
	}
	return writes, reads
}

const (
	// leaderLossNoticed is the longest it takes the surviving nodes to notice that their leader is gone.
	leaderLossNoticed = 5 * time.Second
	// A group counts as idle if its last write was more than idleAfter before the partition.
	idleAfter = 5 * time.Second
	// replicationLag is how long before the partition an idle group can have acknowledged a write that never
	// reached the other regions.
	replicationLag = time.Second
)

// until retries do until it succeeds, and reports a violation after recoveredWithin.
func (r *run) until(do func() error) {
	for end := time.Now().Add(recoveredWithin); ; time.Sleep(20 * time.Millisecond) {
		if err := do(); err == nil {
			return
		} else if time.Now().After(end) {
			r.monitor.violation("the cluster does not serve: %v", err)
		}
	}
}

// expect sends commands to node, and returns an error unless every reply is want.
func (r *run) expect(node string, commands [][]string, want string) error {
	replies, err := r.replies(node, commands)
	if err != nil {
		return err
	}
	for i, v := range replies {
		if v.Str != want {
			return fmt.Errorf("unexpected reply from node %s to %v: %v", node, commands[i], v)
		}
	}
	return nil
}
