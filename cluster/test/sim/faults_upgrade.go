package sim

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"phonond/redisproto/feature"
	"phonond/scripts/lab/history/suite"
)

// upgrade is the state of the fault "upgrade-hold". The run starts in the middle of an upgrade: all nodes run
// the new release, but an operator holds the old feature level, and releases it at a random time during the
// faults.
type upgrade struct {
	held atomic.Bool // true once the cluster has accepted the upgrade hold
	done atomic.Bool // true once the cluster has reached the new feature level
}

// holdUpgrade pins the cluster at its old feature level, unless the upgrade has already finished.
func (r *run) holdUpgrade() {
	client := r.cluster.Client(r.cluster.Names()[0])
	defer client.Close()
	for client.Do("PHONON.STATUS").Field("features").Int < feature.Highest && !r.upgrade.held.Load() {
		r.upgrade.held.Store(!client.Do("PHONON.UPGRADE", "HOLD").IsError())
		time.Sleep(10 * time.Millisecond)
	}
}

// finishUpgrade checks that no leader has raised the pinned feature level, and then raises it.
func (r *run) finishUpgrade() {
	rng := suite.Rand(r.seed, "upgrade")
	r.nemesis.pause(time.Duration(rng.Int64N(int64(r.plan.faultPhase))))

	v, err := r.reply(r.anyNode(rng), "PHONON.UPGRADE", "STATUS")
	if err == nil && !v.IsError() && v.Field("features").Int != feature.Lowest {
		r.monitor.violation("a held upgrade finished on its own: %+v", v)
	}

	err = r.retry(rng, func() error {
		v, err := r.reply(r.anyNode(rng), "PHONON.UPGRADE", "FINISH")
		if err == nil && v.Field("features").Int != feature.Highest {
			err = fmt.Errorf("%+v", v)
		}
		return err
	})
	if err != nil {
		r.monitor.violation("cannot finish the upgrade: %v", err)
	}
	r.upgrade.done.Store(true)
}

// holdAgain tries to pin the feature level again, which must fail once the upgrade has finished.
func holdAgain(r *run, rng *rand.Rand) bool {
	done := r.upgrade.done.Load()
	v, err := r.reply(r.anyNode(rng), "PHONON.UPGRADE", "HOLD")
	if err == nil && !v.IsError() && done {
		r.monitor.violation("HOLD was accepted after the upgrade had finished")
	}
	return err == nil
}
