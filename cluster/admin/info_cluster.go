package admin

import (
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"

	"phonond/cluster/health"
	"phonond/cluster/route"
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
func (c *InfoCommands) hideFromAutoDetect(run func(*redisproto.Client, [][]byte) resp.Value) func(*redisproto.Client, [][]byte) resp.Value {
	return func(client *redisproto.Client, args [][]byte) resp.Value {
		if !c.Config.RESP.ClusterEnabled && autoDetecting[client.Library()] {
			return errNoCluster
		}
		return run(client, args)
	}
}

// shard presents a data group as a Redis Cluster shard.
type shard struct {
	health.GroupView
	slots []system.Slots
}

// shards returns the data groups in region order.
func (c *InfoCommands) shards() []shard {
	state := c.State.Load()
	groups := c.Survey.Groups()
	var list []shard
	for _, r := range state.Regions {
		s := shard{}
		for _, g := range groups {
			if g.Name == r.Name {
				s.GroupView = g
			}
		}
		for _, slots := range state.Slots {
			if slots.Region == r.Name {
				s.slots = append(s.slots, slots)
			}
		}
		list = append(list, s)
	}
	return list
}

// members returns the shard's nodes, the leader first.
func (s *shard) members() []health.Report {
	list := slices.Clone(s.Replicas)
	slices.SortStableFunc(list, func(a, b health.Report) int {
		switch {
		case a.Node == s.Leader:
			return -1
		case b.Node == s.Leader:
			return 1
		}
		return 0
	})
	return list
}

// RedisID returns a node's id in Redis's form: 40 hex digits.
func RedisID(node string) string {
	sum := sha1.Sum([]byte(node))
	return hex.EncodeToString(sum[:])
}

// endpoint returns a node's client address.
func (c *InfoCommands) endpoint(id string) (host string, port int) {
	for _, node := range c.Nodes() {
		if node.ID == id {
			h, p, _ := net.SplitHostPort(node.RESPAddr)
			host = h
			port, _ = strconv.Atoi(p)
		}
	}
	return host, port
}

// clusterMyID implements CLUSTER MYID.
func (c *InfoCommands) clusterMyID([][]byte) resp.Value { return resp.Str(RedisID(c.Peers.Self)) }

// clusterKeySlot implements CLUSTER KEYSLOT key.
func clusterKeySlot(args [][]byte) resp.Value { return resp.Int(int(route.Slot(args[2]))) }

// clusterInfo implements CLUSTER INFO.
func (c *InfoCommands) clusterInfo([][]byte) resp.Value {
	if !c.Config.RESP.ClusterEnabled {
		return fieldLines(c.infoCluster())
	}
	assigned, ok, size := 0, 0, 0
	for _, s := range c.shards() {
		count := 0
		for _, r := range s.slots {
			count += int(r.Last) - int(r.First) + 1
		}
		assigned += count
		if s.Leader != "" {
			ok += count
		}
		if count > 0 {
			size++
		}
	}
	state := "ok"
	if ok < assigned {
		state = "fail"
	}
	cluster := c.State.Load()
	return fieldLines([]redisproto.Field{
		field("cluster_enabled", 1), field("cluster_state", state), field("cluster_slots_assigned", assigned), field("cluster_slots_ok", ok),
		field("cluster_slots_pfail", 0), field("cluster_slots_fail", assigned-ok), field("cluster_known_nodes", len(cluster.Nodes)),
		field("cluster_size", size), field("cluster_current_epoch", cluster.Epoch), field("cluster_my_epoch", cluster.Epoch),
	})
}

// fieldLines formats fields as INFO does, one per line.
func fieldLines(fields []redisproto.Field) resp.Value {
	var b strings.Builder
	for _, f := range fields {
		fmt.Fprintf(&b, "%s:%s\r\n", f.Name, f.Value)
	}
	return resp.Value{Kind: resp.Verbatim, Str: b.String()}
}

// clusterNodes implements CLUSTER NODES.
func (c *InfoCommands) clusterNodes([][]byte) resp.Value {
	if !c.Config.RESP.ClusterEnabled {
		return errNoCluster
	}
	shards := c.shards()
	alive := map[string]bool{c.Peers.Self: true}
	for _, m := range c.Gossip() {
		alive[m.ID] = alive[m.ID] || m.Alive
	}
	var b strings.Builder
	for _, node := range c.Nodes() {
		flags, master, slots, epoch := "slave", "-", "", uint64(0)
		for _, s := range shards {
			switch {
			case s.Leader == node.ID:
				flags, master, epoch = "master", "-", s.Term
				for _, r := range s.slots {
					slots += fmt.Sprintf(" %d-%d", r.First, r.Last)
				}
			case s.Name == node.Region && s.Leader != "" && flags == "slave":
				master, epoch = RedisID(s.Leader), s.Term
			}
		}
		link := "connected"
		if node.ID == c.Peers.Self {
			flags = "myself," + flags
		}
		if !alive[node.ID] {
			flags, link = flags+",fail?", "disconnected"
		}
		_, bus, _ := net.SplitHostPort(node.ClusterAddr)
		fmt.Fprintf(&b, "%s %s@%s %s %s 0 0 %d %s%s\n", RedisID(node.ID), node.RESPAddr, bus, flags, master, epoch, link, slots)
	}
	return resp.Value{Kind: resp.Verbatim, Str: b.String()}
}

// clusterSlots implements CLUSTER SLOTS.
func (c *InfoCommands) clusterSlots([][]byte) resp.Value {
	list := resp.EmptyArray
	for _, s := range c.shards() {
		if s.Leader == "" {
			continue // like Redis, omit slots that no node serves
		}
		for _, r := range s.slots {
			entry := []resp.Value{resp.Int(int(r.First)), resp.Int(int(r.Last))}
			for _, m := range s.members() {
				host, port := c.endpoint(m.Node)
				entry = append(entry, resp.List(resp.Str(host), resp.Int(port), resp.Str(RedisID(m.Node)), resp.EmptyArray))
			}
			list.Elems = append(list.Elems, resp.List(entry...))
		}
	}
	return list
}

// clusterShards implements CLUSTER SHARDS.
func (c *InfoCommands) clusterShards([][]byte) resp.Value {
	list := resp.EmptyArray
	for _, s := range c.shards() {
		var slots, nodes []resp.Value
		for _, r := range s.slots {
			slots = append(slots, resp.Int(int(r.First)), resp.Int(int(r.Last)))
		}
		for _, m := range s.members() {
			host, port := c.endpoint(m.Node)
			role, health := "replica", "online"
			if m.Node == s.Leader {
				role = "master"
			}
			if !m.Reported {
				health = "failed"
			}
			nodes = append(nodes, resp.Fields("id", RedisID(m.Node), "port", port, "ip", host, "endpoint", host,
				"role", role, "replication-offset", m.LastLog, "health", health))
		}
		list.Elems = append(list.Elems, resp.Fields("slots", resp.List(slots...), "nodes", resp.List(nodes...)))
	}
	return list
}
