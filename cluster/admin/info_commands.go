package admin

// This part has the commands with which programs ask a node about itself, the cluster and its locks: INFO, CLUSTER, EVENTS and
// LOCK.TOP.

import (
	"sync/atomic"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/gossip"
	"phonond/cluster/health"
	"phonond/cluster/metadata"
	"phonond/cluster/metrics"
	"phonond/cluster/route"
	"phonond/cluster/rpc"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// InfoCommands are the commands that inform programs. The fields are what they need of the node. Only INFO is called before the node
// runs.
type InfoCommands struct {
	metrics.Source
	Config  *config.Config
	Started time.Time
	RunID   string // a random id of this run
	State   *metadata.State
	Table   *atomic.Pointer[route.Table]
	Peers   *rpc.Peers
	Survey  *health.Survey
	Router  func() *route.Router   // nil before the node runs
	Nodes   func() []system.Node   // with their latest addresses, sorted by region
	Heard   func() []gossip.Member // what gossip says of the nodes
	Process func() (now redisproto.Memory, peak, limit int64)
}

// Rows returns the commands for the server.
//
// Clients do not need CLUSTER, as every node answers for every key and none replies MOVED. It exists for programs that are set up
// for Redis Cluster, which find the nodes by SLOTS or SHARDS. Other programs call NODES or INFO to find out whether this is a Redis
// Cluster. Without resp.cluster_enabled, NODES replies like a single Redis. INFO replies cluster_enabled:0 instead of an error,
// because ioredis's cluster client treats an error as a failed node. See also unlessGuessed.
func (c *InfoCommands) Rows() []redisproto.Command {
	row := func(name string, arity int, since, complexity, syntax, summary string, run func(args [][]byte) resp.Value) redisproto.Command {
		return redisproto.Command{
			Spec: command.Spec{Name: name, Arity: arity, Flags: command.Local | command.Stale, Since: since, Complexity: complexity, Syntax: syntax, Summary: summary},
			Run:  func(_ *redisproto.Client, args [][]byte) resp.Value { return run(args) },
		}
	}
	info := row("info", -1, "1.0.0", "O(N)", "[section [section ...]]", "The figures of the node, in the form that Redis tools read.", c.info)
	info.Flags |= command.Loading
	info.Group, info.Categories = "server", []string{"dangerous"}
	cluster := redisproto.Command{
		Spec: command.Spec{
			Name: "cluster", Arity: -2, Flags: command.Local | command.Stale, Group: "cluster", Since: "3.0.0", Syntax: "subcommand [arg ...]",
			Summary: "Views of the cluster in the forms of Redis Cluster.",
		},
		Subs: []redisproto.Command{
			row("cluster|info", 2, "3.0.0", "O(1)", "", "The state of the cluster, with resp.cluster_enabled.", c.clusterInfo),
			row("cluster|myid", 2, "3.0.0", "O(1)", "", "The id of this node, in the form that Redis's have.", c.clusterMyID),
			row("cluster|nodes", 2, "3.0.0", "O(N)", "", "The nodes, with the slots of those that lead a region's group, with resp.cluster_enabled.", c.clusterNodes),
			row("cluster|slots", 2, "3.0.0", "O(N)", "", "The ranges of slots: the leader of the group, then its other nodes.", c.clusterSlots),
			row("cluster|shards", 2, "7.0.0", "O(N)", "", "The regions' groups, with their slots and nodes.", c.clusterShards),
			row("cluster|keyslot", 3, "3.0.0", "O(1)", "key", "The slot that the key is in.", clusterKeySlot),
		},
	}
	for i := range cluster.Subs {
		cluster.Subs[i].Run = c.unlessGuessed(cluster.Subs[i].Run)
	}
	events := redisproto.Command{
		Spec: command.Spec{
			Name: "events", Arity: -4, Flags: command.Local | command.NoScript, Group: "lock", Complexity: "O(M)",
			FirstKey: 1, LastKey: 1, KeyStep: 1, Patterns: eventsPattern,
			Syntax:  "key|prefix* FROM cursor [COUNT count] [BLOCK milliseconds]",
			Summary: "What happened to locks, permits and references, in order: the cursor for the next call, and the events.",
		},
		Run: c.readEvents,
	}
	top := redisproto.Command{
		Spec: command.Spec{
			Name: "lock.top", Arity: -1, Flags: command.Local | command.NoScript | command.NeedsEveryKey, Group: "lock", Complexity: "O(M)", ShowsOwners: true,
			Syntax:  "[COUNT count] [BY HELD|WAITED|WANTED [CLIENT text]]",
			Summary: "The keys that were waited for longest. With BY, the locks that are held longest, or are waited for longest or by most clients.",
		},
		Run: c.topLocks,
	}
	return []redisproto.Command{info, cluster, events, top}
}

// owners returns the groups that can have keys.
func (c *InfoCommands) owners() []string { return c.Table.Load().Owners(c.State.Load().RegionNames()) }
