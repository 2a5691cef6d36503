package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/group"
	"phonond/cluster/placement"
	"phonond/scripts/harness/clustertest"
	"phonond/scripts/harness/simdisk"
	"phonond/scripts/lab/history/appendworkload"
	"phonond/scripts/lab/history/suite"
)

// The limits of a run.
const (
	minFaultPhase = 20 * time.Second // the duration of the fault phase
	maxFaultPhase = 90 * time.Second
	maxGap        = 6 * time.Second // the longest time between the starts of two faults
)

// plan holds the choices that the seed makes before the run starts.
type plan struct {
	regions           []clustertest.Region
	goal              placement.Goal
	keys              placement.Default // the default placement of keys
	reads             string            // the read mode: quorum or lease
	everywhere        []string          // the read-everywhere prefixes
	store             simdisk.Kind
	interRegionRTT    time.Duration // the round-trip time between regions
	intraRegionRTT    time.Duration // the round-trip time within a region
	clients           int
	orderOnly         bool // true if only the list-append workload runs
	faultPhase        time.Duration
	gap               time.Duration // the longest time between the starts of two faults
	faults            []fault       // the fault kinds of this run
	heldLevel         int           // the feature level at which the fault "upgrade-hold" starts the cluster
	limits            group.Limits
	leaderReturnDelay time.Duration
	thinkTime         time.Duration // the longest pause of a client between two operations
}

// shapes lists the topologies that seeds choose from, as the number of nodes per region.
var shapes = []string{"2+2", "2+2", "2+2", "2+2+1", "2+2+1", "2+1+1", "1+1+1", "3+2", "3", "1+1"}

func makePlan(o Options) (plan, error) {
	rng := suite.Rand(o.Seed, "plan")
	p := plan{
		goal:              placement.GoalNode,
		store:             []simdisk.Kind{simdisk.Bolt, simdisk.WAL}[rng.IntN(2)],
		interRegionRTT:    between(rng, time.Millisecond, 150*time.Millisecond),
		intraRegionRTT:    between(rng, 0, 5*time.Millisecond),
		clients:           3 + rng.IntN(4),
		faultPhase:        between(rng, minFaultPhase, maxFaultPhase),
		gap:               between(rng, time.Second, maxGap),
		limits:            randomLimits(rng),
		leaderReturnDelay: between(rng, time.Second, 30*time.Second),
		thinkTime:         between(rng, 20*time.Millisecond, 400*time.Millisecond),
	}
	if p.orderOnly = o.Workload == OrderWorkload; !p.orderOnly && o.Workload != "" {
		return p, fmt.Errorf("unknown workload %q", o.Workload)
	}
	shape := shapes[rng.IntN(len(shapes))]
	if o.Shape != "" {
		shape = o.Shape
	}
	for i, n := range strings.Split(shape, "+") {
		r := clustertest.Region{Name: []string{"east", "west", "north"}[i]}
		if _, err := fmt.Sscan(n, &r.Nodes); err != nil {
			return p, fmt.Errorf("shape %q: %w", shape, err)
		}
		p.regions = append(p.regions, r)
	}
	if shape == "2+2+1" && rng.IntN(2) == 0 {
		p.goal = placement.GoalRegion
	}
	if o.Store != "" {
		p.store = simdisk.Kind(o.Store)
	}
	// These choices use their own random sources, so that the seed's other choices stay unchanged.
	p.keys = []placement.Default{placement.DefaultPrimary, placement.DefaultSpread, placement.DefaultSpread}[suite.Rand(o.Seed, "keys").IntN(3)]
	p.reads = []string{config.ReadsQuorum, config.ReadsLease}[suite.Rand(o.Seed, "reads").IntN(2)]
	p.everywhere = append([]string{suite.FreshPrefix, appendworkload.Everywhere}, [][]string{{}, {"h:"}, {"cached:", "near:"}, {"claims:", "merges:", "h:"}}[suite.Rand(o.Seed, "everywhere").IntN(4)]...)
	if suite.Rand(o.Seed, "restored everywhere").IntN(2) == 0 {
		p.everywhere = append(p.everywhere, savedPrefix)
	}
	p.heldLevel = heldLevels[suite.Rand(o.Seed, "held level").IntN(len(heldLevels))]
	var err error
	p.faults, err = pickFaults(rng, o.Faults)
	return p, err
}

// randomLimits returns limits with frequent snapshots, so that a replica usually needs one after a short
// outage.
func randomLimits(rng *rand.Rand) group.Limits {
	l := group.DefaultLimits()
	l.SnapshotInterval = between(rng, 100*time.Millisecond, 20*time.Second)
	l.SnapshotEntries = 1 + rng.Int64N(200)
	l.TrailingBytes, l.TrailingEntries = 1, 1+rng.Uint64N(60)
	if l.SnapshotEntries%4 > 0 { // in three runs of four, retain no log for replicas that were briefly down
		l.CatchUpBytes = 0
	}
	return l
}

// pickFaults returns the named fault kinds or, if only is empty, between one and six random ones.
func pickFaults(rng *rand.Rand, only []string) ([]fault, error) {
	if len(only) == 0 {
		n := 1
		if rng.IntN(4) > 0 {
			n = 2 + rng.IntN(5)
		}
		var picked []fault
		for _, i := range rng.Perm(len(faults))[:n] {
			picked = append(picked, faults[i])
		}
		return picked, nil
	}
	var picked []fault
	for _, name := range only {
		i := slices.IndexFunc(faults, func(f fault) bool { return f.name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown fault %q", name)
		}
		picked = append(picked, faults[i])
	}
	return picked, nil
}

func (p plan) String() string {
	var shape, kinds []string
	for _, r := range p.regions {
		shape = append(shape, fmt.Sprint(r.Nodes))
	}
	for _, f := range p.faults {
		kinds = append(kinds, f.name)
	}
	return fmt.Sprintf("%s nodes, goal %s, keys %s, everywhere %v, reads %s, %s, RTT %v, %d clients, %s for %v", strings.Join(shape, "+"), p.goal, p.keys, p.everywhere, p.reads, p.store,
		p.interRegionRTT.Round(time.Millisecond), p.clients, strings.Join(kinds, " and "), p.faultPhase.Round(time.Second))
}
