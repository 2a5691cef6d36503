// Package rebalance moves a group's leadership and replicas. [Leader] transfers leadership to better nodes, and changes
// Raft membership one safe step at a time toward the cluster metadata. [Repairer] replaces the replicas of dead nodes,
// and [Standbys] adds those that mirrors lack. Package node starts all three. It never moves keys: package migration
// does.
package rebalance

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/fsm/system"
)

// Leader manages the leadership and membership of the groups that this node leads.
type Leader struct {
	Node, Region string // this node's id and region
	// HomeDelay is how long a voter in a group's preferred region must stay healthy before leadership returns to it.
	HomeDelay time.Duration
	Log       *slog.Logger
	Tasks     *tasks.Tasks
	State     *metadata.State
	Peers     *rpc.Peers
	Survey    *health.Survey
	Disk      *storage.SpaceMonitor
	Slow      *SlowDisk

	Groups group.Local
	Mux    *late.Value[*transport.Mux]
}

const (
	// checkInterval is how often a leader checks whether another node should lead.
	checkInterval = time.Second
	// transferTimeout bounds a leadership transfer.
	transferTimeout = 10 * time.Second
)

// Handlers returns the RPC handlers for leadership transfers by method name.
func (l *Leader) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// transfers the leadership of a group
		"transfer": rpc.Action(l.handleTransfer),
	}
}

// Transfer transfers the leadership of a locally led group to a node, or to the best voter if to is "".
func (l *Leader) Transfer(ctx context.Context, g *group.Group, to string) error {
	candidates := []string{to}
	if to == "" {
		candidates = l.State.Load().Group(g.Name()).Leaders
	}
	target, err := l.pickTarget(g, candidates, status.SpaceFull) // a leader with a full disk is better than none
	if err != nil {
		return err
	}
	return g.TransferLeadership(ctx, target)
}

// transferTo transfers leadership to target and logs a failure. All writes block until it returns.
func (l *Leader) transferTo(g *group.Group, target string) {
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, transferTimeout)
	defer cancel()
	if err := g.TransferLeadership(ctx, target); err != nil {
		l.Log.Warn("failed to transfer leadership", "group", g.Name(), "to", target, "error", err)
	}
}

// FailoverOrder returns the nodes that stand for election, in order, when a leader's process exits: the voters
// in the home region, which are close to each other, and then one other. Distant voters could start elections
// simultaneously and split the vote.
func FailoverOrder(state *system.State, name, leader string) (list []string) {
	spec := state.Group(name)
	if spec == nil {
		return nil
	}
	away := ""
	for _, id := range append(slices.Clone(spec.Leaders), spec.Voters...) {
		node := state.Node(id)
		switch {
		case id == leader || node == nil || slices.Contains(list, id) || slices.Contains(state.Witnesses, node.Region):
		case node.Region == spec.Home:
			list = append(list, id)
		case away == "":
			away = id
		}
	}
	if away != "" {
		list = append(list, away)
	}
	return list
}
