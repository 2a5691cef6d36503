// Package info describes a node and its cluster in the formats of Redis: INFO and CLUSTER. Package node registers
// both with the Redis server. It only reads.
package info

import (
	"sync"
	"sync/atomic"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/membership"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/observe/metrics"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/route"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// Commands implements INFO and CLUSTER. Only INFO is called before the node is running.
type Commands struct {
	Version    string // version of the phonond binary
	Config     *config.Config
	Started    time.Time
	RunID      string // random id of this process
	State      *metadata.State
	Table      *atomic.Pointer[route.Table]
	Peers      *rpc.Peers
	Survey     *health.Survey
	Router     *late.Value[*route.Router] // empty until the node is running
	Server     *late.Value[*redisproto.Server]
	Groups     group.Local
	Membership *membership.Membership
	Gate       health.Gate
	Disk       metrics.Disk
	Mirror     metrics.Mirror
	Broker     metrics.Broker
	Fencing    *metrics.FencingRejects
	Memory     *health.Memory

	trustedListen sync.Map // the last known resp.trusted_listen of each node, by its id
}

// All returns the commands to register with the Redis server.
//
// Clients do not need CLUSTER, because every node serves every key and none replies MOVED. It exists for
// clients configured for Redis Cluster, which discover nodes with SLOTS or SHARDS. Others call NODES or INFO to
// detect a Redis Cluster. Without resp.cluster_enabled, NODES replies like a standalone Redis, and INFO replies
// cluster_enabled:0 rather than an error, which ioredis's cluster client would treat as a failed node. See also
// hideFromAutoDetect.
func (c *Commands) All() []redisproto.Command {
	row := func(
		name string, arity int, since, complexity, syntax, summary string,
		run func(*redisproto.Client, [][]byte) resp.Value,
	) redisproto.Command {
		return redisproto.Command{
			Spec: command.Spec{
				Name:       name,
				Arity:      arity,
				Flags:      command.Local | command.Stale,
				Since:      since,
				Complexity: complexity,
				Syntax:     syntax,
				Summary:    summary,
			},
			Run: run,
		}
	}

	info := row("info", -1, "1.0.0", "O(N)", "[section [section ...]]",
		"Returns information and statistics about the node, in Redis's format.", c.info)
	info.Flags |= command.Loading
	info.Group = "server"
	info.Categories = []string{"dangerous"}
	cluster := redisproto.Command{
		Spec: command.Spec{
			Name:    "cluster",
			Arity:   -2,
			Flags:   command.Local | command.Stale,
			Group:   "cluster",
			Since:   "3.0.0",
			Syntax:  "subcommand [arg ...]",
			Summary: "Describes the cluster in the formats of Redis Cluster.",
		},
		Subs: []redisproto.Command{
			row("cluster|info", 2, "3.0.0", "O(1)", "",
				"Returns the state of the cluster. Requires resp.cluster_enabled.",
				c.clusterInfo),
			row("cluster|myid", 2, "3.0.0", "O(1)", "", "Returns this node's id in Redis's format.", c.clusterMyID),
			row("cluster|nodes", 2, "3.0.0", "O(N)", "",
				"Lists the nodes with their roles, health and slots. Requires resp.cluster_enabled.",
				c.clusterNodes),
			row("cluster|slots", 2, "3.0.0", "O(N)", "",
				"Lists the slot ranges, each with its master followed by the reachable replicas.",
				c.clusterSlots),
			row("cluster|shards", 2, "7.0.0", "O(N)", "",
				"Lists the shards with their slots and nodes.",
				c.clusterShards),
			row("cluster|keyslot", 3, "3.0.0", "O(1)", "key", "Returns the hash slot of a key.", clusterKeySlot),
		},
	}
	for i := range cluster.Subs {
		cluster.Subs[i].Run = c.hideFromAutoDetect(cluster.Subs[i].Run)
	}
	return []redisproto.Command{info, cluster}
}
