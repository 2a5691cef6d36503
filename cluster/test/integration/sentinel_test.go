package integration

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
)

const (
	sentinelPort = 26379
	replicaPort  = 6380
)

func sentinelOn(c *config.Config) { c.Sentinel.Listen = addr(c.Node, sentinelPort) }

// askSentinel sends one command to a node's Sentinel port, without credentials. It returns the reply's words, or
// "closed".
func (c *Cluster) askSentinel(node string, args ...string) string {
	conn, err := c.Net.Host("client", "").Dial(c.t.Context(), addr(node, sentinelPort))
	if err != nil {
		return "closed"
	}
	defer conn.Close()
	v, err := clustertest.NewClient(c.t, conn).Try(args...)
	if err != nil {
		return "closed"
	}
	return pingAge.ReplaceAllString(flatten(v), "$1 0")
}

// pingAge matches the one field of a healthy instance that changes with time.
var pingAge = regexp.MustCompile(`(last-ok-ping-reply) \d+`)

func flatten(v resp.Value) string {
	switch v.Kind {
	case resp.Nil, resp.NilArray:
		return "null"
	case resp.Integer:
		return fmt.Sprint(v.Int)
	}
	words := []string{v.Str}
	for _, e := range v.Elems {
		words = append(words, flatten(e))
	}
	return strings.TrimSpace(strings.Join(words, " "))
}

func (c *Cluster) masterAt(node, name string) string {
	return c.askSentinel(node, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", name)
}

// awaitMaster waits until the given nodes name the group's leader, and returns it.
func (c *Cluster) awaitMaster(name, group string, nodes ...string) (leader string) {
	c.t.Helper()
	c.Wait(fmt.Sprint(nodes, " to name the leader of ", group), func() bool {
		leader = c.Leader(group)
		return !slices.ContainsFunc(nodes, func(n string) bool { return c.masterAt(n, name) != leader+" 6379" })
	})
	return leader
}

func (c *Cluster) connect(node string, port int) *Client {
	c.t.Helper()
	client, err := c.DialPort(context.Background(), node, port)
	if err != nil {
		c.t.Fatal(err)
	}
	return &Client{client, c.t}
}

// closedWithin reports whether the server closes the connection within d.
func (c *Client) closedWithin(d time.Duration) bool {
	deadline := time.Now().Add(d)
	c.SetDeadline(deadline)
	defer c.SetDeadline(time.Time{})
	_, err := c.Next()
	return err != nil && time.Now().Before(deadline)
}

// With five nodes, each group has nodes without a replica.
func TestSentinelsAnnounceNewMasterAfterCrash(t *testing.T) {
	t.Parallel()
	withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
		c.awaitMaster("west", "west", c.Names()...)
		old := c.awaitMaster("mymaster", "east", c.Names()...)
		subscribers := map[string]*clustertest.Subscriber{}
		for _, node := range c.namesExcept(old) {
			subscribers[node] = c.connect(node, sentinelPort).Subscribe("PSUBSCRIBE", "+s[wl]*")
			defer subscribers[node].Close()
		}
		c.Crash(old)
		c.Wait("a new leader", func() bool {
			for node := range subscribers {
				if got := c.masterAt(node, "mymaster"); !strings.HasPrefix(got, "east-") {
					t.Fatalf("during the election, %s answers %q", node, got)
				}
			}
			return c.Leader("east") != ""
		})
		elected := time.Now()
		next := c.awaitMaster("mymaster", "east", c.namesExcept(old)...)
		if took := time.Since(elected); took > 150*time.Millisecond {
			t.Errorf("all nodes named the new leader after %v", took)
		}
		want := []string{
			fmt.Sprintf("+switch-master mymaster %s 6379 %s 6379", old, next),
			fmt.Sprintf("+slave slave %s:6379 %s 6379 @ mymaster %s 6379", old, old, next),
			fmt.Sprintf("+switch-master east %s 6379 %s 6379", old, next),
		}
		c.Wait("the dead sentinel to be flagged", func() bool {
			return strings.Count(c.askSentinel(next, "SENTINEL", "SENTINELS", "mymaster"), "flags s_down,sentinel,disconnected") == 1
		})
		for node, s := range subscribers {
			if got := s.Got(); !slices.Equal(got, want) {
				t.Errorf("events at %s = %q, want %q", node, got, want)
			}
		}
	}, Region{"east", 3}, Region{"west", 2})
}

func TestSentinelReplies(t *testing.T) {
	t.Parallel()
	withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
		leader := c.awaitMaster("mymaster", "solo", c.Names()...)
		ids := map[string]string{}
		for _, node := range c.Names() {
			client := c.Client(node)
			ids[node] = client.Do("CLUSTER", "MYID").Str
			client.Close()
		}
		var term uint64
		for _, s := range c.Node(leader).Statuses() {
			if s.Group == "solo" {
				term = s.Term
			}
		}
		const timing = " down-after-milliseconds 3000 last-ok-ping-reply 0"
		master := fmt.Sprintf("ip %s port 6379 runid %s flags master config-epoch %d num-slaves 0 num-other-sentinels 2 quorum 2 "+
			"role-reported master failover-timeout 6000 parallel-syncs 2"+timing, leader, ids[leader], term)
		c.Wait("all sentinels to be known", func() bool {
			return c.askSentinel("solo-1", "sentinel", "master", "mymaster") == "name mymaster "+master
		})
		for command, want := range map[string]string{
			"SENTINEL MASTERS": "name mymaster " + master + " name solo " + master,
			"SENTINEL SENTINELS solo": fmt.Sprintf("name %[1]s ip solo-2 port 26379 runid %[1]s flags sentinel%[3]s "+
				"name %[2]s ip solo-3 port 26379 runid %[2]s flags sentinel%[3]s",
				ids["solo-2"], ids["solo-3"], timing),
			"SENTINEL MYID":                          ids["solo-1"],
			"SENTINEL REPLICAS mymaster":             "",
			"SENTINEL GET-MASTER-ADDR-BY-NAME other": "null",
			"SENTINEL SLAVES other":                  "ERR No such master with that name",
			"SENTINEL RESET mymaster":                "ERR unknown subcommand 'RESET'. Try SENTINEL HELP.",
			"ROLE":                                   "sentinel mymaster solo",
			"INFO Sentinel": fmt.Sprintf("# Sentinel\r\nsentinel_masters:2\r\nsentinel_tilt:0\r\n"+
				"sentinel_tilt_since_seconds:-1\r\nsentinel_running_scripts:0\r\n"+
				"sentinel_scripts_queue_length:0\r\nsentinel_simulate_failure_flags:0\r\n"+
				"master0:name=mymaster,status=ok,address=%[1]s:6379,slaves=0,sentinels=3\r\n"+
				"master1:name=solo,status=ok,address=%[1]s:6379,slaves=0,sentinels=3", leader),
		} {
			if got := c.askSentinel("solo-1", strings.Fields(command)...); got != want {
				t.Errorf("%s = %q, want %q", command, got, want)
			}
		}
		if got := c.askSentinel("solo-1", "INFO"); !strings.Contains(got, "redis_mode:sentinel\r\n") {
			t.Errorf("INFO = %q", got)
		}
	}, Region{"solo", 3})
}

func TestStoppingMasterAnnouncesSuccessorBeforeClosing(t *testing.T) {
	t.Parallel()
	withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
		old := c.awaitMaster("mymaster", "solo", c.Names()...)
		events, client := c.connect(old, sentinelPort).Subscribe("SUBSCRIBE", "+switch-master"), c.Client(old)
		defer events.Close()
		defer client.Close()
		stopped := make(chan struct{})
		go func() {
			defer close(stopped)
			c.Stop(old)
		}()
		defer func() { <-stopped }()
		c.Wait("the announcement", func() bool { return len(events.Got()) > 0 })
		if got, want := events.Got()[0], fmt.Sprintf("+switch-master mymaster %s 6379 %s 6379", old, c.Leader("solo")); got != want {
			t.Errorf("event = %q, want %q", got, want)
		}
		if client.closedWithin(1300 * time.Millisecond) {
			t.Fatal("the old master closed its connections right after the announcement")
		}
		client.MustDo("INCR", "n")
		if !client.closedWithin(time.Second) {
			t.Error("the old master is still running")
		}
	}, Region{"solo", 3})
}

// A former master counts too, because most clients stay connected to it.
func TestPartitionedMasterDisconnectsItsClients(t *testing.T) {
	t.Parallel()
	for _, former := range []bool{false, true} {
		t.Run(fmt.Sprint("former=", former), func(t *testing.T) {
			withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
				node := c.awaitMaster("mymaster", "solo", c.Names()...)
				client, sentinel := c.Client(node), c.connect(node, sentinelPort)
				defer client.Close()
				defer sentinel.Close()
				if former {
					c.Transfer("solo", c.namesExcept(node)[0])
					if client.closedWithin(5 * time.Second) {
						t.Fatal("a healthy former master closed its connections")
					}
				}
				c.PartitionFromPeers(node)
				if client.closedWithin(2*time.Second) || !client.closedWithin(2500*time.Millisecond) || !sentinel.closedWithin(time.Millisecond) {
					t.Fatal("the connections were not closed 2 to 4.5 s after the partition")
				}
				if got := c.masterAt(node, "mymaster"); got != "closed" {
					t.Errorf("the partitioned sentinel answers %q", got)
				}
				c.awaitMaster("mymaster", "solo", c.namesExcept(node)...)

				late := c.Client(node)
				defer late.Close()
				if v := late.Do("INCR", "n"); !strings.HasPrefix(v.Str, "CLUSTERDOWN") || !late.closedWithin(time.Second) {
					t.Errorf("INCR = %+v; want CLUSTERDOWN, and then a closed connection", v)
				}

				c.Net.HealAll()
				c.awaitMaster("mymaster", "solo", c.Names()...)
				healed := c.Client(node)
				defer healed.Close()
				healed.MustDo("INCR", "n")
			}, Region{"solo", 3})
		})
	}
}

func TestSentinelReportsOnlyUnreachableGroupsAsDown(t *testing.T) {
	t.Parallel()
	withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
		east, west := c.awaitMaster("mymaster", "east", c.Names()...), c.awaitMaster("west", "west", c.Names()...)
		client := c.Client(east)
		defer client.Close()
		c.Net.Cut("east", "west")
		c.Wait("mymaster to be down in the west", func() bool {
			return strings.Contains(c.askSentinel(west, "SENTINEL", "MASTER", "mymaster"), "flags s_down,")
		})
		c.awaitMaster("west", "west", "west-1", "west-2")
		c.awaitMaster("mymaster", "east", "east-1", "east-2")
		if client.closedWithin(5 * time.Second) {
			t.Error("the primary region's master closed its connections")
		}
	}, Region{"east", 2}, Region{"west", 2})
}

func TestSentinelNamesLeaderWithoutSentinelPort(t *testing.T) {
	t.Parallel()
	withConfig(t, func(c *config.Config) {
		if c.Region == "west" {
			sentinelOn(c)
		}
	}, func(t *testing.T, c *Cluster) {
		c.awaitMaster("mymaster", "east", "west-1", "west-2")
		if got := c.askSentinel("west-1", "SENTINEL", "MASTER", "mymaster"); !strings.Contains(got, "num-other-sentinels 1 ") {
			t.Errorf("SENTINEL MASTER = %q", got)
		}
	}, Region{"east", 2}, Region{"west", 2})
}

func TestSentinelListsReplicaPorts(t *testing.T) {
	t.Parallel()
	withConfig(t, func(c *config.Config) {
		sentinelOn(c)
		c.Sentinel.Replicas, c.RESP.ReplicaListen = true, addr(c.Node, replicaPort)
	}, func(t *testing.T, c *Cluster) {
		leader := c.awaitMaster("mymaster", "solo", c.Names()...)
		up, dead := c.namesExcept(leader)[0], c.namesExcept(leader)[1]
		replicas := func() string { return c.askSentinel(leader, "SENTINEL", "REPLICAS", "mymaster") }
		c.Wait("two replicas", func() bool {
			return strings.Count(replicas(), "flags slave master-host "+leader+" master-port 6379 master-link-status ok") == 2
		})
		replica, primary := c.connect(up, replicaPort), c.Client(up)
		defer replica.Close()
		defer primary.Close()
		for _, check := range []struct {
			client        *Client
			command, want string
		}{
			{replica, "ROLE", "slave " + leader + " 6379 connected 0"},
			{replica, "INFO", "role:slave\r\nmaster_host:" + leader + "\r\nmaster_port:6379\r\nmaster_link_status:up\r\n"},
			{replica, "HELLO", "role replica"},
			{primary, "ROLE", "master 0"},
			{primary, "INFO", "role:master\r\n"},
		} {
			if got := flatten(check.client.Do(check.command)); !strings.Contains(got, check.want) {
				t.Errorf("%s = %q, want %q in it", check.command, got, check.want)
			}
		}
		events := c.connect(leader, sentinelPort).Subscribe("SUBSCRIBE", "+sdown")
		defer events.Close()
		c.Crash(dead)
		c.awaitEvents(events, fmt.Sprintf("+sdown slave %[1]s:6380 %[1]s 6380 @ mymaster %s 6379", dead, leader))
		c.Wait("the dead replica to be flagged", func() bool {
			_, rest, _ := strings.Cut(replicas(), "name "+dead+":6380 ")
			return strings.Contains(rest, "flags s_down,slave,disconnected") && strings.Contains(rest, "s-down-time")
		})
	}, Region{"solo", 3})
}
