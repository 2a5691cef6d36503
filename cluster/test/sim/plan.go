package sim

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/placement"
	"phonond/cluster/test/clustertest"
	"phonond/cluster/test/sim/generator"
	"phonond/cluster/test/simdisk"
	"phonond/redisproto/feature"
	"phonond/redisproto/replybudget"
	"phonond/scripts/lab/history/appendworkload"
	"phonond/scripts/lab/history/suite"
)

// The limits of a run.
const (
	minFaultPhase = 8 * time.Second // the duration of the fault phase
	maxFaultPhase = 60 * time.Second
	maxGap        = 6 * time.Second // the longest time between the starts of two faults
)

// plan holds the choices that the seed makes before the run starts.
type plan struct {
	regions                []clustertest.Region
	goal                   placement.Goal
	keys                   config.Placement // the default placement of keys
	reads                  string           // the read mode: quorum or lease
	everywhere             []string         // the read-everywhere prefixes
	store                  simdisk.Kind
	interRegionRTT         time.Duration // the round-trip time between regions
	intraRegionRTT         time.Duration // the round-trip time within a region
	clients                int
	workloads              []string
	faultPhase, minEpisode time.Duration
	gap                    time.Duration // the longest time between the starts of two faults
	faults                 []fault       // the fault kinds of this run
	concurrent             int           // how many faults may overlap
	routine                *routine      // nil in most runs
	regionOutage           time.Duration // the longest that a lost region stays away after the recovery
	firstLevel             int           // the level of the first metadata with "upgrade-hold"; it may have to rise
	limits                 group.Limits
	migration              migration.Limits
	leaderReturnDelay      time.Duration
	repairAfter            time.Duration // 0 turns repair off
	thinkTime              time.Duration // the longest pause of a client between two operations
	burst                  time.Duration // how long the clients hardly pause, around the start of a fault
	expiries               int           // see [fsm.Config]
	readReplyBytes         int64
	packedElements         int
	watchBudget            int64         // replaces [group.Config.WatchBudget], unless 0
	proposerIdle           time.Duration // these three are 0 for the default, which outlasts a run
	receiptTTL, minBackoff time.Duration

	smallAllowances bool               // see [run.shrinkAllowances]
	replyLimits     replybudget.Limits // zero for the default

	scriptTime, syncTime time.Duration // the longest that a script and a write to a healthy disk take
	yieldOdds, stallOdds uint64        // see [replay.Seed]
	maxStall             time.Duration
}

// shapes lists the topologies that seeds choose from, as the number of nodes per region.
var shapes = []string{"2+2", "2+2", "2+2", "2+2+1", "2+2+1", "2+1+1", "1+1+1", "3+2", "3", "1+1"}

// stores lists the values of log_store that seeds choose from.
var stores = []simdisk.Kind{simdisk.Auto, simdisk.Bolt, simdisk.WAL}

func makePlan(o Options) (plan, error) {
	rng := suite.Rand(o.Seed, "plan")
	p := plan{
		goal:              placement.GoalNode,
		store:             stores[rng.IntN(len(stores))],
		interRegionRTT:    between(rng, time.Millisecond, 150*time.Millisecond),
		intraRegionRTT:    between(rng, 0, 5*time.Millisecond),
		clients:           3 + rng.IntN(4),
		faultPhase:        minFaultPhase + logUniform(rng, time.Second, maxFaultPhase-minFaultPhase),
		gap:               logUniform(rng, 500*time.Millisecond, maxGap),
		limits:            randomLimits(rng),
		leaderReturnDelay: between(rng, time.Second, 30*time.Second),
		thinkTime:         between(rng, 20*time.Millisecond, 400*time.Millisecond),
		expiries:          perhaps(rng, 1, 4),
		readReplyBytes:    perhaps[int64](rng, 32, 1024),
		scriptTime:        logUniform(rng, 2*time.Millisecond, 30*time.Millisecond),
		syncTime:          logUniform(rng, 100*time.Microsecond, 10*time.Millisecond),
		yieldOdds:         perhaps[uint64](rng, 2, 100),
		stallOdds:         perhaps[uint64](rng, 100, 10_000),
		concurrent:        []int{1, 2, 3, 3}[rng.IntN(4)],
		regionOutage:      20 * time.Second,
	}
	p.maxStall = time.Duration(p.stallOdds) * 4 * time.Microsecond // the rarer, the longer
	o = p.pickRoutine(suite.Rand(o.Seed, "routine"), o)
	err := p.pickWorkloads(suite.Rand(o.Seed, "workloads"), o.Workloads)
	if err != nil {
		return p, err
	}
	shape := cmp.Or(o.Shape, shapes[rng.IntN(len(shapes))])
	spread := 0 // how many voters fit with two per region
	for i, n := range strings.Split(shape, "+") {
		r := clustertest.Region{Name: []string{"east", "west", "north"}[i%3]}
		r.Nodes, _ = strconv.Atoi(n)
		if r.Nodes < 1 || r.Nodes > 9 || i > 2 || shape == "1" {
			return p, fmt.Errorf("shape %q: want up to three regions of 1 to 9 nodes, and at least two nodes, such as 2+2+1", shape)
		}
		p.regions = append(p.regions, r)
		spread = spread + min(r.Nodes, 2)
	}
	if spread >= placement.MaxVoters && rng.IntN(2) == 0 && (p.routine == nil || !p.routine.recovers) {
		p.goal = placement.GoalRegion
	}
	paired := len(p.regions) == 2 && spread == placement.PairedVoters
	if p.routine != nil {
		if len(p.regions) < 2 {
			return p, fmt.Errorf("shape %q: a routine needs at least two regions", shape)
		}
		p.thinkTime *= routineSlowdown
	}
	p.store = cmp.Or(simdisk.Kind(o.Store), p.store)
	if !slices.Contains(stores, p.store) {
		return p, fmt.Errorf("unknown store %q: want one of %v", o.Store, stores)
	}
	// These choices use their own random sources, so that the seed's other choices stay unchanged.
	p.keys = []config.Placement{config.PlacementPrimary, config.PlacementSpread, config.PlacementSpread}[suite.Rand(o.Seed, "keys").IntN(3)]
	p.reads = []string{config.ReadsQuorum, config.ReadsLease}[suite.Rand(o.Seed, "reads").IntN(2)]
	prefixSets := [][]string{{}, {"h:"}, {"cached:"}, {"claims:", "merges:", "h:"}}
	prefixes := prefixSets[suite.Rand(o.Seed, "everywhere").IntN(len(prefixSets))]
	p.everywhere = append([]string{appendworkload.Everywhere}, prefixes...)
	for _, prefix := range append([]string{savedPrefix}, generator.Tags...) {
		if rng.IntN(3) == 0 {
			p.everywhere = append(p.everywhere, prefix)
		}
	}
	minChunk := int64(16)
	if p.routine != nil && slices.Contains(p.workloads, aggregatesWorkload) {
		// While a routine holds the storers back, the aggregator grows by kilobytes per second. The parts of a value take
		// a round trip each, so tiny ones would need minutes.
		minChunk = 512
	}
	p.migration = randomMigrationLimits(suite.Rand(o.Seed, "migration"), minChunk)
	p.packedElements = perhaps(suite.Rand(o.Seed, "packed"), 2, 6)
	p.watchBudget = perhaps[int64](suite.Rand(o.Seed, "watch budget"), 100, 1000)
	p.smallAllowances = suite.Rand(o.Seed, "allowances").IntN(3) == 0 && slices.Contains(p.workloads, commandsWorkload)
	if rng := suite.Rand(o.Seed, "replies"); rng.IntN(2) == 0 {
		p.replyLimits = randomReplyLimits(rng, slices.Contains(p.workloads, commandsWorkload))
		p.limits.InlineReply = perhaps[int64](rng, 64, 1024)
	}
	times := suite.Rand(o.Seed, "time constants")
	p.proposerIdle = perhaps(times, 10*time.Second, time.Minute)
	p.receiptTTL = perhaps(times, 2*time.Second, time.Minute)
	p.minBackoff = perhaps(times, 20*time.Millisecond, time.Second)
	p.firstLevel = feature.Lowest - suite.Rand(o.Seed, "first level").IntN(2)
	p.faults, err = pickFaults(rng, o.Faults)
	if rng := suite.Rand(o.Seed, "repair"); rng.IntN(4) > 0 || p.hasFault("dead-node", "maintenance") {
		p.repairAfter = logUniform(rng, 5*time.Second, 15*time.Second) // many outages outlast it
	}
	// A held upgrade has no use for two voters in each region, because the old release cannot plan them.
	if paired && suite.Rand(o.Seed, "paired").IntN(2) == 0 && !p.hasFault("upgrade-hold") {
		p.goal = placement.GoalRegion
	}
	p.allowCatchUp()
	// A small room counts from a replica's own data, so a lagging one seems full. Timed checks need all their writes.
	p.smallAllowances = p.smallAllowances && !p.hasTimedChecks()
	return p, err
}

// hasFault reports whether the plan has picked any of the given fault kinds.
func (p *plan) hasFault(kinds ...string) bool {
	return slices.ContainsFunc(p.faults, func(f fault) bool { return slices.Contains(kinds, f.name) })
}

// hasTimedChecks reports whether a fault gives the cluster a time limit to serve again.
func (p *plan) hasTimedChecks() bool { return p.hasFault("dead-node", "maintenance", "may-restart") }

// minCatchUpWindow is how many entries a leader must be able to have in flight to a follower. A run's clients write a
// few hundred a second, so a distant follower with a smaller window gains little or nothing on the leader.
const minCatchUpWindow = 128

// allowCatchUp widens the replication window if a fault gives a returned node a time limit to catch up under load.
func (p *plan) allowCatchUp() {
	if l := &p.limits.Pipeline; p.hasTimedChecks() && l.Messages != 0 && l.Entries != 0 {
		l.Messages = max(l.Messages, (minCatchUpWindow+l.Entries-1)/l.Entries)
	}
}

// anyRoutine, as the only fault kind in [Options], gives every seed a routine.
const anyRoutine = "routine"

// routineSlowdown stretches the clients' pauses during a routine, which would otherwise cost several runs' CPU time.
const routineSlowdown = 2

// routineShapes are the topologies in which keys can migrate, and the loss of a region costs its group the quorum.
var routineShapes = []string{"2+2", "2+2", "2+2", "2+2+1", "3+2", "1+1"}

// pickRoutine gives one seed in five a routine, unless the options select faults or a single region. It returns the
// options with the choices that the routine needs.
func (p *plan) pickRoutine(rng *rand.Rand, o Options) Options {
	drawn := rng.IntN(5) == 0 && len(o.Faults) == 0 && (o.Shape == "" || strings.Contains(o.Shape, "+"))
	if !drawn && !slices.Equal(o.Faults, []string{anyRoutine}) {
		return o
	}
	p.routine = new(pick(rng, routines))
	p.concurrent = 1 + rng.IntN(3)/2 // the routine takes one slot
	p.gap, p.regionOutage = maxGap, 5*time.Second
	o.Faults = []string{pick(rng, harmlessFaults).name}
	o.Shape = cmp.Or(o.Shape, pick(rng, routineShapes))
	workloads := []string{commandsWorkload, commandsWorkload, commandsWorkload, pick(rng, modelWorkloads)}
	if p.routine.recovers { // of all data, an aggregator keeps the most from one recovery to the next
		workloads = []string{commandsWorkload, aggregatesWorkload, aggregatesWorkload, pick(rng, modelWorkloads)}
	}
	if len(o.Workloads) == 0 {
		o.Workloads = []string{pick(rng, workloads)}
	}
	return o
}

// pickWorkloads selects the named workloads. If there are none, it picks the generated one three times in four.
func (p *plan) pickWorkloads(rng *rand.Rand, only []string) error {
	p.workloads = only
	if rng.IntN(4) > 0 && len(only) == 0 {
		p.workloads = []string{commandsWorkload}
	}
	for len(p.workloads) == 0 {
		p.workloads = slices.DeleteFunc(slices.Clone(modelWorkloads), func(string) bool { return rng.IntN(2) == 0 })
	}
	p.minEpisode = p.faultPhase
	if slices.Equal(p.workloads, []string{commandsWorkload}) {
		p.clients, p.burst = logUniform(rng, 6, 40), logUniform(rng, 50*time.Millisecond, 400*time.Millisecond)
		p.minEpisode, p.scriptTime = 2*time.Second, logUniform(rng, 4*time.Millisecond, 500*time.Millisecond)
		p.thinkTime = time.Duration(p.clients) * logUniform(rng, 5*time.Millisecond, 50*time.Millisecond)
	} else if slices.ContainsFunc(only, func(name string) bool { return !slices.Contains(modelWorkloads, name) }) {
		return fmt.Errorf("workloads %q: want %s alone, or any of %v", only, commandsWorkload, modelWorkloads)
	}
	return nil
}

// randomLimits lowers some of the limits, so that a few clients reach them.
func randomLimits(rng *rand.Rand) group.Limits {
	l := group.DefaultLimits()
	if rng.IntN(3) > 0 { // a replica usually needs a snapshot after a short outage
		l.SnapshotInterval, l.SnapshotEntries = between(rng, 100*time.Millisecond, 20*time.Second), 1+rng.Int64N(200)
		l.TrailingBytes, l.TrailingEntries, l.CatchUpBytes = 1, 1+rng.Uint64N(60), perhaps(rng, 1, l.CatchUpBytes)
	}
	l.QueueBytes = cmp.Or(perhaps[int64](rng, 4<<10, 1<<20), l.QueueBytes)
	l.EntryBytes = perhaps(rng, 512, 16<<10)
	l.EntryRequests = perhaps(rng, 2, 16)
	l.EntryWaiters = perhaps(rng, 1, 3)
	l.DrainGrants = perhaps(rng, 1, 3)
	l.SlowScript, l.SlowScripts = perhaps(rng, 100*time.Microsecond, 20*time.Millisecond), logUniform[int64](rng, 1, 8)
	l.Pipeline.Messages, l.Pipeline.Entries = perhaps(rng, 2, 16), perhaps(rng, 8, 64)
	return l
}

// randomMigrationLimits usually divides the few keys of a run into many chunks, and keeps several in flight although
// clients are busy.
func randomMigrationLimits(rng *rand.Rand, minChunk int64) migration.Limits {
	l := migration.DefaultLimits()
	if rng.IntN(5) > 0 {
		l.Chunk = logUniform(rng, minChunk, 32*minChunk)
		l.Window = l.Chunk * logUniform[int64](rng, 4, 128)
	}
	if rng.IntN(5) > 0 {
		l.Share = 1
	}
	return l
}

// pickFaults returns the named fault kinds. If only is empty, it picks from each class up to two, or none.
func pickFaults(rng *rand.Rand, only []string) (picked []fault, err error) {
	for len(only)+len(picked) == 0 {
		for _, class := range faultClasses {
			picked = append(picked, shuffled(rng, slices.Clone(class))[:[]int{0, 0, 1, 1, 2}[rng.IntN(5)]]...)
		}
	}
	faults := slices.Concat(faultClasses...)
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
	faults := fmt.Sprintf("%s for %v", strings.Join(kinds, " and "), p.faultPhase.Round(time.Second))
	if p.routine != nil {
		faults = strings.Join(append([]string{p.routine.name}, kinds[:p.concurrent-1]...), " and ")
	}
	return fmt.Sprintf("%s nodes, goal %s, keys %s, everywhere %v, reads %s, repair after %v, %s, RTT %v, "+
		"%d clients of %s, %s",
		strings.Join(shape, "+"), p.goal, p.keys, p.everywhere, p.reads, p.repairAfter.Round(time.Second), p.store,
		p.interRegionRTT.Round(time.Millisecond), p.clients, strings.Join(p.workloads, " and "), faults)
}
