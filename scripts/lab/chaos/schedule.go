package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// need is a requirement of a fault that not every machine or topology meets.
type need int

const (
	nothing     need = iota
	spareNode        // requires a quorum that survives the loss of one node
	otherRegion      // requires at least two regions
	tracing          // requires permission to trace processes of the same user
	privileges       // requires network namespaces and mounts, and hence root on Linux
	twoNodes         // requires root and at least two nodes
	threeNodes       // requires root and a quorum that survives the loss of one node
	twoRegions       // requires root and at least two regions
)

// nemesis is a fault kind.
type nemesis struct {
	name  string
	what  string
	needs need
	// single is true if the fault must not be combined with others.
	single bool
	// run starts the fault, waits, and ends it. It also ends the fault if ctx is done early.
	run func(ctx context.Context, s *injection) error
}

// injection is the context of one injected fault.
type injection struct {
	*harness
	rng   *rand.Rand
	alone bool // true if no other fault runs concurrently
}

// nemeses returns all fault kinds.
func nemeses() []*nemesis {
	return slices.Concat(processFaults, networkFaults, diskFaults, memberFaults, recoveryFaults, operatorFaults, otherFaults)
}

// errNoEffect is returned by a fault that another fault kept from taking effect.
var errNoEffect = errors.New("the fault had no effect")

// unmetRequirement returns a requirement of the fault that is not met, or "".
func (n *nemesis) unmetRequirement(o options) string {
	nodes := 0
	for _, r := range o.topology {
		nodes += r.Nodes
	}
	switch {
	case n.needs == tracing && !canTrace():
		return "permission to trace processes"
	case n.needs >= privileges && o.loopback:
		return "namespaces and mounts"
	case n.needs == twoNodes && nodes < 2:
		return "two nodes"
	case (n.needs == threeNodes || n.needs == spareNode) && nodes < 3:
		return "three nodes"
	case (n.needs == twoRegions || n.needs == otherRegion) && len(o.topology) < 2:
		return "two regions"
	case n.name == "leave" && o.goal == "region" && !keepsFiveVoters(o.topology):
		return "nodes for five voters after any one has left"
	}
	return ""
}

// keepsFiveVoters reports whether the goal "region", with at most two voters per region, can do without any one node.
func keepsFiveVoters(topology []proctest.Region) bool {
	voters, lost := 0, 0
	for _, r := range topology {
		voters += min(r.Nodes, 2)
		if r.Nodes <= 2 {
			lost = 1
		}
	}
	return voters-lost >= 5
}

// canTrace reports whether strace may attach to a process that it has not started.
func canTrace() bool {
	scope, err := os.ReadFile("/proc/sys/kernel/yama/ptrace_scope")
	return os.Geteuid() == 0 || err != nil || strings.TrimSpace(string(scope)) == "0"
}

// choose returns the fault kinds that the options select and this machine supports.
func choose(o options) (list []*nemesis, err error) {
	for _, n := range nemeses() {
		lacks := n.unmetRequirement(o)
		wanted := slices.Contains(o.nemeses, n.name)
		if wanted && lacks != "" {
			return nil, fmt.Errorf("-nemeses: %s requires %s", n.name, lacks)
		}
		if lacks == "" && (wanted || o.nemeses == nil) {
			list = append(list, n)
		}
	}
	if o.nemeses != nil && len(list) != len(o.nemeses) {
		return nil, fmt.Errorf("-nemeses: %v contains an unknown or duplicate name", o.nemeses)
	}
	return list, nil
}

// describeNemeses lists the fault kinds for -help.
func describeNemeses() string {
	var b strings.Builder
	for _, n := range nemeses() {
		fmt.Fprintf(&b, "  %-15s %s\n", n.name, n.what)
	}
	return b.String()
}

// After every aloneInRow rounds with one fault, one round combines leastMixed to mostMixed faults.
const (
	aloneInRow = 2
	leastMixed = 2
	mostMixed  = 3
)

// schedule chooses the faults of each round. It samples without replacement, so every kind is used once before
// any repeats.
type schedule struct {
	rng        *rand.Rand
	list       []*nemesis
	mixed      []*nemesis // the fault kinds that can be combined with others
	alone, mix []*nemesis // the fault kinds not yet drawn, for single faults and for combinations
	round      int
}

// planned is a fault and the seed for its random choices.
type planned struct {
	*nemesis
	seed uint64
}

func newSchedule(seed uint64, list []*nemesis) *schedule {
	mixed := slices.DeleteFunc(slices.Clone(list), func(n *nemesis) bool { return n.single })
	return &schedule{rng: rand.New(rand.NewPCG(seed, 0)), list: list, mixed: mixed}
}

// next returns the faults that are injected together.
func (s *schedule) next() []planned {
	pack, from, n := &s.alone, s.list, 1
	s.round++
	if s.round%(aloneInRow+1) == 0 && len(s.mixed) > 1 {
		pack, from, n = &s.mix, s.mixed, min(leastMixed+s.rng.IntN(mostMixed-leastMixed+1), len(s.mixed))
	}
	var plan []planned
	for len(plan) < n {
		if len(*pack) == 0 {
			*pack = slices.Clone(from)
			s.rng.Shuffle(len(*pack), func(i, j int) { (*pack)[i], (*pack)[j] = (*pack)[j], (*pack)[i] })
		}
		next := (*pack)[0]
		*pack = (*pack)[1:]
		if !slices.ContainsFunc(plan, func(p planned) bool { return p.nemesis == next }) {
			plan = append(plan, planned{nemesis: next, seed: s.rng.Uint64()})
		}
	}
	return plan
}

// title joins the names of the planned faults.
func title(plan []planned) string {
	var names []string
	for _, p := range plan {
		names = append(names, p.name)
	}
	return strings.Join(names, " + ")
}

// hold sleeps for the duration of a fault: a random time in the given range, or a fifth of that with -short.
func (s *injection) hold(ctx context.Context, least, most time.Duration) {
	wait(ctx, s.between(least, most))
}

func (s *injection) between(least, most time.Duration) time.Duration {
	d := least + time.Duration(s.rng.Int64N(int64(most-least)))
	if s.o.short {
		d /= 5
	}
	return d
}

// anyNode returns a random node.
func (s *injection) anyNode() *supervisor { return s.supervisors[s.rng.IntN(len(s.supervisors))] }

// some returns a random subset of the nodes, in random order, with the given minimum size.
func (s *injection) some(least int) []*supervisor {
	list := slices.Clone(s.supervisors)
	s.rng.Shuffle(len(list), func(i, j int) { list[i], list[j] = list[j], list[i] })
	least = min(least, len(list))
	return list[:least+s.rng.IntN(len(list)-least+1)]
}

// leader returns a random group and its leader, or a random node if the leader is unknown.
func (s *injection) leader() (k *supervisor, group string) {
	group = s.groups[s.rng.IntN(len(s.groups))]
	if k := s.leaderOf(group); k != nil {
		return k, group
	}
	return s.anyNode(), group
}

// leaderOf returns the leader of group according to the healthy nodes, or nil.
func (r *harness) leaderOf(group string) *supervisor {
	for _, k := range r.supervisors {
		if !r.health.isHealthy(k.node.ID) {
			continue
		}
		if g, err := k.node.Group(group); err == nil && g.Leader != "" {
			return r.supervisor(g.Leader)
		}
	}
	return nil
}

// names returns the names of nodes.
func names(list []*supervisor) string {
	var ids []string
	for _, k := range list {
		ids = append(ids, k.node.ID)
	}
	return strings.Join(ids, ", ")
}
