package sim

import (
	"math/rand/v2"
	"time"

	"phonond/cluster/test/simdisk"
)

// These faults strike between the entry that serves a blocking call and its reply. Random faults rarely hit that window.

func blockingMove(list, seconds string) []string {
	return []string{"BLMOVE", list, list + "-moved", "LEFT", "RIGHT", seconds}
}

// delayCommit stalls the followers' disks until a blocking call's timeout has passed. Heartbeats still succeed, so the
// leader can confirm reads while the entry that serves the call is in flight.
func delayCommit(r *run, rng *rand.Rand) bool {
	list, leader, ok := r.newKey(rng)
	if !ok {
		return false
	}
	defer r.sendChecked(rng, r.anyNode(rng), blockingMove(list, "0.5"))()
	r.nemesis.pause(between(rng, 200*time.Millisecond, 500*time.Millisecond))
	defer r.sendChecked(rng, leader, []string{"RPUSH", list, "first"})()
	if !r.nemesis.active() { // undoing this fault could end a persistent one
		return false
	}
	r.onDisks(r.others(leader), diskHangs, between(rng, time.Second, 2*time.Second), (*simdisk.Disk).Stall, (*simdisk.Disk).Resume)
	return true
}

// loseBlockedReply drops the reply to a blocking call. Before its node resends the call, it acknowledges an earlier one,
// and the group must forget only that one's reply.
func loseBlockedReply(r *run, rng *rand.Rand) bool {
	list, leader, ok := r.newKey(rng)
	if !ok {
		return false
	}
	victim := pick(rng, r.others(leader))
	step := r.plan.interRegionRTT + 50*time.Millisecond
	defer r.sendChecked(rng, victim, blockingMove(list, "0.05"))()
	r.nemesis.pause(20 * time.Millisecond)
	defer r.sendChecked(rng, victim, blockingMove(list, "0"))()
	r.nemesis.pause(2 * step)

	if !r.nemesis.active() {
		return false
	}
	r.event("lose a reply", victim)
	defer r.cluster.Net.CutOneWay(leader, victim)()
	defer r.sendChecked(rng, leader, []string{"RPUSH", list, "first", "second", "third"})()
	r.nemesis.pause(step)
	defer r.sendChecked(rng, victim, blockingMove(list, "60"))() // carries the acknowledgement
	r.nemesis.pause(step)
	r.cluster.Net.Reset(leader, victim)
	return true
}
