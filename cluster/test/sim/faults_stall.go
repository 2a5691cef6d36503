package sim

import (
	"math/rand/v2"
	"time"

	"phonond/cluster/internal/group/watchdog"
	"phonond/cluster/test/clustertest"
)

// stallLoop blocks the Raft loops or the apply loops of a node, usually for so long that its replicas withdraw from
// leadership. They then resume with what they were doing.
func stallLoop(r *run, rng *rand.Rand) bool {
	n := r.nodes[r.target(rng)]
	stall := pick(rng, []*clustertest.Stall{&n.raftStall, &n.applyStall})
	n.mu.Lock()
	began := n.up && stall.Begin()
	n.mu.Unlock()
	if began {
		defer stall.End()
		r.event("stuck loop", []string{n.name})
		r.nemesis.pause(watchdog.Limit + between(rng, -2*time.Second, 10*time.Second))
	}
	return began
}

// endStalls lets the loops of a process run before it is stopped, which waits for them.
func (n *node) endStalls() {
	n.raftStall.End()
	n.applyStall.End()
}
