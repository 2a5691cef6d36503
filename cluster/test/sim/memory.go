package sim

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/replybudget"
	"phonond/scripts/lab/history/suite"
)

// room is the memory that a node has free for each group, however large the group's data are. Reports of it age, so a
// small one makes leaders postpone requests, and refuses the larger ones.
type room struct{ bytes, reserve int64 }

// limitRoom lets [node.room] replace a replica's capacity. size is that of the replica's data.
func (r *run) limitRoom(c *group.Config, size *atomic.Int64) {
	n, actual := r.nodes[c.Node], c.Capacity
	if actual == nil {
		return
	}
	c.Capacity = func() groupapi.Capacity {
		if room := n.room.Load(); room != nil {
			return groupapi.Capacity{Bytes: size.Load() + room.bytes, Reserve: room.reserve, Groups: 1}
		}
		return actual()
	}
}

// shrinkAllowances gives each node little room, if the plan says so, until restore is called.
func (r *run) shrinkAllowances() (restore func()) {
	rng := suite.Rand(r.seed, "rooms")
	for _, name := range r.cluster.Names() {
		if r.plan.smallAllowances {
			r.nodes[name].room.Store(&room{bytes: logUniform[int64](rng, 512, 16<<10), reserve: logUniform[int64](rng, 1, 4<<10)})
		}
	}
	return func() {
		for _, n := range r.nodes {
			n.room.Store(nil)
		}
	}
}

// randomReplyLimits returns a budget in which pipelines run in parts, and reads queue. Only if mayRefuse is set is it too
// small for some replies.
func randomReplyLimits(rng *rand.Rand, mayRefuse bool) replybudget.Limits {
	l := replybudget.Limits{
		Total: logUniform[int64](rng, 16<<10, 1<<20),
		Part:  logUniform[int64](rng, 512, 4<<10), // a part takes a round trip, and the checks read 160 keys at once
		Small: logUniform[int64](rng, 64, 2<<10),
		Free:  perhaps[int64](rng, 64, 1<<10),
		Turns: 1,
	}
	if !mayRefuse {
		l.Total = 256 << 20
	}
	return l
}

// checkRepliesReturned checks that no fault has leaked a part of a node's budget for replies.
func (r *run) checkRepliesReturned() {
	for _, name := range r.cluster.Names() {
		r.until(func() error {
			if n := r.cluster.Node(name); n != nil && n.ReplyUsage().Held() != 0 {
				return fmt.Errorf("node %s holds %d bytes for replies, but has no clients", name, n.ReplyUsage().Held())
			}
			return nil
		})
	}
}

// fillMemory makes a node exceed its memory limit: with its heap, which stops only the groups that it leads, or with
// its data.
func fillMemory(r *run, rng *rand.Rand) bool {
	name := r.target(rng)
	n, lasts := r.nodes[name], outage(rng)
	if rng.IntN(2) == 0 {
		r.cluster.SetMemory(name, 1<<50)
		defer r.cluster.SetMemory(name, 1)
	} else {
		full := &room{bytes: -1, reserve: logUniform[int64](rng, 1<<10, 64<<10)}
		if before := n.room.Load(); (before == nil || before.bytes > 0) && n.room.CompareAndSwap(before, full) {
			defer n.room.CompareAndSwap(full, before)
		}
	}
	r.nemesis.pause(lasts)
	return true
}

// checkAllowance checks that an entry has kept its data within its allowance. It skips those with calls that may exceed
// it: the effects of scripts, whose room the leader has deducted, the cache of scripts, and phonond's own commands.
func (r *run) checkAllowance(name string, e *oplog.Entry, before, after int64) {
	const ttlBytes = 64 // a TTL always fits
	most := max(before, e.Allowance.Limit+e.Allowance.Reserve)
	for _, q := range e.Requests {
		if q.Kind != oplog.Run && q.Kind != oplog.Exec {
			return
		}
		for _, c := range q.Calls {
			spec := fsm.DataCommands().Lookup(c.Args)
			if spec.Since == "" || spec.RunsScript() || strings.HasPrefix(spec.Name, "script") {
				return
			}
			most += ttlBytes
		}
	}
	if after > most {
		r.monitor.violation("allowance exceeded: an entry of group %s with %+v has grown its data from %d to %d bytes",
			name, e.Allowance, before, after)
	}
}
