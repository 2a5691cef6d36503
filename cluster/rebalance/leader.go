// Package rebalance is what a node does for the groups that it leads. It hands a group over when another node should lead, and
// changes the members of a group, one safe step after the other.
package rebalance

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"phonond/cluster/group"
	"phonond/cluster/health"
	"phonond/cluster/metadata"
	"phonond/cluster/rpc"
	"phonond/cluster/storage"
	"phonond/cluster/tasks"
	"phonond/fsm/system"
)

// Lead has what a node needs for the groups that it leads.
type Lead struct {
	Node, Region string        // of this node
	Settle       time.Duration // how long a voter of the home region must have been healthy before it gets the leadership back
	Log          *slog.Logger
	Tasks        *tasks.Tasks
	State        *metadata.State
	Peers        *rpc.Peers
	Survey       *health.Survey
	Writes       *storage.SlowDiskDetector // judges how long writes to this node's disk take
	Slow         SlowDisk

	Space  func() storage.Space           // of this node's disk
	Groups func() map[string]*group.Group // the replicas on this node, by the names of their groups
}

const (
	// lookEvery is how often a leader checks whether another node should lead.
	lookEvery = time.Second
	// transferTimeout is how long a leader may take to hand over.
	transferTimeout = 10 * time.Second
)

// Answers has what this node answers other nodes.
func (l *Lead) Answers() map[string]rpc.Handler {
	return map[string]rpc.Handler{
		// transfers the leadership of a group
		"transfer": rpc.Action(l.answerTransfer),
	}
}

// HandOver transfers the leadership to a node, or to the best voter if to is "".
func (l *Lead) HandOver(ctx context.Context, g *group.Group, to string) error {
	candidates := []string{to}
	if to == "" {
		candidates = l.State.Load().Group(g.Name()).Leaders
	}
	successor, err := l.successor(g, candidates, storage.SpaceFull) // a full disk is better than no leader
	if err != nil {
		return err
	}
	return g.TransferLeadership(ctx, successor)
}

// transfer has a node lead a group from now on that this node leads. All writes wait for the outcome.
func (l *Lead) transfer(g *group.Group, heir string) {
	ctx, cancel := context.WithTimeout(l.Tasks.Ctx, transferTimeout)
	defer cancel()
	if err := g.TransferLeadership(ctx, heir); err != nil {
		l.Log.Warn("could not transfer the leadership", "group", g.Name(), "to", heir, "error", err)
	}
}

// Heirs returns the nodes which take over a group when the process of its leader has ended: those in its home region, which
// are near each other, and then one other. Voters that are far from each other could ask for votes at the same time, and none
// would be elected.
func Heirs(state *system.State, name, leader string) (list []string) {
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
