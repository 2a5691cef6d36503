package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/placement"
)

// repairedWithin is the time limit for a repair, beyond repair_after, and again for its reversal. The delay starts
// again when the leadership of the system group returns to its home region.
const repairedWithin = 2 * time.Minute

// killForLong keeps a node down for longer than repair_after, in half of the cases among other faults.
func killForLong(r *run, rng *rand.Rand) bool {
	if len(r.nodes) < 3 {
		return false
	}
	if rng.IntN(2) == 0 {
		return checkRepair(r, rng)
	}
	return straggling(func(r *run, rng *rand.Rand) bool {
		r.keepDown([]string{r.target(rng)}, r.crash, r.plan.repairAfter+between(rng, 0, 20*time.Second))
		return true
	})(r, rng)
}

// checkRepair crashes or isolates a node until the cluster has repaired itself, and checks each step and the result.
// No other faults run meanwhile, because they may rightly prevent a repair.
func checkRepair(r *run, rng *rand.Rand) bool {
	done, ok := r.nemesis.exclusive()
	if !ok {
		return false
	}
	defer done()
	if !r.nemesis.await(func() bool { return r.allReady() == nil && r.asPlanned(nil) && r.redundant() }) {
		return false
	}
	victim, watch := r.target(rng), &r.monitor.repairs
	await := func(what string, limit time.Duration, dead ...string) {
		for end := time.Now().Add(limit); !r.asPlanned(dead); time.Sleep(pollInterval) {
			if time.Now().After(end) {
				r.monitor.violation("%s of node %s has not completed after %v: %s", what, victim, limit, watch.state().Encode())
			}
		}
	}
	watch.expect(victim)
	back := func() { r.release([]string{victim}) }
	r.event("dead", victim)
	if rng.IntN(2) == 0 {
		r.hold([]string{victim})
		r.crash(victim)
	} else {
		for _, other := range r.others(victim) { // clients still reach it
			r.cluster.Net.Cut(victim, other)
		}
		back = r.cluster.Net.HealAll
	}
	await("the repair", r.plan.repairAfter+repairedWithin, victim)
	watch.expect("")
	r.checkGoal(victim)
	back()
	if rng.IntN(2) == 0 { // otherwise the next faults meet the return
		await("the return", repairedWithin)
	}
	return true
}

// asPlanned reports whether repair may act, exactly the given nodes are dead, and every group has its planned members.
func (r *run) asPlanned(dead []string) bool {
	s := r.monitor.repairs.state()
	if metadata.RepairSuspended(s) != "" || !slices.Equal(metadata.DeadNodes(s), dead) {
		return false
	}
	for _, g := range s.Groups {
		leader := r.cluster.Leader(g.Name)
		if leader == "" {
			return false
		}
		if status := r.status(leader, g.Name); !status.Settled || !metadata.MembersMatch(s, g.Name, status.Members()) {
			return false
		}
	}
	return true
}

// checkGoal checks that the groups meet the survival goal without a dead node, as far as the other nodes allow.
func (r *run) checkGoal(dead string) {
	s := r.monitor.repairs.state()
	regions := map[string]bool{}
	for _, name := range r.others(dead) {
		regions[regionOf(name)] = true
	}
	for _, g := range s.Groups {
		t := toleranceWithout(g.Voters, dead)
		misses := t.Nodes < 1 && len(r.nodes) > 3 || s.Goal == string(placement.GoalRegion) && len(regions) >= 3 && len(t.Fatal) > 0
		if metadata.Paired(s) { // only a node of the same region may take the vote
			misses = t.Nodes < 1 && len(r.inRegion(regionOf(dead))) > 2 || placement.QuorumRegion(g.Voters, regionOf) != ""
		}
		if misses {
			r.monitor.violation("group %s misses the goal %s after the repair of node %s, with the voters %v",
				g.Name, s.Goal, dead, g.Voters)
		}
	}
}
