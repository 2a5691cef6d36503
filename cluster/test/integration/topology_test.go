package integration

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
)

// topology describes each node, by name, as "master 0-8191" or "replica of east-1", followed by " fail" if it has failed.
type topology map[string]string

func (top topology) add(t *testing.T, node, master, slots string, failed bool) {
	t.Helper()
	if top[node] != "" {
		t.Fatalf("%s is listed twice: %v", node, top)
	}
	top[node] = "replica of " + master
	if node == master {
		top[node] = "master" + slots
	}
	if failed {
		top[node] += " fail"
	}
}

// parseClusterNodes also returns the nodes' names by id, and the id that is flagged myself.
func parseClusterNodes(t *testing.T, text string) (top topology, names map[string]string, myself string) {
	t.Helper()
	top, names = topology{}, map[string]string{}
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		name, ok := strings.CutSuffix(words[1], fmt.Sprintf(":%d@%d", respPort, clusterPort))
		if !ok || len(words[0]) != 40 {
			t.Fatalf("CLUSTER NODES: malformed line %q", line)
		}
		names[words[0]] = name
	}
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		flags, mine := strings.CutPrefix(words[2], "myself,")
		role, failed := strings.CutSuffix(flags, ",fail")
		if mine {
			myself = words[0]
		}
		master := words[3]
		if role == "master" && master == "-" {
			master = words[0]
		} else if role != "slave" || len(words) != 8 {
			t.Fatalf("CLUSTER NODES: malformed line %q", line)
		}
		if failed != (words[7] == "disconnected") {
			t.Fatalf("CLUSTER NODES: flags and link state differ in %q", line)
		}
		top.add(t, names[words[0]], names[master], strings.Join(append([]string{""}, words[8:]...), " "), failed)
	}
	return top, names, myself
}

func parseClusterShards(t *testing.T, reply resp.Value, names map[string]string) topology {
	t.Helper()
	top := topology{}
	for _, shard := range reply.Elems {
		slots, nodes := "", shard.Field("nodes").Elems
		for r := range slices.Chunk(shard.Field("slots").Elems, 2) {
			slots += fmt.Sprintf(" %d-%d", r[0].Int, r[1].Int)
		}
		for i, n := range nodes {
			name, health := names[n.Field("id").Str], n.Field("health").Str
			if n.Field("endpoint").Str != name || n.Field("port").Int != respPort ||
				(n.Field("role").Str == "master") != (i == 0) || health != "online" && health != "fail" {
				t.Fatalf("CLUSTER SHARDS: malformed node %+v", n)
			}
			top.add(t, name, nodes[0].Field("endpoint").Str, slots, health == "fail")
		}
	}
	return top
}

// parseClusterSlots also returns the number of slots that have a master.
func parseClusterSlots(t *testing.T, reply resp.Value, names map[string]string) (top topology, served int64) {
	t.Helper()
	slots, nodes := map[string]string{}, map[string][]string{}
	for _, r := range reply.Elems {
		var list []string
		for _, n := range r.Elems[2:] {
			if n.Elems[0].Str != names[n.Elems[2].Str] || n.Elems[1].Int != respPort {
				t.Fatalf("CLUSTER SLOTS: malformed node %+v", n)
			}
			list = append(list, n.Elems[0].Str)
		}
		master := list[0]
		if nodes[master] != nil && !slices.Equal(nodes[master], list) {
			t.Fatalf("CLUSTER SLOTS: the ranges of one master have the nodes %v and %v", nodes[master], list)
		}
		nodes[master] = list
		slots[master] += fmt.Sprintf(" %d-%d", r.Elems[0].Int, r.Elems[1].Int)
		served += r.Elems[1].Int - r.Elems[0].Int + 1
	}
	top = topology{}
	for master, list := range nodes {
		for _, node := range list {
			top.add(t, node, master, slots[master], false)
		}
	}
	return top, served
}

// askCluster sends a CLUSTER subcommand, and checks that the reply is well within ioredis's timeout of a second.
func (c *Client) askCluster(subcommand string) resp.Value {
	c.t.Helper()
	began := time.Now()
	v := c.Do("CLUSTER", subcommand)
	if took := time.Since(began); v.IsError() || took > 250*time.Millisecond {
		c.t.Fatalf("CLUSTER %s = %+v after %v", subcommand, v, took)
	}
	return v
}

// checkTopology checks that CLUSTER NODES, SHARDS, SLOTS and INFO describe want, through each of the given nodes.
func (c *Cluster) checkTopology(t *testing.T, want topology, via ...string) {
	t.Helper()
	serving, masters := maps.Clone(want), 0
	maps.DeleteFunc(serving, func(_, role string) bool { return role == "master" || strings.HasSuffix(role, " fail") })
	for _, role := range serving {
		if strings.HasPrefix(role, "master") {
			masters++
		}
	}
	for _, name := range via {
		cl := c.Client(name)
		defer cl.Close()
		nodes, names, myself := parseClusterNodes(t, cl.askCluster("NODES").Str)
		shards := parseClusterShards(t, cl.askCluster("SHARDS"), names)
		slots, served := parseClusterSlots(t, cl.askCluster("SLOTS"), names)
		if !maps.Equal(nodes, want) || !maps.Equal(shards, want) || !maps.Equal(slots, serving) {
			t.Fatalf("through %s:\nNODES  %q\nSHARDS %q\nSLOTS  %q\nwant   %q", name, nodes, shards, slots, want)
		}
		if id := cl.askCluster("MYID").Str; id != myself || names[id] != name {
			t.Errorf("through %s: MYID is %q, and myself is %q", name, id, myself)
		}
		state := "fail"
		if served == 16384 {
			state = "ok"
		}
		info := fmt.Sprintf("cluster_enabled:1\r\ncluster_state:%s\r\ncluster_slots_assigned:16384\r\ncluster_slots_ok:%d\r\ncluster_slots_pfail:0\r\n"+
			"cluster_slots_fail:%d\r\ncluster_known_nodes:%d\r\ncluster_size:%d\r\n", state, served, 16384-served, len(want), masters)
		if got := cl.askCluster("INFO").Str; !strings.HasPrefix(got, info) {
			t.Errorf("through %s: CLUSTER INFO = %q, want the prefix %q", name, got, info)
		}
	}
}

// oneShard returns the topology in which east's leader has all slots.
func (c *Cluster) oneShard(t *testing.T, failed ...string) topology {
	top := topology{}
	for _, name := range c.Names() {
		top.add(t, name, c.Leader("east"), " 0-16383", slices.Contains(failed, name))
	}
	return top
}

func (c *Cluster) namesExcept(node string) []string {
	return slices.DeleteFunc(c.Names(), func(name string) bool { return name == node })
}

// redialInterval is how long after a failed dial a node still considers its peer unreachable.
const redialInterval = 100 * time.Millisecond

func clusterEnabled(c *config.Config) { c.RESP.ClusterEnabled = true }

// TestClusterCommandsFlagUnreachableNode sends no CLUSTER between a fault and its deadline, so the first reply must
// already be right.
func TestClusterCommandsFlagUnreachableNode(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"crash", "hang", "partition"} {
		t.Run(fault, func(t *testing.T) {
			withConfig(t, clusterEnabled, func(t *testing.T, c *Cluster) {
				for _, victim := range []string{"east-2", "east-1"} { // a follower, then the master
					c.Transfer("east", "east-1")
					c.CheckDigests()
					c.checkTopology(t, c.oneShard(t), c.Names()...)
					switch fault {
					case "crash":
						c.Crash(victim)
					case "hang":
						c.Net.Isolate(victim)
					case "partition":
						c.PartitionFromPeers(victim)
					}
					time.Sleep(9 * time.Second)
					c.checkTopology(t, c.oneShard(t, victim), c.namesExcept(victim)...)
					if fault == "partition" {
						alone := topology{"east-1": "master fail", "east-2": "master fail", "east-3": "master fail", victim: "master"}
						c.checkTopology(t, alone, victim)
					}
					c.Net.HealAll()
					if fault == "crash" {
						c.Start(victim)
					}
					c.WaitReady(victim)
					time.Sleep(redialInterval)
					c.CheckDigests()
					c.checkTopology(t, c.oneShard(t), c.Names()...)
				}
			}, Region{"east", 3})
		})
	}
}

// Clients reload the slot map as soon as they lose the master.
func TestClusterSlotsNamesServingMasterDuringElection(t *testing.T) {
	t.Parallel()
	withConfig(t, clusterEnabled, func(t *testing.T, c *Cluster) {
		c.Transfer("east", "east-1")
		c.Crash("east-1")
		want := topology{"east-1": "replica of east-2 fail", "east-2": "master 0-16383", "east-3": "replica of east-2"}
		c.checkTopology(t, want, "east-2", "east-3")
		if leader := c.Leader("east"); leader != "" {
			t.Fatalf("%s was elected before the check", leader)
		}
		cl := c.Client("east-2")
		defer cl.Close()
		cl.MustDo("SET", "k", "v")
	}, Region{"east", 3})
}

func TestClusterCommandsKeepSlowNode(t *testing.T) {
	t.Parallel()
	withConfig(t, clusterEnabled, func(t *testing.T, c *Cluster) {
		c.Transfer("east", "east-1")
		c.Net.Latency("east", "west", 600*time.Millisecond)
		for range 3 {
			time.Sleep(4 * time.Second)
			c.checkTopology(t, c.oneShard(t), c.Names()...)
		}
	}, Region{"east", 3}, Region{"west", 1})
}

func TestClusterCommandsPutEachNodeInOneShard(t *testing.T) {
	t.Parallel()
	withConfig(t, func(c *config.Config) { clustertest.Spread(c); clusterEnabled(c) }, func(t *testing.T, c *Cluster) {
		c.Transfer("east", "east-1")
		c.Transfer("west", "west-1")
		c.CheckDigests()
		c.checkTopology(t, topology{
			"east-1": "master 0-8191", "east-2": "replica of east-1", "west-1": "master 8192-16383", "west-2": "replica of west-1",
		}, c.Names()...)

		// Each region keeps the quorum of its own group only.
		c.partitionRegions()
		time.Sleep(9 * time.Second)
		c.checkTopology(t, topology{
			"east-1": "master 0-8191",
			"east-2": "replica of east-1",
			"west-1": "replica of east-1 fail",
			"west-2": "replica of east-1 fail",
		}, "east-1", "east-2")
		c.checkTopology(t, topology{
			"east-1": "replica of west-1 fail",
			"east-2": "replica of west-1 fail",
			"west-1": "master 8192-16383",
			"west-2": "replica of west-1",
		}, "west-1", "west-2")
		c.Net.HealAll()
		time.Sleep(redialInterval)

		// One node leads both groups.
		both := c.Voters("west")[slices.IndexFunc(c.Voters("west"), func(name string) bool { return strings.HasPrefix(name, "east") })]
		c.Transfer("east", both)
		c.Transfer("west", both)
		c.CheckDigests()
		want := topology{}
		for _, name := range c.Names() {
			want.add(t, name, both, " 0-8191 8192-16383", false)
		}
		c.checkTopology(t, want, c.Names()...)
	}, twoByTwo...)
}
