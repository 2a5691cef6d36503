package leadership

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"phonond/cluster/internal/group/raftshim"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
)

// ElectionsConfig holds the timeouts of [Elections], and the parts of a group that it uses.
type ElectionsConfig struct {
	Node    string
	Replica string
	Raft    *raftshim.Raft
	Stream  raft.StreamLayer
	Lead    *Tracker
	Tasks   *tasks.Tasks
	Log     *slog.Logger

	// Timeout is this replica's election timeout, until [Elections.SetTimeout] changes it.
	Timeout time.Duration
	// HomeTimeout is the election timeout of the voters in the group's home region.
	HomeTimeout time.Duration
	// FailoverOrder returns the nodes that campaign, in turn, when the leader's process on the given node has
	// exited. If it is nil, failover waits for the election timeout.
	FailoverOrder func(leader string) []string
}

// Elections follows the group's leader, and decides when this replica campaigns.
type Elections struct {
	cfg       ElectionsConfig
	timeout   atomic.Int64 // see [Elections.SetTimeout], in ns
	sawLeader atomic.Bool
}

// NewElections returns the component. The caller runs [Elections.WatchLeader] and [Elections.WatchForFailover].
func NewElections(cfg ElectionsConfig) *Elections {
	e := &Elections{cfg: cfg}
	e.timeout.Store(int64(cfg.Timeout))
	return e
}

// Leader returns the ID of the node that this replica believes to be the leader, or "".
func (e *Elections) Leader() string {
	_, id := e.cfg.Raft.LeaderWithID()
	return placement.ReplicaNode(string(id))
}

// SawLeader reports whether the group has had a leader, as far as this replica knows, since it started.
func (e *Elections) SawLeader() bool { return e.sawLeader.Load() }

// WatchLeader handles the changes of leader that raft reports, until the group stops.
func (e *Elections) WatchLeader() {
	ch := make(chan raft.Observation, 1)
	o := raft.NewObserver(ch, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})
	e.cfg.Raft.RegisterObserver(o)
	defer e.cfg.Raft.DeregisterObserver(o)

	for {
		leader := e.Leader()
		if leader != "" && leader != e.cfg.Node {
			e.cfg.Lead.sawOtherLeader.Store(true)
		}
		if leader != "" && !e.sawLeader.Swap(true) {
			e.reloadTimeout()
		}
		select {
		case <-ch:
			e.cfg.Lead.signal()
		case <-e.cfg.Tasks.Ctx.Done():
			return
		}
	}
}

// SetTimeout sets the election timeout. Until the replica has seen a leader, raft keeps the one that it started with.
func (e *Elections) SetTimeout(d time.Duration) {
	if e.timeout.Swap(int64(d)) != int64(d) && e.sawLeader.Load() {
		e.reloadTimeout()
	}
}

func (e *Elections) reloadTimeout() {
	e.cfg.Raft.Reload(func(c *raft.ReloadableConfig) {
		c.ElectionTimeout = time.Duration(e.timeout.Load())
		c.HeartbeatTimeout = c.ElectionTimeout
	})
}
