package info

import (
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/internal/route"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/resp"
)

var errNoCluster = resp.Err("ERR This instance has cluster support disabled")

// autoDetecting holds the library names of rueidis and valkey-go. By default they send CLUSTER SLOTS to every
// server, treat one that replies as a Redis Cluster, and then panic on cross-slot commands.
var autoDetecting = map[string]bool{"rueidis": true, "valkey": true}

// hideFromAutoDetect makes a CLUSTER subcommand reply to rueidis and valkey-go like a standalone Redis, unless
// resp.cluster_enabled is set.
func (c *Commands) hideFromAutoDetect(
	run func(*redisproto.Client, [][]byte) resp.Value,
) func(*redisproto.Client, [][]byte) resp.Value {
	return func(client *redisproto.Client, args [][]byte) resp.Value {
		if !c.Config.RESP.ClusterEnabled && autoDetecting[client.Library()] {
			return errNoCluster
		}
		return run(client, args)
	}
}

// RedisID returns a node's id in Redis's form: 40 hex digits.
func RedisID(node string) string {
	sum := sha1.Sum([]byte(node))
	return hex.EncodeToString(sum[:])
}

// endpoint returns the node's client address.
func (n *clusterNode) endpoint() (host string, port int) {
	host, service, _ := net.SplitHostPort(n.RESPAddr)
	port, _ = strconv.Atoi(service)
	return host, port
}

// clusterMyID implements CLUSTER MYID.
func (c *Commands) clusterMyID(*redisproto.Client, [][]byte) resp.Value {
	return resp.Str(RedisID(c.Peers.Self))
}

// clusterKeySlot implements CLUSTER KEYSLOT key.
func clusterKeySlot(_ *redisproto.Client, args [][]byte) resp.Value {
	return resp.Int(int(route.Slot(args[2])))
}

// clusterInfo implements CLUSTER INFO.
func (c *Commands) clusterInfo(client *redisproto.Client, _ [][]byte) resp.Value {
	if !c.Config.RESP.ClusterEnabled {
		return verbatim(lines(c.infoCluster()))
	}
	var ok, size, nodes int
	var currentEpoch, myEpoch uint64
	for _, s := range c.shardsFor(client) {
		ok += countSlots(s.slots)
		if len(s.slots) > 0 {
			size++
		}
		nodes += len(s.nodes)
		currentEpoch = max(currentEpoch, s.epoch)
		if slices.ContainsFunc(s.nodes, func(n *clusterNode) bool { return n.ID == c.Peers.Self }) {
			myEpoch = s.epoch
		}
	}

	state := "ok"
	assigned := countSlots(c.State.Load().Slots)
	if ok < assigned {
		state = "fail"
	}
	return verbatim(lines([]redisproto.Field{
		field("cluster_enabled", 1),
		field("cluster_state", state),
		field("cluster_slots_assigned", assigned),
		field("cluster_slots_ok", ok),
		field("cluster_slots_pfail", 0),
		field("cluster_slots_fail", assigned-ok),
		field("cluster_known_nodes", nodes),
		field("cluster_size", size),
		field("cluster_current_epoch", currentEpoch),
		field("cluster_my_epoch", myEpoch),
	}))
}

func countSlots(ranges []system.Slots) (count int) {
	for _, r := range ranges {
		count += int(r.Last) - int(r.First) + 1
	}
	return count
}

// lines formats fields as INFO does, one per line.
func lines(fields []redisproto.Field) string {
	var b strings.Builder
	for _, f := range fields {
		fmt.Fprintf(&b, "%s:%s\r\n", f.Name, f.Value)
	}
	return b.String()
}

func verbatim(text string) resp.Value { return resp.Value{Kind: resp.Verbatim, Str: text} }

// clusterNodes implements CLUSTER NODES.
func (c *Commands) clusterNodes(client *redisproto.Client, _ [][]byte) resp.Value {
	if !c.Config.RESP.ClusterEnabled {
		return errNoCluster
	}
	var b strings.Builder
	for _, s := range c.shardsFor(client) {
		for i, n := range s.nodes {
			flags := "slave"
			master := RedisID(s.nodes[0].ID)
			link := "connected"
			slots := ""
			if i == 0 {
				flags, master = "master", "-"
				for _, r := range s.slots {
					slots += fmt.Sprintf(" %d-%d", r.First, r.Last)
				}
			}
			if n.ID == c.Peers.Self {
				flags = "myself," + flags
			}
			if n.failed {
				flags += ",fail"
				link = "disconnected"
			}
			_, bus, _ := net.SplitHostPort(n.ClusterAddr)
			// Redis's format is: id address@bus-port flags master ping-sent pong-received epoch link-state slots.
			fmt.Fprintf(&b, "%s %s@%s %s %s 0 0 %d %s%s\n",
				RedisID(n.ID), n.RESPAddr, bus, flags, master, s.epoch, link, slots)
		}
	}
	return verbatim(b.String())
}

// clusterSlots implements CLUSTER SLOTS. Like Redis, it omits failed replicas, and slots that no node serves.
func (c *Commands) clusterSlots(client *redisproto.Client, _ [][]byte) resp.Value {
	list := resp.EmptyArray
	for _, s := range c.shardsFor(client) {
		var nodes []resp.Value
		for _, n := range s.nodes {
			if !n.failed {
				host, port := n.endpoint()
				node := resp.List(resp.Str(host), resp.Int(port), resp.Str(RedisID(n.ID)), resp.EmptyArray)
				nodes = append(nodes, node)
			}
		}
		for _, r := range s.slots {
			bounds := []resp.Value{resp.Int(int(r.First)), resp.Int(int(r.Last))}
			list.Elems = append(list.Elems, resp.List(append(bounds, nodes...)...))
		}
	}
	return list
}

// clusterShards implements CLUSTER SHARDS.
func (c *Commands) clusterShards(client *redisproto.Client, _ [][]byte) resp.Value {
	list := resp.EmptyArray
	for _, s := range c.shardsFor(client) {
		var slots, nodes []resp.Value
		for _, r := range s.slots {
			slots = append(slots, resp.Int(int(r.First)), resp.Int(int(r.Last)))
		}
		for i, n := range s.nodes {
			role := "replica"
			health := "online"
			offset := uint64(0)
			if i == 0 {
				role = "master"
			}
			if n.failed {
				health = "fail" // Redis sends this, although its manual says "failed"
			}
			for _, name := range s.groups {
				offset += n.status(name).LastLog
			}
			host, port := n.endpoint()
			nodes = append(nodes, resp.Fields("id", RedisID(n.ID), "port", port, "ip", host, "endpoint", host,
				"role", role, "replication-offset", offset, "health", health))
		}
		list.Elems = append(list.Elems, resp.Fields("slots", resp.List(slots...), "nodes", resp.List(nodes...)))
	}
	return list
}
