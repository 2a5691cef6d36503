package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"phonond/cluster/internal/placement"
	"phonond/cluster/test/sim/generator"
)

// cutOneLink fails the link between two nodes or regions, for long enough that it is relayed. Some links flap.
func cutOneLink(r *run, rng *rand.Rand) bool {
	one := []string{r.target(rng)}
	other := shuffled(rng, r.others(one...))[:1]
	if regions := shuffled(rng, slices.Clone(r.plan.regions)); len(regions) > 2 && rng.IntN(2) == 0 {
		one, other = r.inRegion(regions[0].Name), r.inRegion(regions[1].Name)
	}
	for n := 1 + perhaps(rng, 1, 4); n > 0 && r.nemesis.active(); n-- {
		heal := r.failLinks(rng, one, other)
		r.nemesis.pause(between(rng, 2*time.Second, 20*time.Second))
		heal()
		r.nemesis.pause(between(rng, 0, 15*time.Second))
	}
	return true
}

// failLinks fails the links between two sets of nodes, all in one of the ways in which a link can fail.
func (r *run) failLinks(rng *rand.Rand, one, other []string) (heal func()) {
	net := r.cluster.Net
	if rng.IntN(2) == 0 {
		one, other = other, one
	}
	how := shuffled(rng, []struct {
		name string
		fail func(from, to string) (undo func())
	}{{"cut", net.Cut}, {"cut one way", net.CutOneWay}, {"refuse", net.Refuse}, {"drop large packets", net.DropLarge}})[0]
	on := fmt.Sprint(one, " to ", other)
	r.event(how.name, on)
	var heals []func()
	for _, a := range one {
		for _, b := range other {
			heals = append(heals, how.fail(a, b))
		}
	}
	return func() { r.healLinks(on, heals) }
}

func (r *run) healLinks(on string, heals []func()) {
	r.event("heal", on)
	for _, heal := range heals {
		heal()
	}
}

// A firewallRule returns the dialler and the acceptor of the streams that a node's firewall drops.
type firewallRule func(node, peer string) (from, to string)

func blockInbound(node, peer string) (from, to string)  { return peer, node }
func blockOutbound(node, peer string) (from, to string) { return node, peer }

// firewall returns a fault in which a node can only dial, or only be dialled. In half of the cases it is the only
// fault, and the other nodes must serve.
func firewall(rule firewallRule) func(*run, *rand.Rand) bool {
	return func(r *run, rng *rand.Rand) bool {
		alone := rng.IntN(2) == 0
		if alone {
			done, ok := r.nemesis.exclusive()
			if !ok {
				return false
			}
			defer done()
		}
		victim := r.target(rng)
		defer r.blockDials(victim, rule)()
		r.nemesis.pause(outage(rng))
		if alone && r.nemesis.active() {
			r.awaitProgress([]string{victim}, nil)
		}
		return true
	}
}

// blockDials applies a firewall rule between a node and all others.
func (r *run) blockDials(node string, rule firewallRule) (heal func()) {
	from, to := rule(node, "all")
	r.event("block dials", from+" to "+to)
	var heals []func()
	for _, peer := range r.others(node) {
		heals = append(heals, r.cluster.Net.BlockDials(rule(node, peer)))
	}
	return func() { r.healLinks(node, heals) }
}

// holdsMetadata reports whether a node has a replica of the current system group on its disk, and so is a member.
func (w *monitor) holdsMetadata(node string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	for at, g := range w.groups {
		if at.group != placement.System || at.number < w.generations.current[at.group] {
			continue
		}
		for id, stored := range g.stored {
			if stored != nil && !g.lost[id] && placement.ReplicaNode(id) == node {
				return true
			}
		}
	}
	return false
}

// failLinksAround fails some links between the given nodes, but none of the relay's.
func (r *run) failLinksAround(rng *rand.Rand, relay string, nodes []string) (heal func()) {
	rest := shuffled(rng, slices.DeleteFunc(slices.Clone(nodes), func(name string) bool { return name == relay }))
	at := 1 + rng.IntN(len(rest)-1)
	return r.failLinks(rng, rest[:at], rest[at:][:1+rng.IntN(len(rest)-at)])
}

// maxSnapshotCut bounds the wait of [loseLeaderAfterSnapshot] for the log to be compacted.
const maxSnapshotCut = 12 * time.Second

// loseLeaderAfterSnapshot partitions a follower until it needs a snapshot, and then lets only some of its streams
// through, so that the snapshot may overtake the leader's heartbeats. As soon as it is stored, the leader loses power.
// The others must elect a new one.
func loseLeaderAfterSnapshot(r *run, rng *rand.Rand) bool {
	d := r.plan.limits.SnapshotInterval + 2*time.Second
	net := r.cluster.Net
	if d > maxSnapshotCut || len(r.nodes) < 3 {
		return false
	}
	done, ok := r.nemesis.exclusive()
	if !ok {
		return false
	}
	defer done()
	group := cmp.Or(r.witness.Owners[generator.Tags[0]], pick(rng, r.groups()[1:]))
	leader := r.cluster.Leader(group)
	if leader == "" {
		return false
	}
	victim := pick(rng, r.others(leader))
	defer net.HealAll()
	r.event("cut until a snapshot is needed", victim)
	for _, other := range r.others(victim) { // not from the clients, whose calls must be answered in time
		net.Cut(victim, other)
	}
	time.Sleep(d)
	net.HealAll()
	for _, other := range r.others(victim) {
		net.Reset(victim, other)
		net.HangStreams(victim, other, rng)
	}
	if r.monitor.triggers.await(maxSnapshotCut, nil, func(event string) bool {
		return event == snapshotInstalled
	}) != victim {
		return false
	}
	lost := []string{leader}
	net.HealAll()
	net.Isolate(leader)
	r.hold(lost)
	defer r.release(lost)
	r.crash(leader)
	r.awaitProgress(lost, slices.DeleteFunc(r.groups()[1:], func(name string) bool { return name == group }))
	return true
}
