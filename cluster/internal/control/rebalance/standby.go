package rebalance

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/status"
	"phonond/fsm/system"
)

// standbyInterval is how often the system group's leader looks for mirrors without a standby.
const standbyInterval = 2 * time.Second

// Standbys gives each region with a mirror a second replica of every group. A plan does that too, but only for the
// mirrors that its node knows of at the time, because mirrors are in the nodes' configurations and not in the metadata.
//
// Like [Repairer], it acts only on the system group's leader, and changes only the metadata. It asks each node once per
// start whether it has a mirror, and otherwise sends nothing unless a standby is due.
type Standbys struct {
	Log       *slog.Logger
	Tasks     *tasks.Tasks
	State     *metadata.State
	Peers     *rpc.Peers
	Survey    *health.Survey
	HasMirror metadata.HasMirror // by this node's configuration

	Members Members
	History History

	answers map[run]bool // whether each node has a mirror
	failure string       // the last logged error
}

// Members lists the cluster's nodes, each with the incarnation of its latest start.
type Members interface {
	Nodes() []system.Node
}

// run is one start of a node. Only a restart gives a node a mirror.
type run struct {
	node, region string
	incarnation  uint64
}

// Run adds standbys as they become due, until this node stops.
func (a *Standbys) Run() {
	for a.Tasks.Pause(standbyInterval, false) {
		g := a.State.Local()
		if g == nil || !g.IsLeader() || metadata.RepairSuspended(a.State.Load()) != "" {
			continue
		}
		failure := ""
		if err := a.check(g.Peers()); err != nil {
			failure = metadata.Reason(err)
		}
		if failure != "" && failure != a.failure && a.Tasks.Ctx.Err() == nil {
			a.Log.Warn("failed to add a standby for a mirror", "error", failure)
		}
		a.failure = failure
	}
}

func (a *Standbys) check(peers []status.Peer) error {
	s := a.State.Load()
	silent := slices.DeleteFunc(s.NodeIDs(), func(id string) bool {
		return id == a.Peers.Self || slices.ContainsFunc(peers, func(p status.Peer) bool {
			return p.Node == id && 0 <= p.Contact && p.Contact <= silenceThreshold
		})
	})
	mirrors := a.mirrors(silent)
	ifRoom := *s
	err := metadata.AddStandbys(&ifRoom, placement.Health{Down: silent}, mirrors)
	if err != nil || ifRoom.LastNumber == s.LastNumber { // each new replica takes a number
		return err
	}

	groups := a.Survey.Groups()
	ctx, cancel := context.WithTimeout(a.Tasks.Ctx, decisionTimeout)
	defer cancel()
	before, after, err := a.State.ChangeOrPreview(ctx, false, func(_, now *system.State) error {
		if now.LastNumber != s.LastNumber {
			return errOutdated
		}
		_, err := health.AddStandbys(now, groups, mirrors)
		return err
	})
	switch {
	case errors.Is(err, errOutdated):
		return nil
	case err != nil:
		return err
	}
	if moves := strings.Join(metadata.DescribeChanges(before, after), "; "); moves != "" {
		a.Log.Info("added a standby for a mirror", "moves", moves)
		a.History.AddNodeEvent("", "repair added a standby for a mirror: "+moves)
	}
	return nil
}

// errOutdated postpones a decision to the next check, because the survey may have missed replicas that need room too.
var errOutdated = errors.New("replicas have just been added")

// mirrors returns which regions have a mirror, according to this node or to any of their own. It asks the nodes that
// have started since the last call, unless they are silent.
func (a *Standbys) mirrors(silent []string) metadata.HasMirror {
	known := a.answers
	a.answers = map[run]bool{}
	unknown := map[string]run{}
	for _, n := range a.Members.Nodes() {
		r := run{node: n.ID, region: n.Region, incarnation: n.Incarnation}
		if has, asked := known[r]; asked {
			a.answers[r] = has
		} else if !slices.Contains(silent, n.ID) && !a.HasMirror(n.Region) {
			unknown[n.ID] = r
		}
	}
	if len(unknown) > 0 {
		maps.Copy(a.answers, a.ask(unknown))
	}

	regions := map[string]bool{}
	for r, has := range a.answers {
		regions[r.region] = regions[r.region] || has
	}
	return func(region string) bool { return regions[region] || a.HasMirror(region) }
}

var errNotAsked = errors.New("not asked")

// ask returns the answers of those of the given nodes that respond.
func (a *Standbys) ask(nodes map[string]run) map[run]bool {
	reports := rpc.CallAll(a.Peers, func(ctx context.Context, id string) (health.NodeReport, error) {
		if _, due := nodes[id]; !due {
			return health.NodeReport{}, errNotAsked
		}
		return a.Survey.ReportOf(ctx, id)
	})
	answers := map[run]bool{}
	for id, report := range reports {
		answers[nodes[id]] = report.Mirror
	}
	return answers
}
