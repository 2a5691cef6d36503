package integration

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"phonond/cluster/test/clustertest"
)

// awaitEvents waits until a subscriber has received the given events, in any order.
func (c *Cluster) awaitEvents(s *clustertest.Subscriber, want ...string) {
	c.t.Helper()
	for _, event := range want {
		c.Wait("the event "+event, func() bool { return slices.Contains(s.Got(), event) })
	}
}

// Lettuce, fred and Redisson take null for an unknown name, and then ask no other sentinel.
func TestSentinelKeepsNamingUnreachableMaster(t *testing.T) {
	t.Parallel()
	withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
		c.awaitMaster("west", "west", c.Names()...)
		east := c.awaitMaster("mymaster", "east", c.Names()...)
		isDown := func() bool {
			return strings.Contains(c.askSentinel("west-1", "SENTINEL", "MASTER", "mymaster"), "flags s_down,")
		}
		c.Net.Cut("east", "west")
		c.Wait("mymaster to be down in the west", isDown)
		if got := c.masterAt("west-1", "mymaster"); got != east+" 6379" {
			t.Errorf("the last known master is %s, but the sentinel answers %q", east, got)
		}

		c.Crash("west-1")
		c.Start("west-1")
		var first string
		c.Wait("the restarted sentinel to answer", func() bool { first = c.masterAt("west-1", "mymaster"); return first != "closed" })
		if !strings.HasPrefix(first, "east-") || !isDown() {
			t.Errorf("a sentinel that has never known the leader answers %q, down=%v; want a node of the east that is down", first, isDown())
		}
		c.Net.HealAll()
		c.awaitMaster("mymaster", "east", c.Names()...)
	}, Region{"east", 3}, Region{"west", 3})
}

func TestSentinelPublishesDownEvents(t *testing.T) {
	t.Parallel()
	withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
		c.awaitMaster("west", "west", c.Names()...)
		east := c.awaitMaster("mymaster", "east", c.Names()...)
		events := c.connect("west-1", sentinelPort).Subscribe("PSUBSCRIBE", "*down")
		defer events.Close()
		master := "master mymaster " + east + " 6379"
		peer := fmt.Sprintf("sentinel %s east-3 26379 @ mymaster %s 6379", c.askSentinel("east-3", "SENTINEL", "MYID"), east)
		check := func(command, want string) {
			t.Helper()
			if got := c.askSentinel("west-1", strings.Fields(command)...); !strings.Contains(got, want) {
				t.Errorf("%s = %q, want %q in it", command, got, want)
			}
		}
		awaitQuorum := func(want string) {
			t.Helper()
			c.Wait(want, func() bool {
				return strings.HasPrefix(c.askSentinel("west-1", "SENTINEL", "CKQUORUM", "mymaster"), want)
			})
		}
		c.Net.Cut("east", "west")
		c.awaitEvents(events, "+sdown "+master, "+sdown "+peer)
		c.Wait("+odown", func() bool { return strings.Contains(strings.Join(events.Got(), "\n"), "+odown "+master+" #quorum ") })
		check("SENTINEL MASTER mymaster", "flags s_down,o_down,master,disconnected")
		check("INFO", "name=mymaster,status=odown,")
		awaitQuorum("NOQUORUM 0 usable Sentinels. ")
		check("SENTINEL CKQUORUM west", "OK 3 usable Sentinels. ")

		c.Net.HealAll()
		c.awaitEvents(events, "-sdown "+master, "-odown "+master, "-sdown "+peer)
		awaitQuorum("OK 3 usable Sentinels. Quorum and failover authorization can be reached")
		if got := strings.Join(events.Got(), "\n"); strings.Contains(got, "master west") || strings.Count(got, "+sdown "+master) != 1 {
			t.Errorf("events:\n%s", got)
		}
	}, Region{"east", 3}, Region{"west", 3})
}

func TestSentinelPublishesLastMasterAsDownBeforeClosing(t *testing.T) {
	t.Parallel()
	withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
		leader := c.awaitMaster("mymaster", "solo", c.Names()...)
		node := c.namesExcept(leader)[0]
		events := c.connect(node, sentinelPort).Subscribe("SUBSCRIBE", "+sdown")
		defer events.Close()
		c.PartitionFromPeers(node)
		c.awaitEvents(events, "+sdown master mymaster "+leader+" 6379")
	}, Region{"solo", 3})
}

// Telegraf drops the whole measurement if a field that it knows is not a number, or if the uptime is missing.
func TestSentinelHasFieldsForMonitoringTools(t *testing.T) {
	t.Parallel()
	withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
		c.awaitMaster("mymaster", "solo", c.Names()...)
		for command, fields := range map[string]string{
			"INFO all": "uptime_in_seconds connected_clients blocked_clients total_connections_received " +
				"total_commands_processed rejected_connections " +
				"used_cpu_sys used_cpu_user sentinel_masters sentinel_tilt sentinel_running_scripts " +
				"sentinel_scripts_queue_length sentinel_simulate_failure_flags",
			"SENTINEL MASTERS": "quorum config-epoch down-after-milliseconds failover-timeout " +
				"parallel-syncs last-ok-ping-reply num-slaves num-other-sentinels",
			"SENTINEL SENTINELS mymaster": "port down-after-milliseconds last-ok-ping-reply",
		} {
			got := c.askSentinel("solo-1", strings.Fields(command)...)
			for field := range strings.FieldsSeq(fields) {
				if !regexp.MustCompile(`\s` + field + `[: ][0-9.]+(\s|$)`).MatchString(got) {
					t.Errorf("%s lacks the number %s", command, field)
				}
			}
		}
	}, Region{"solo", 3})
}
