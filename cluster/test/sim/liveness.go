package sim

import (
	"math/rand/v2"
	"slices"
	"time"
)

// persistent counts, among the faults, the liveness checks that had a faulty node.
const persistent = "persistent"

// relayed counts, among the faults, the liveness checks that had failed links.
const relayed = "persistent-links"

// checkLiveness gives as many nodes a permanent fault as the groups' quorums allow, and checks that all others serve
// their clients. It calls endFaults just before, so that the cluster has no time to repair itself. Most checks
// follow a power failure, so that the nodes have nothing but their disks. Half of them give up some data groups, so
// that a group that can spare no voter does not shield the others, and then ask the rest only for a serving leader.
//
// A faulty node fails towards all others alike. In half of the checks, links between the healthy nodes fail too, so that
// they depend on a relay.
func (r *run) checkLiveness(rng *rand.Rand, endFaults func()) {
	defer r.messages.Disrupt()()
	all := r.cluster.Names()
	current := slices.DeleteFunc(r.cluster.Names(), func(name string) bool { return r.cluster.Node(name) == nil })
	r.hold(all)
	if rng.IntN(3) > 0 {
		r.endAll(all, r.crash)
	}
	endFaults()
	time.Sleep(time.Millisecond) // the faults undo what they have done
	var faulty []string
	abandoned := shuffled(rng, r.groups()[1:])[:rng.IntN(2)*(1+rng.IntN(len(r.plan.regions)))]
	for _, name := range shuffled(rng, current) { // the quorums must make do with the nodes that were down
		if more := append(faulty, name); r.monitor.hasQuorums(more, abandoned) {
			faulty = more
		}
	}
	healthy := r.others(faulty...)
	r.release(healthy)
	defer r.release(faulty)
	for _, name := range faulty {
		switch kind := rng.IntN(7); kind {
		case 0:
			r.crash(name)
		case 1:
			r.nodes[name].trackFault(diskHangs, 1)
			r.nodes[name].disk.Stall()
			defer r.nodes[name].trackFault(diskHangs, -1)
			defer r.nodes[name].disk.Resume()
		case 5:
			defer r.blockDials(name, blockInbound)()
		case 6:
			defer r.blockDials(name, blockOutbound)()
		default:
			for i, l := range links([]string{name}, r.others(name)) {
				if i%2 != kind-2 { // one direction, or both
					defer r.cluster.Net.CutOneWay(l[0], l[1])()
				}
			}
		}
	}
	// A node that has lost its disk or is leaving cannot be relied on as a relay.
	relays := slices.DeleteFunc(slices.Clone(healthy), func(name string) bool { return !r.monitor.holdsMetadata(name) })
	if rng.IntN(2) == 0 && len(healthy) > 2 && len(relays) > 0 && r.wiping.TryLock() {
		defer r.wiping.Unlock()
		defer r.failLinksAround(rng, relays[rng.IntN(len(relays))], healthy)()
		r.nemesis.note(relayed)
	}
	r.event("faults persist", faulty)
	if faulty != nil {
		r.nemesis.note(persistent)
	}
	r.awaitProgress(faulty, abandoned)
}

// awaitProgress checks that the healthy nodes serve their clients, for as long as the groups that are not abandoned have
// quorums without the faulty nodes.
func (r *run) awaitProgress(faulty, abandoned []string) {
	healthy := r.others(faulty...)
	end := time.Now().Add(availableWithin)
	for _, name := range healthy {
		for r.monitor.hasQuorums(faulty, abandoned) {
			writes, _ := markers(r.monitor.now())
			err := r.haveLeaders(abandoned...)
			if err == nil && r.monitor.hasQuorums(faulty, nil) {
				err = r.expect(name, writes, "OK")
			}
			if err == nil {
				break
			} else if time.Now().After(end) {
				r.monitor.violation("no progress with a quorum: %v are connected and healthy for %v, without %v: %v",
					healthy, availableWithin, faulty, err)
			}
			// A region that has restarted on its own waits for the operator. A node that has left cannot vouch for another.
			vouches := func(other string) bool { return regionOf(other) != regionOf(name) && r.monitor.holdsMetadata(other) }
			if !slices.ContainsFunc(healthy, vouches) {
				_, _ = r.operator(name)("PHONON.NODE", "PROCEED")
			}
			time.Sleep(200 * time.Millisecond)
		}
	}
}
