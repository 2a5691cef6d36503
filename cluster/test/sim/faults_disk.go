package sim

import (
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"syscall"
	"time"

	"phonond/cluster/test/simdisk"
	"phonond/scripts/lab/history/appendworkload"
)

// onDisks injects a fault into the disks of the named nodes for d. The parameter why is the fatal error that
// the fault may cause, or "" if it must cause none.
func (r *run) onDisks(names []string, why fatalReason, d time.Duration, begin, end func(*simdisk.Disk)) {
	r.event("disk fault", names)
	for _, name := range names {
		if why != "" {
			r.nodes[name].trackFault(why, 1)
		}
		begin(r.nodes[name].disk)
	}
	r.nemesis.pause(d)
	for _, name := range names {
		end(r.nodes[name].disk)
		if why != "" {
			r.nodes[name].trackFault(why, -1)
		}
	}
}

func stallDisk(r *run, rng *rand.Rand) bool {
	r.onDisks([]string{r.target(rng)}, diskHangs, outage(rng), (*simdisk.Disk).Stall, (*simdisk.Disk).Resume)
	return true
}

// stallDiskAndPartition briefly partitions a node whose disk is stalled, and drops the messages in flight. The
// node then exchanges RPCs again, but its replicas cannot catch up yet. It must not serve a stale value of an
// everywhere key that was written meanwhile. The workloads rewrite their keys too often to show that.
func stallDiskAndPartition(r *run, rng *rand.Rand) bool {
	victim := []string{r.anyNode(rng)}
	others := r.others(victim...)
	key := fmt.Sprint(appendworkload.Everywhere, "missed:", rng.Uint64())
	var written atomic.Bool
	r.nemesis.all.Go(func() { written.Store(r.expect(others[0], [][]string{{"SET", key, "v"}}, "OK") == nil) })
	r.onDisks(victim, diskHangs, 0, func(d *simdisk.Disk) {
		d.Stall()
		r.cut(rng, links(victim, others), between(rng, 2*time.Second, 5*time.Second), 0)
		for _, o := range others {
			r.cluster.Net.Reset(victim[0], o)
		}
		for n := 0; n < 30 && r.nemesis.active(); n++ {
			r.nemesis.pause(100 * time.Millisecond)
			if written.Load() && r.expect(victim[0], [][]string{{"GET", key}}, "") == nil {
				r.monitor.violation("stale read: node %s does not have %s after its write was acknowledged", victim, key)
			}
		}
	}, (*simdisk.Disk).Resume)
	return true
}

func slowDisk(r *run, rng *rand.Rand) bool {
	worst := between(rng, 5*time.Millisecond, 2*time.Second)
	r.onDisks([]string{r.target(rng)}, "", outage(rng),
		func(d *simdisk.Disk) { d.Slow(worst/10, worst) }, func(d *simdisk.Disk) { d.Slow(0, r.plan.syncTime) })
	return true
}

func failDisk(r *run, rng *rand.Rand) bool {
	r.onDisks([]string{r.target(rng)}, diskFails, between(rng, 10*time.Millisecond, 3*time.Second),
		func(d *simdisk.Disk) { d.Fail(syscall.EIO) }, func(d *simdisk.Disk) { d.Fail(nil) })
	return true
}

func fillDisk(r *run, rng *rand.Rand) bool {
	victims := r.some(rng, 1)
	if rng.IntN(2) == 0 {
		victims = r.cluster.Names()
	}
	r.onDisks(victims, diskFull, outage(rng), func(d *simdisk.Disk) { d.Fill(true) }, func(d *simdisk.Disk) { d.Fill(false) })
	return true
}

// scarceSpace makes the disks of some nodes report little or almost no free space.
func scarceSpace(r *run, rng *rand.Rand) bool {
	victims := r.some(rng, 1)
	if rng.IntN(2) == 0 {
		victims = r.some(rng, len(r.nodes))
	}
	room := []uint64{lowSpace, noSpace}[rng.IntN(2)]
	for _, name := range victims {
		r.nodes[name].spaceCap.Store(room)
	}
	r.nemesis.pause(outage(rng))
	for _, name := range victims {
		r.nodes[name].spaceCap.Store(0)
	}
	return true
}
