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
	recovered         // the groups serve without the lost region
	returning         // the lost nodes are rejoining
)

// disturbance is the other fault of one recovery.
type disturbance struct {
	r       *run
	rng     *rand.Rand
	stage   stage
	running sync.WaitGroup
}

// newDisturbance disturbs half of the recoveries.
func newDisturbance(r *run, rng *rand.Rand) *disturbance {
	return &disturbance{
		r:     r,
		rng:   rand.New(rand.NewPCG(rng.Uint64(), 0)),
		stage: pick(rng, []stage{undisturbed, undisturbed, undisturbed, commanded, recovered, returning}),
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

// wait waits until the fault has ended.
func (d *disturbance) wait() { d.running.Wait() }
