package sim

import (
	"math/rand/v2"
	"time"
)

// routine is one or two procedures that a run repeats on the same keys, in its only episode. Faults that are drawn
// independently would rarely meet the state that an earlier procedure has left behind.
type routine struct {
	name     string
	recovers bool
	round    func(*repetition) // one round
}

// routines lists what seeds choose from, some of it twice as often.
var routines = []routine{
	{name: "there-and-back", round: (*repetition).migrate},
	{name: "there-and-back", round: (*repetition).migrate},
	{name: "recover-again", recovers: true, round: (*repetition).recoverOwner},
	{name: "recover-again", recovers: true, round: (*repetition).recoverOwner},
	{name: "migrate-and-recover", recovers: true, round: (*repetition).migrateAndRecover},
	{name: "recover-each-side", recovers: true, round: (*repetition).recoverNextSide},
}

// maxRoutine is the time after which the episode of a routine ends, even if rounds remain.
const maxRoutine = 3 * time.Minute

// repetition is a routine in progress. It moves the keys with a prefix between the groups of two regions.
type repetition struct {
	r       *run
	rng     *rand.Rand
	prefix  string
	sides   [2]string
	owner   int // the side that the keys were last sent to
	round   int
	watches *longWatches // nil without the generated workload
	// holdsStorers keeps an aggregator's storers from running from the first recovery on, so that each later one finds
	// what the earlier ones have queued.
	holdsStorers bool
}

// repeat runs the plan's routine, and then ends the episode.
func repeat(r *run, rng *rand.Rand) bool {
	defer r.nemesis.cutShort()
	regions := shuffled(rng, r.groups()[1:])
	p := &repetition{
		r:      r,
		rng:    rng,
		prefix: pick(rng, workloadPrefixes[pick(rng, r.plan.workloads)]),
		sides:  [2]string(regions),
	}
	rounds := 4 + rng.IntN(5)
	if r.plan.routine.recovers {
		rounds = 2 + rng.IntN(5)/4
	}
	if r.runs(commandsWorkload) {
		p.watches = newLongWatches(r, rng, p.prefix)
	}
	p.holdsStorers = rng.IntN(4) > 0
	defer r.aggregates.HoldStorers(false)
	p.place()
	for ; p.round < rounds && r.nemesis.active(); p.round++ {
		r.plan.routine.round(p)
	}
	p.watches.finish()
	return p.round == rounds
}

// place sends the keys to their owner, and waits until they are there.
func (p *repetition) place() {
	p.r.nemesis.await(func() bool { return p.beginMigration(p.r.anyNode(p.rng)) })
	p.awaitMigration()
}

// beginMigration asks a node to send the keys to their owner, and reports whether it has agreed.
func (p *repetition) beginMigration(through string) bool {
	_, err := p.r.operator(through)("PHONON.PLACE", "PREFIX", p.prefix, p.sides[p.owner])
	return err == nil
}

func (p *repetition) awaitMigration() {
	p.r.nemesis.await(func() bool { return p.r.operator(p.r.anyNode(p.rng)).NoMigration() == nil })
}

// between lets the clients use the keys before the next procedure.
func (p *repetition) between() {
	p.watches.step()
	p.r.nemesis.pause(between(p.rng, 0, 2*time.Second))
	p.r.burst(p.rng)
}

// migrate moves the keys to the other side. Often a node misses the start.
func (p *repetition) migrate() {
	p.between()
	p.owner = 1 - p.owner
	begun := false
	if p.r.wantsPause(p.rng) {
		p.r.migrateBesidePause(p.rng, func(through string) { begun = p.beginMigration(through) })
	}
	if begun {
		p.awaitMigration()
	} else {
		p.place()
	}
}

// recoverOwner loses the region that has the keys.
func (p *repetition) recoverOwner() {
	p.between()
	p.lose(p.owner, nil)
}

// migrateAndRecover loses the region that has the keys, which have changed sides since the last round.
func (p *repetition) migrateAndRecover() {
	if p.round > 0 {
		p.migrate()
	}
	p.recoverOwner()
}

// recoverNextSide loses the source or the target during a migration, and in the next round the other region.
func (p *repetition) recoverNextSide() {
	r := p.r
	if p.rng.IntN(2) == 0 { // the keys start on the other side, which exchanges source and target
		p.migrate()
	}
	p.between()
	p.lose(p.round%2, func() {
		p.owner = 1 - p.owner
		r.migrateToUntilStep(p.rng, r.anyNode(p.rng), p.prefix, p.sides[p.owner], time.Now().Add(maxSurvivorLag))
	})
}

// lose loses a side and recovers from that. It prefers a partition, in which the lost side gets ahead of the survivors.
func (p *repetition) lose(side int, migrate func()) {
	p.r.recoverFrom(p.rng, regionLoss{
		region:    p.sides[side],
		partition: p.rng.IntN(4) > 0,
		leadUp:    migrate,
		recovering: func() {
			if p.r.runs(aggregatesWorkload) {
				p.r.aggregateThrough(p.rng, pick(p.rng, p.r.inRegion(p.sides[side])))
				p.r.aggregates.HoldStorers(p.holdsStorers)
			}
		},
	})
}
