package sim

import (
	"math/rand/v2"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/migration"
	"phonond/cluster/internal/placement"
	"phonond/cluster/test/sim/aggregation"
	"phonond/cluster/test/sim/generator"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/scripts/lab/history/appendworkload"
)

// migrateKeys migrates the keys of some workloads to other groups a few times, and cancels some of the
// migrations.
func migrateKeys(r *run, rng *rand.Rand) bool {
	regions := r.groups()[1:]
	// Only a node that has seen no migration may believe that one group has all keys.
	if first := r.monitor.repairs.state().LastMigration == 0; len(regions) > 1 && (first && rng.IntN(4) > 0 || rng.IntN(3) == 0) {
		if r.wantsPause(rng) && rng.IntN(3) > 0 {
			r.migrateBesidePause(rng, func(through string) { r.migrateUntilStep(rng, through, 0) })
		} else {
			r.migrateWithoutNode(rng)
		}
		return true
	}
	done := false
	for range 1 + rng.IntN(4) {
		where := append([]string{"spread", "default"}, regions...)[rng.IntN(2+len(regions))]
		changes := [][]string{
			{"PREFIX", "claims:", where}, {"PREFIX", "queue:", where}, {"PREFIX", "stream:", where}, {"PREFIX", "h:", where},
			{"DEFAULT", string(config.PlacementPrimary)}, {"DEFAULT", string(config.PlacementSpread)},
			{"PREFIX", "h:", placement.Everywhere}, {"PREFIX", "h:", "home"}, {"PREFIX", "claims:", placement.Everywhere},
			{"PREFIX", "merges:", where}, {"PREFIX", "merges:", regions[rng.IntN(len(regions))]},
		}
		if r.runs(commandsWorkload) {
			tag := generator.Tags[rng.IntN(len(generator.Tags))]
			changes = [][]string{
				{"PREFIX", tag, where},
				{"PREFIX", tag, regions[rng.IntN(len(regions))]},
				{"PREFIX", tag, placement.Everywhere},
				{"PREFIX", tag, "home"},
				changes[5+rng.IntN(2)],
			}
		} else if r.runs(aggregatesWorkload) && rng.IntN(len(r.plan.workloads)) == 0 {
			name := aggregation.Name
			changes = [][]string{
				{"PREFIX", name, where},
				{"PREFIX", name, regions[rng.IntN(len(regions))]},
				{"PREFIX", name, placement.Everywhere},
				changes[4+rng.IntN(2)],
			}
		} else if r.runs("order") && rng.IntN(len(r.plan.workloads)) == 0 {
			changes = [][]string{
				{"PREFIX", appendworkload.Prefix, where},
				{"PREFIX", appendworkload.Prefix, regions[rng.IntN(len(regions))]},
				{"PREFIX", appendworkload.Everywhere, where},
				{"DEFAULT", string(config.PlacementPrimary)},
				{"DEFAULT", string(config.PlacementSpread)},
				{"PREFIX", appendworkload.Everywhere, placement.Everywhere},
				{"PREFIX", appendworkload.Everywhere, placement.Everywhere},
				{"PREFIX", appendworkload.Everywhere, "home"},
				{"PREFIX", appendworkload.Ordinary, placement.Everywhere},
				{"PREFIX", appendworkload.Ordinary, "home"},
			}
		}
		if rng.IntN(4) == 0 {
			r.operator(r.anyNode(rng))("PHONON.PLACE", "RATE", []string{"2kb", "16kb", "unlimited"}[rng.IntN(3)])
		}
		_, err := r.operator(r.anyNode(rng))(append([]string{"PHONON.PLACE"}, changes[rng.IntN(len(changes))]...)...)
		done = done || err == nil
		if rng.IntN(3) == 0 { // the cancellation can arrive in time: even a small migration takes a few round trips
			r.nemesis.pause(between(rng, 0, time.Second))
			r.operator(r.anyNode(rng))("PHONON.PLACE", "CANCEL")
		}
		r.nemesis.pause(between(rng, 0, 10*time.Second))
	}
	return done
}

// migrateWithoutNode partitions a node from the start of a migration until one of its steps. Meanwhile, the node has a
// command for all keys to route.
func (r *run) migrateWithoutNode(rng *rand.Rand) {
	defer r.messages.Disrupt()()
	stale := r.follower(rng) // a migration does not start while a group has no leader
	cut := links([]string{stale}, r.others(stale))
	heals := r.cutLinks(cut)
	if r.runs(commandsWorkload) {
		command := pick(rng, [][]string{{"FLUSHDB"}, {"SWAPDB", "1", "2"}, {"SWAPDB", "1", "2"}, {"KEYS", "*"}})
		defer r.sendChecked(rng, stale, command)()
	}
	r.migrateUntilStep(rng, pick(rng, r.others(stale)), 8*time.Second)
	r.nemesis.pause(between(rng, 0, time.Second))
	r.event("heal", cut)
	for _, heal := range shuffled(rng, heals) {
		heal()
		r.nemesis.pause(between(rng, 0, 200*time.Millisecond))
	}
}

// wantsPause reports whether a node should be paused as the next migration begins. That matters most if the migration
// may separate the generator's tags, because the node then still routes commands that use both.
func (r *run) wantsPause(rng *rand.Rand) bool {
	n := r.cluster.Node(r.anyNode(rng))
	together := n != nil && n.Owner([]byte(generator.Tags[0])) == n.Owner([]byte(generator.Tags[1]))
	return together && r.runs(commandsWorkload) || rng.IntN(4) == 0
}

// sortsPerPause is enough for some to overtake the new placement when their node resumes.
const sortsPerPause = 8

// migrateBesidePause pauses a node while begin starts a migration through another one, and returns when it resumes.
// It then routes by the old placement the commands that have arrived meanwhile. Some find their keys by a pattern.
func (r *run) migrateBesidePause(rng *rand.Rand, begin func(through string)) {
	defer r.messages.Disrupt()()
	stale := r.follower(rng)
	resumesSoon := make(chan struct{})
	if r.runs(commandsWorkload) {
		for i := range sortsPerPause {
			sort := sortByPattern(rng, generator.Tags[i%2], generator.Tags[1-i%2]) // either tag may migrate
			if c, disconnect := r.connectChecked(rng, stale); c != nil {
				r.nemesis.all.Go(func() {
					defer disconnect()
					<-resumesSoon
					_, _, _ = c.Pipeline([][]string{sort}) // the witness checks the reply
				})
			}
		}
	}
	// A migration waits two seconds for a silent node, and then needs a few more to move the first keys.
	end := time.Now().Add(r.startPause(rng, stale, between(rng, 5*time.Second, 10*time.Second)))
	// An earlier command could rightly be answered from a state before the migration.
	time.AfterFunc(time.Until(end)-10*time.Millisecond, func() { close(resumesSoon) })
	begin(pick(rng, r.others(stale)))
	r.nemesis.pause(time.Until(end))
}

// sortByPattern returns a SORT of a key with one tag, which reads keys with the other.
func sortByPattern(rng *rand.Rand, named, other string) []string {
	sort := []string{"SORT", "{" + named + "}set0", "ALPHA", pick(rng, []string{"BY", "GET"}), "{" + other + "}string*"}
	if rng.IntN(2) == 0 {
		sort = append(sort, "STORE", "{"+named+"}list0")
	}
	return sort
}

// workloadPrefixes holds the prefixes of the workloads' keys.
var workloadPrefixes = map[string][]string{
	commandsWorkload:   generator.Tags,
	"values":           {"h:"},
	"queues":           {"queue:"},
	"locks":            {"claims:"},
	"merges":           {"merges:"},
	"streams":          {"stream:"},
	"caches":           {"cached:"},
	"order":            {appendworkload.Prefix},
	aggregatesWorkload: {aggregation.Name},
}

// migrateUntilStep starts to migrate the keys of a running workload, and returns at one of the migration's steps. In
// some cases it cancels the migration first.
func (r *run) migrateUntilStep(rng *rand.Rand, through string, limit time.Duration) {
	end := time.Now().Add(limit)
	operator := r.operator(through)
	prefix := pick(rng, workloadPrefixes[pick(rng, r.plan.workloads)])
	owner, _ := operator("PHONON.RESTORE", "REGIONS", prefix+"0")
	to := pick(rng, r.groups()[1:])
	for len(owner.Elems) == 1 && owner.Elems[0].Str == to {
		to = pick(rng, r.groups()[1:])
	}
	r.migrateToUntilStep(rng, through, prefix, to, end)
}

// migrateToUntilStep is like [run.migrateUntilStep] for a given prefix and target. It returns at end at the latest.
func (r *run) migrateToUntilStep(rng *rand.Rand, through, prefix, to string, end time.Time) {
	operator := r.operator(through)
	_, _ = operator("PHONON.PLACE", "PREFIX", prefix, to) // a migration that is already running will do as well
	await := func(steps ...string) {
		step := pick(rng, steps)
		r.nemesis.awaitEvent(time.Until(end), func(event string) bool { return event == step && rng.IntN(3) > 0 })
	}
	await("move.close", fsm.MoveLoad, fsm.MoveLoad, "move.open", "move.clear")
	if rng.IntN(5) == 0 {
		_, _ = operator("PHONON.PLACE", "CANCEL")
		await(fsm.MoveHalt, "move.settle", fsm.MoveLoad)
	}
}

func pick[T any](rng *rand.Rand, list []T) T { return list[rng.IntN(len(list))] }

// migrating reports whether the metadata has a migration.
func (r *run) migrating() bool {
	s := r.monitor.repairs.state()
	return s != nil && s.Migration != nil
}

// moves reports whether the metadata s has a migration that changes the group of a key. s may be nil.
func moves(s *system.State, key string) bool {
	if s == nil || s.Migration == nil {
		return false
	}
	owner := func(p system.KeyPlacement) string {
		table, err := migration.RoutingTable(&system.State{Slots: p.Slots, Rules: p.Rules, Spread: p.Spread}, nil)
		if err != nil {
			panic(err) // the nodes route by the same placement
		}
		return table.Region([]byte(key))
	}
	return owner(s.KeyPlacement()) != owner(s.Migration.Destination())
}
