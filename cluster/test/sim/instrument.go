package sim

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/groupapi"
	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/internal/placement"
	"phonond/cluster/test/sim/witness"
	"phonond/fsm"
	"phonond/fsm/oplog"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/replay"
)

// instrument gives a replica the plan's thresholds, and connects it to the checkers.
func (r *run) instrument(c *group.Config) {
	t := tracer{run: r, group: c.Name, replica: c.Replica, log: c.Storage.Logs, size: new(atomic.Int64)}
	r.limitRoom(c, t.size)
	c.Limits = r.plan.limits
	c.Machine.Expiries = r.plan.expiries
	c.Machine.ReadReplyBytes = r.plan.readReplyBytes
	c.Machine.PackedElements = r.plan.packedElements // the witness keeps the default, so it checks each form against the other
	c.Machine.ReceiptTTL, c.Machine.MinBackoff = r.plan.receiptTTL.Milliseconds(), r.plan.minBackoff.Milliseconds()
	c.Machine.OnPanic = func(command string, p any) {
		r.monitor.violation("command %s panicked on %s: %v", command, c.Node, p)
	}
	if r.runs(commandsWorkload) && c.Name != placement.System {
		t.witness = r.witness.Replica(c, func(agrees func(voter string) bool) bool {
			return r.monitor.mayBeQuorum(t.group, t.replica, agrees)
		})
		c.Peers = t.witness.Observe(c.Peers)
		if budget := r.plan.watchBudget; budget != 0 { // only the witness knows which aborts a trim explains
			c.WatchBudget = func() int64 { return budget }
		}
	}
	c.Tracer = t
	r.observeOutbox(c)
	r.nodes[c.Node].raftStall.InRaftLoop(c)
	r.nodes[c.Node].applyStall.InApplyLoop(c)
	c.Scripts.Engine = slowScripts{Engine: c.Scripts.Engine, most: r.plan.scriptTime}
}

// tracer passes the events of a replica to the monitor and, if there is one, to the witness.
type tracer struct {
	run            *run
	group, replica string
	log            raft.LogStore
	witness        *witness.Replica
	size           *atomic.Int64 // of the replica's data
}

func (t tracer) Submitted(r groupapi.Request) (answered func(error)) {
	if t.witness == nil {
		return func(error) {}
	}
	return t.witness.Submitted(r)
}

// Recovered checks that a recovery has kept the survivor's whole log. The lost leader may have acknowledged entries
// that the survivor has stored without learning of their commit.
func (t tracer) Recovered(s fsm.Snapshot) {
	last, _ := t.log.LastIndex() // 0 if the node has just crashed
	for index := s.Index() + 1; index <= last; index++ {
		var l raft.Log
		if t.log.GetLog(index, &l) == nil && l.Type == raft.LogCommand {
			t.run.monitor.violation("recovery dropped an entry: group %s restarts after entry %d, but replica %s has stored entry %d",
				t.group, s.Index(), t.replica, index)
		}
	}
	t.run.monitor.seeded(t.group, t.replica)
	if t.witness != nil {
		t.witness.Recovered(s)
	}
	if f := t.run.onSeed.Swap(nil); f != nil {
		(*f)(placement.ReplicaNode(t.replica))
	}
}

func (t tracer) Applying(m fsm.Position, e *oplog.Entry, state raft.RaftState, term uint64) (applied func()) {
	before := witness.Digest{Epoch: m.Epoch(), Sum: m.Digest()}
	version := m.StateVersion()
	size, deadline := m.(fsm.State).DataBytes(), m.(fsm.Expiry).NextDeadline()
	return func() {
		defer replay.Enter(replay.Enter(0)) // the checkers must take no virtual time
		leads := state == raft.Leader && term == m.Term()
		t.run.record("%s applied %s %d, digest %x", t.replica, t.group, m.Index(), m.Digest())
		t.size.Store(m.(fsm.State).DataBytes())
		// An expiry can add data too, such as the completion of a generation.
		if expired := deadline != 0 && deadline <= m.Clock(); e.Allowance.Limited() && !expired {
			t.run.checkAllowance(t.group, e, size, t.size.Load())
		}
		if state != raft.Shutdown {
			t.run.monitor.applied(t.group, t.replica, m, term, leads)
		}
		if t.group == placement.System && m.StateVersion() != version {
			t.run.monitor.repairs.applied(m.(fsm.State))
		}
		if t.witness != nil {
			kept, _ := oplog.DecodeEntry(e.Append(nil)) // the replica reuses the memory of e
			t.witness.Applied(before, kept, m, leads)
		}
		if leads {
			t.run.monitor.triggers.applied(e, placement.ReplicaNode(t.replica))
		}
	}
}

// slowScripts makes each script take virtual time, up to most.
type slowScripts struct {
	scripts.Engine
	most time.Duration
}

func (s slowScripts) Run(
	ctx context.Context, user string, call func([][]byte) resp.Value, sha, text string, keys, argv [][]byte,
) (resp.Value, bool) {
	time.Sleep(s.most >> rand.IntN(12))
	return s.Engine.Run(ctx, user, call, sha, text, keys, argv)
}
