package integration

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/placement"
)

// clientFirewall drops the nodes' attempts to connect to client ports, and counts all such attempts.
type clientFirewall struct {
	drops atomic.Pointer[func(from, to string) bool]
	dials atomic.Int64
}

func (f *clientFirewall) drop(rule func(from, to string) bool) { f.drops.Store(&rule) }

type firewalled struct {
	network
	*clientFirewall
}

func (n firewalled) Dial(ctx context.Context, address string) (net.Conn, error) {
	if to, ok := strings.CutSuffix(address, fmt.Sprint(":", respPort)); ok {
		n.dials.Add(1)
		if drops := n.drops.Load(); drops != nil && (*drops)(n.network.(interface{ Name() string }).Name(), to) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
	}
	return n.network.Dial(ctx, address)
}

func withClientFirewall(t *testing.T, configure func(*config.Config), test func(*testing.T, *Cluster, *clientFirewall), regions ...Region) {
	f := &clientFirewall{}
	withSetup(t, func(c *Cluster) {
		c.Configure, c.Network = configure, func(n network) network { return firewalled{n, f} }
	}, func(t *testing.T, c *Cluster) { test(t, c, f) }, regions...)
}

// awaitSubstitute waits until the nodes agree on a master other than the excluded ones, and returns it.
func (c *Cluster) awaitSubstitute(nodes []string, excluded ...string) (master string) {
	c.t.Helper()
	c.Wait(fmt.Sprint("a master other than ", excluded), func() bool {
		master, _, _ = strings.Cut(c.masterAt(nodes[0], "mymaster"), " ")
		return !slices.Contains(excluded, master) && !slices.ContainsFunc(nodes, func(n string) bool {
			return c.masterAt(n, "mymaster") != master+" 6379"
		})
	})
	return master
}

func TestSentinelsNameSubstituteForBlockedClientPort(t *testing.T) {
	t.Parallel()
	withClientFirewall(t, sentinelOn, func(t *testing.T, c *Cluster, f *clientFirewall) {
		c.awaitMaster("west", "west", c.Names()...)
		leader := c.awaitMaster("mymaster", "east", c.Names()...)
		events := c.connect("west-1", sentinelPort).Subscribe("SUBSCRIBE", "+switch-master")
		defer events.Close()

		began := time.Now()
		f.drop(func(_, to string) bool { return to == leader })
		first := c.awaitSubstitute(c.Names(), leader)
		if took := time.Since(began); took > 10*time.Second || !strings.HasPrefix(first, "east-") || c.Leader("east") != leader {
			t.Errorf("after %v, %s substitutes for %s, and %s leads", took, first, leader, c.Leader("east"))
		}
		c.awaitEvents(events, fmt.Sprintf("+switch-master mymaster %s 6379 %s 6379", leader, first))
		if !strings.Contains(c.Logs(), "no other node can connect to this node's client port") {
			t.Error("the log does not name the cause")
		}

		began = time.Now()
		c.Crash(first)
		second := c.awaitSubstitute(c.namesExcept(first), leader, first)
		if took := time.Since(began); took > 5*time.Second || !strings.HasPrefix(second, "east-") {
			t.Errorf("%v after the substitute's crash, the master is %s", took, second)
		}

		began = time.Now()
		f.drop(func(_, _ string) bool { return false })
		c.awaitMaster("mymaster", "east", c.namesExcept(first)...)
		if took := time.Since(began); took < 10*time.Second || took > 15*time.Second {
			t.Errorf("the leader was named again after %v", took)
		}
	}, Region{"east", 3}, Region{"west", 2})
}

func TestLeaderWithBlockedClientPortIsNeverNamed(t *testing.T) {
	t.Parallel()
	const blocked = "solo-3" // and it has no Sentinel port
	withClientFirewall(t, func(c *config.Config) {
		if c.Node != blocked {
			sentinelOn(c)
		}
	}, func(t *testing.T, c *Cluster, f *clientFirewall) {
		c.Transfer("solo", "solo-1")
		c.awaitMaster("mymaster", "solo", "solo-1", "solo-2")
		f.drop(func(_, to string) bool { return to == blocked })
		c.Wait("the blocked port to be noticed", func() bool { return strings.Contains(c.Logs(), "no other node can connect") })
		events := c.connect("solo-2", sentinelPort).Subscribe("SUBSCRIBE", "+switch-master")
		defer events.Close()
		c.Transfer("solo", blocked)
		time.Sleep(15 * time.Second)
		c.awaitSubstitute([]string{"solo-1", "solo-2"}, blocked)
		if strings.Contains(strings.Join(events.Got(), " "), blocked) {
			t.Errorf("events = %q", events.Got())
		}
	}, Region{"solo", 3})
}

//test:long
func TestSentinelsKeepLeaderDespiteFirewallsBetweenNodes(t *testing.T) {
	t.Parallel()
	for name, rule := range map[string]func(from, to string) bool{
		"no port is reachable":         func(_, _ string) bool { return true },
		"ports are closed to a region": func(from, to string) bool { return from[:4] != to[:4] },
		"one node reaches no port":     func(from, _ string) bool { return from == "west-1" },
	} {
		t.Run(name, func(t *testing.T) {
			withClientFirewall(t, sentinelOn, func(t *testing.T, c *Cluster, f *clientFirewall) {
				c.awaitMaster("mymaster", "east", c.Names()...)
				c.awaitMaster("west", "west", c.Names()...)
				events := c.connect("west-2", sentinelPort).Subscribe("PSUBSCRIBE", "*")
				defer events.Close()
				time.Sleep(3 * time.Second) // all ports have been reached
				f.drop(rule)
				before := f.dials.Load()
				time.Sleep(20 * time.Second)
				if got := events.Got(); len(got) > 0 {
					t.Errorf("events = %q", got)
				}
				// Each of the two leaders is probed by two nodes, every 2 s.
				if dials := f.dials.Load() - before; dials > 50 {
					t.Errorf("%d probes in 20 s", dials)
				}
			}, Region{"east", 1}, Region{"west", 2})
		})
	}
}

// Polls go through a relay, but probes do not.
//
//test:long
func TestFailedLinkChangesNoMaster(t *testing.T) {
	t.Parallel()
	withSetup(t, func(c *Cluster) {
		c.Configure = sentinelOn
		c.Goal = placement.GoalRegion
	}, func(t *testing.T, c *Cluster) {
		for _, group := range []string{"east", "west", "north"} {
			c.Transfer(group, group+"-1")
			c.awaitMaster(group, group, c.Names()...)
		}
		events := c.connect("west-2", sentinelPort).Subscribe("PSUBSCRIBE", "*")
		defer events.Close()
		c.Net.Cut("east", "west")
		time.Sleep(20 * time.Second)
		// Another sentinel may be down until the relay takes over.
		if got := slices.DeleteFunc(events.Got(), func(e string) bool { return strings.Contains(e, "sdown sentinel ") }); len(got) > 0 {
			t.Errorf("events = %q", got)
		}
		c.awaitMaster("mymaster", "east", c.Names()...)
	}, Region{"east", 2}, Region{"west", 2}, Region{"north", 1})
}
