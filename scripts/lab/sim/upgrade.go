package sim

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"phonond/fsm/system"
	"phonond/scripts/lab/history/suite"
)

// An upgrade is under way from the start of a run with the fault "upgrade-hold": all nodes run the new release, and an operator
// holds the upgrade open. He ends it at some moment between the other faults.
type upgrade struct {
	held atomic.Bool // the cluster has accepted the hold
	done atomic.Bool // the cluster uses all that the new release knows
}

// heldLevels are the feature levels of the releases from which the nodes may come: 0.2.0 and b77a793.
var heldLevels = []int{system.FeatureMembers, system.FeatureRepair}

// holdUpgrade holds the upgrade open, unless the nodes have ended it already.
func (r *run) holdUpgrade() {
	client := r.cluster.Client(r.cluster.Names()[0])
	defer client.Close()
	for client.Do("PHONON.STATUS").Field("features").Int < system.Features && !r.upgrade.held.Load() {
		r.upgrade.held.Store(!client.Do("PHONON.UPGRADE", "HOLD").IsError())
		time.Sleep(10 * time.Millisecond)
	}
}

// finishUpgrade ends an upgrade that is held open. Until then, no leader may have ended it.
func (r *run) finishUpgrade() {
	rng := suite.Rand(r.seed, "upgrade")
	r.faults.pause(time.Duration(rng.Int64N(int64(r.plan.faulty))))
	if v, err := r.reply(r.anyNode(rng), "PHONON.UPGRADE", "STATUS"); err == nil && !v.IsError() && v.Field("features").Int != int64(r.plan.heldLevel) {
		r.watch.violation("an upgrade was held open, and has ended: %+v", v)
	}
	if v, err := r.reply(r.anyNode(rng), "REF.MERGE", "probe", "probe", "", ""); err == nil && !v.IsError() {
		r.watch.violation("an upgrade is held open, and REF.MERGE is accepted: %+v", v)
	}
	err := r.persist(rng, func() error {
		v, err := r.reply(r.anyNode(rng), "PHONON.UPGRADE", "FINISH")
		if err == nil && v.Field("features").Int != system.Features {
			err = fmt.Errorf("%+v", v)
		}
		return err
	})
	if err != nil {
		r.watch.violation("an upgrade does not end: %v", err)
		return
	}
	r.upgrade.done.Store(true)
}

// holdAgain holds the upgrade open once more. That must fail when it has ended.
func holdAgain(r *run, rng *rand.Rand) bool {
	done := r.upgrade.done.Load()
	v, err := r.reply(r.anyNode(rng), "PHONON.UPGRADE", "HOLD")
	if err == nil && !v.IsError() && done {
		r.watch.violation("an upgrade that has ended is held open")
	}
	return err == nil
}
