package sim

import (
	"math/rand/v2"
	"sync"
	"time"

	"phonond/cluster/internal/placement"
)

// harmlessFaults destroy no replica, change no clock and heal no partition, so they can accompany a recovery.
var harmlessFaults = []fault{
	{"crash", crashSome},
	{"crash-at-write", crashAtWrite},
	{"terminate", terminateSome},
	{"pause", pauseNode},
	{"reset", resetStreams},
	{"storm", degradeNetwork},
	{"transfer", transferLeadership},
	{"disk-slow", slowDisk},
}

// disturbedRecovery counts, among the faults, those that have met a recovery.
const disturbedRecovery = "recover-with-fault"

// stage is a part of a recovery that another fault can meet.
type stage int

const (
	undisturbed stage = iota
	commanded         // a node is executing PHONON.RECOVER
	seeded            // a node has recovered the system group, and no other knows yet
	recovered         // the groups serve without the lost region
	returning         // the lost nodes are rejoining
)

// disturbance is the other fault of one recovery.
type disturbance struct {
	r       *run
	rng     *rand.Rand
	stage   stage
	loss    regionLoss
	running sync.WaitGroup
}

// newDisturbance disturbs about half of the recoveries.
func newDisturbance(r *run, rng *rand.Rand, loss regionLoss) *disturbance {
	return &disturbance{
		r:     r,
		rng:   rand.New(rand.NewPCG(rng.Uint64(), 0)),
		stage: pick(rng, []stage{undisturbed, undisturbed, undisturbed, commanded, seeded, recovered, returning}),
		loss:  loss,
	}
}

// start runs inject in the background, if the recovery is to be disturbed at this stage and has not been yet.
func (d *disturbance) start(at stage, inject func() bool) {
	if at != d.stage || !d.r.nemesis.active() {
		return
	}
	d.stage = undisturbed
	d.running.Go(func() {
		if inject() {
			d.r.nemesis.note(disturbedRecovery)
		}
	})
}

// reach starts any of the harmless faults.
func (d *disturbance) reach(at stage) {
	d.start(at, func() bool {
		f := pick(d.rng, harmlessFaults)
		d.r.event("fault", f.name)
		return f.inject(d.r, d.rng)
	})
}

// interruptCommand may fail the power of the replica from which a group is about to be recovered. The operator must
// call wait before the next command, because the manual has it start all survivors first.
func (d *disturbance) interruptCommand(replica string) {
	if d.rng.IntN(2) == 0 { // leave it to a later group
		return
	}
	r := d.r
	d.start(commanded, func() bool {
		time.Sleep(between(d.rng, 0, 2*r.plan.interRegionRTT+20*r.plan.syncTime))
		r.keepDown([]string{placement.ReplicaNode(replica)}, r.crash, between(d.rng, 0, time.Second))
		time.Sleep(leaderLossNoticed) // the groups that have a quorum elect their leaders
		return true
	})
}

// returnLink may bring a partitioned region back at the worst instant of a recovery that claims no loss: for a while, it
// reaches all survivors except the one that has just recovered the system group. Only their fence keeps the old
// generation from committing more.
func (d *disturbance) returnLink(group string) {
	if group != placement.System || !d.loss.partition || d.stage != seeded {
		return
	}
	r := d.r
	r.onSeed.Store(new(func(seed string) {
		r.cluster.Net.HealAll()
		for _, other := range r.others(seed) {
			r.cluster.Net.Cut(seed, other)
		}
		d.running.Go(func() {
			time.Sleep(2 * leaderLossNoticed)
			r.cluster.Net.HealAll()
			r.cutRegion(d.loss.region)
			time.Sleep(leaderLossNoticed)
			r.nemesis.note(disturbedRecovery)
		})
	}))
}

// wait waits until the fault has ended.
func (d *disturbance) wait() { d.running.Wait() }
