package followerread

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/route"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// Node holds the parts of the node that [Reads] depends on.
type Node struct {
	Region string
	MaxAge time.Duration        // maximum staleness of a bounded-staleness read
	Uptime func() time.Duration // a monotonic clock that keeps running while the machine is suspended
	Peers  *rpc.Peers
	Groups group.Local
	State  Metadata
	Tasks  *tasks.Tasks
	Router *late.Value[*route.Router] // empty during startup
	Gate   Gate
}

// Metadata gives access to the cluster metadata.
type Metadata interface {
	// Load returns this node's copy, or nil until it has joined its cluster.
	Load() *system.State
	// Latest returns the metadata by a linearizable read.
	Latest(ctx context.Context) (*system.State, error)
}

// Gate shuts clients out while a backup is restored. Err returns nil while it is open.
type Gate interface {
	Err() error
}

// pollInterval is the period of the background tasks.
const pollInterval = time.Second

// methodNear is the RPC with which a node reads from a neighbor's replica.
const methodNear = "near"

// New returns the local reads of a node and registers their RPC handler.
func New(n *Node) *Reads {
	r := &Reads{
		MaxAge:     n.MaxAge,
		Uptime:     n.Uptime,
		Position:   n.Peers.Commands.Call("position"),
		node:       n,
		router:     lateRouter{n.Router},
		peers:      n.Peers,
		commands:   n.Peers.Commands,
		replies:    n.Peers.Replies,
		background: n.background,
	}
	n.Peers.Register(map[string]rpc.Handler{methodNear: r.serve})
	return r
}

func (n *Node) background(f func(ctx context.Context)) {
	n.Tasks.Go(func() { f(n.Tasks.Ctx) })
}

// enabled reports whether local reads are possible: the replicas are open, and no restore is running.
func (n *Node) enabled() bool {
	return n.Groups.Running() && n.Gate.Err() == nil
}

// replica returns the local replica of a group, or nil.
func (n *Node) replica(group string) Replica {
	if g := n.Groups.All()[group]; g != nil {
		return g
	}
	return nil
}

// latestMigration returns the number of the latest migration (0 if none) and whether it is still running.
func (n *Node) latestMigration() (number uint64, underWay bool) {
	s := n.State.Load()
	if s.Migration == nil {
		return s.LastMigration, false
	}
	return s.Migration.Number, true
}

// readEverywhere reports whether all keys of c are under a read-everywhere prefix.
func (n *Node) readEverywhere(c *command.Call) bool {
	covered, all := n.countEverywhereKeys(c)
	return covered > 0 && covered == all
}

// WaitsForIntent reports whether c is a write that may have to notify the replicas that read locally: it names
// a key under a read-everywhere prefix, or no key at all.
func (n *Node) WaitsForIntent(c command.Call) bool {
	if s := n.State.Load(); s == nil || len(s.Everywhere) == 0 || !c.Spec.Has(command.Write) {
		return false
	}
	covered, all := n.countEverywhereKeys(&c)
	return covered > 0 || all == 0
}

// KeepRegistered keeps the proposer id that is used for writes to read-everywhere keys registered with all
// groups, until the node stops.
func (n *Node) KeepRegistered() {
	for n.Tasks.Pause(pollInterval, false) {
		if len(n.State.Load().Everywhere) == 0 {
			continue
		}
		for _, name := range n.State.Load().RegionNames() {
			n.Router.Get().KeepRegistered(n.Tasks.Ctx, name)
		}
	}
}

// countEverywhereKeys returns how many keys of c are under a read-everywhere prefix, and how many keys c has.
// Both are 0 if the cluster has no such prefix.
func (n *Node) countEverywhereKeys(c *command.Call) (covered, all int) {
	s := n.State.Load()
	if s == nil || len(s.Everywhere) == 0 {
		return 0, 0
	}
	var buf [8][]byte
	keys, _ := c.Spec.Keys(buf[:0], c.Args)
	for _, key := range keys {
		tag := string(route.Tag(key))
		if slices.ContainsFunc(s.Everywhere, func(prefix string) bool { return strings.HasPrefix(tag, prefix) }) {
			covered++
		}
	}
	return covered, len(keys)
}

// SyncPrefixes copies the read-everywhere prefixes from the cluster metadata into the groups that this node
// leads, until the node stops.
func (n *Node) SyncPrefixes() {
	for n.Tasks.Pause(pollInterval, false) {
		for name, g := range n.Groups.All() {
			if name != placement.System && g.IsLeader() {
				n.syncPrefixesOf(name, g)
			}
		}
	}
}

// syncPrefixesOf updates the prefixes of one group, if they differ from those in the metadata.
func (n *Node) syncPrefixesOf(name string, g *group.Group) {
	// SetEverywhere changes nothing itself. It returns the command to run, or nil if the prefixes already match.
	if g.SetEverywhere(n.State.Load().Everywhere) == nil {
		return
	}
	s, err := n.State.Latest(n.Tasks.Ctx) // the local copy may be stale
	if err != nil {
		return
	}
	args := g.SetEverywhere(s.Everywhere)
	if args == nil {
		return
	}
	if reply := n.Router.Get().RunOne(n.Tasks.Ctx, 0, name, args...); reply.IsError() {
		n.Peers.Log.Warn("failed to update a group's read-everywhere prefixes; will retry",
			"group", name, "error", reply.Str)
	}
}

// neighbors returns the other nodes in this region with a replica of a group.
func (n *Node) neighbors(group string) (nodes []string) {
	s := n.State.Load()
	if s == nil || s.Group(group) == nil {
		return nil
	}
	for _, id := range s.Group(group).Replicas() {
		if node := s.Node(id); id != n.Peers.Self && node != nil && node.Region == n.Region {
			nodes = append(nodes, id)
		}
	}
	return nodes
}

var errNoRouter = errors.New("the node is starting")

// lateRouter forwards to the node's router. Only Read may be called before the node is running.
type lateRouter struct{ *late.Value[*route.Router] }

func (l lateRouter) AsReads(calls []command.Call) []command.Call { return l.Get().AsReads(calls) }

func (l lateRouter) Stamp(calls []command.Call) []command.Call { return l.Get().Stamp(calls) }

func (l lateRouter) Owner(c command.Call) (group string, ok bool) { return l.Get().Owner(c) }

func (l lateRouter) Read(
	ctx context.Context, group string, calls []command.Call, claim replybudget.Claim,
) ([]resp.Value, error) {
	r := l.Get()
	if r == nil {
		return nil, errNoRouter
	}
	return r.Read(ctx, group, calls, claim)
}
