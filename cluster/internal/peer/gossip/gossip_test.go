package gossip_test

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"time"

	"phonond/cluster/internal/peer/gossip"
	"phonond/cluster/test/simnet"
	"phonond/scripts/harness/virtualtime"
)

// simNode is a member on a simulated host.
type simNode struct {
	*gossip.Gossip
	mu        sync.Mutex
	reported  []gossip.Member   // the last argument of OnChange
	conflicts []gossip.Conflict // all arguments of OnConflict
}

func self(id, region string, incarnation uint64) gossip.Member {
	return gossip.Member{
		ID:          id,
		Region:      region,
		ClusterAddr: id + ":7379",
		RESPAddr:    id + ":6379",
		Version:     "1.0",
		Incarnation: incarnation,
	}
}

// startSim starts a member whose seed is host us-1.
func startSim(t *testing.T, n *simnet.Network, host string, me gossip.Member, adjust func(*gossip.Config)) *simNode {
	t.Helper()
	h := n.Host(host, me.Region)
	transport, err := h.Gossip(7946)
	if err != nil {
		t.Fatal(err)
	}
	node := &simNode{}
	cfg := gossip.Config{
		Self: me, ClusterName: "test", Transport: transport, Lookup: h.Lookup,
		Seeds: func() []string { return []string{"us-1:7946"} },
		Log:   slog.New(slog.DiscardHandler),
		OnChange: func(members []gossip.Member) {
			node.mu.Lock()
			defer node.mu.Unlock()
			node.reported = members
		},
		OnConflict: func(c gossip.Conflict) {
			node.mu.Lock()
			defer node.mu.Unlock()
			node.conflicts = append(node.conflicts, c)
		},
	}
	if adjust != nil {
		adjust(&cfg)
	}
	node.Gossip, err = gossip.Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return node
}

// awaitShutdown waits in virtual time until memberlist's own goroutines have ended.
func awaitShutdown() { time.Sleep(2 * time.Minute) }

// alive lists the live members with their incarnations.
func alive(members []gossip.Member) []string {
	var ids []string
	for _, m := range members {
		if m.Alive {
			ids = append(ids, fmt.Sprintf("%s/%d", m.ID, m.Incarnation))
		}
	}
	return ids
}

// await waits until all nodes list exactly want as alive, and OnChange has reported that. It returns
// how long it took.
func await(t *testing.T, limit time.Duration, want []string, nodes ...*simNode) time.Duration {
	t.Helper()
	begin := time.Now()
	for {
		agreed := true
		for _, n := range nodes {
			n.mu.Lock()
			told := n.reported
			n.mu.Unlock()
			agreed = agreed && slices.Equal(alive(n.Members()), want) && slices.Equal(alive(told), want)
		}
		if agreed {
			return time.Since(begin)
		}
		if time.Since(begin) > limit {
			for i, n := range nodes {
				t.Errorf("node %d sees %v", i, alive(n.Members()))
			}
			t.Fatalf("nodes did not converge on %v within %v", want, limit)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// startFour starts us-1, us-2, eu-1 and eu-2 with 80 ms between the regions.
func startFour(t *testing.T, n *simnet.Network) []*simNode {
	t.Helper()
	n.Host("us-1", "us")
	n.Host("eu-1", "eu")
	n.Latency("us", "eu", 80*time.Millisecond)
	var nodes []*simNode
	for _, id := range []string{"eu-1", "eu-2", "us-1", "us-2"} {
		nodes = append(nodes, startSim(t, n, id, self(id, id[:2], 1), nil))
	}
	return nodes
}

var allFour = []string{"eu-1/1", "eu-2/1", "us-1/1", "us-2/1"}

func TestNodesDiscoverEachOther(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		nodes := startFour(t, simnet.New())
		await(t, 10*time.Second, allFour, nodes...)
		got := nodes[0].Members()[3]
		want := self("us-2", "us", 1)
		want.Alive, want.GossipAddr = true, nodes[3].Addr()
		if got != want || want.GossipAddr == "" {
			t.Errorf("eu-1 knows %+v, want %+v", got, want)
		}

		for _, n := range nodes {
			n.Stop()
			n.Stop()
		}
		awaitShutdown()
	})
}

func TestLoneNodeBacksOffJoinAttempts(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const most = 200 // join attempts allowed in an hour: a few at first, then one every 30 s
		looked := 0
		g := startSim(t, simnet.New(), "us-1", self("us-1", "us", 1), func(c *gossip.Config) {
			c.Seeds = func() []string {
				looked++
				if looked > most {
					time.Sleep(time.Hour) // would hang if the join loop spun, because virtual time would not advance
				}
				return nil
			}
		})
		time.Sleep(time.Hour)
		g.Stop()
		if looked < 10 || looked > most {
			t.Errorf("%d join attempts in an hour, want 10 to 200", looked)
		}
		awaitShutdown()
	})
}

func TestCrashedNodeIsMarkedDeadButStaysListed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		nodes := startFour(t, n)
		await(t, 10*time.Second, allFour, nodes...)
		n.Crash("us-2")
		took := await(t, time.Minute, []string{"eu-1/1", "eu-2/1", "us-1/1"}, nodes[:3]...)
		if took < 2*time.Second {
			t.Errorf("node was declared dead after %v, want at least 2s", took)
		}
		if m := nodes[0].Members()[3]; m.ID != "us-2" || m.Alive || m.ClusterAddr != "us-2:7379" {
			t.Errorf("crashed member = %+v, want us-2, dead, with its address", m)
		}
		for _, n := range nodes {
			n.Stop()
		}
		awaitShutdown()
	})
}

// All nodes learn a new address within seconds, even those that miss the gossip about it.
func TestNewAddressOfRestartedNodeSpreadsQuickly(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		nodes := startFour(t, n)
		await(t, 10*time.Second, allFour, nodes...)
		old := nodes[3].Addr()
		n.Crash("us-2")
		nodes[3].Stop()
		n.Move("us-2")
		nodes[3] = startSim(t, n, "us-2", self("us-2", "us", 2), nil)
		took := await(t, time.Minute, []string{"eu-1/1", "eu-2/1", "us-1/1", "us-2/2"}, nodes...)
		if took > 10*time.Second {
			t.Errorf("new address took %v to spread, want at most 10s", took)
		}
		for _, node := range nodes {
			if addr := node.Members()[3].GossipAddr; addr == old || addr != nodes[3].Addr() {
				t.Errorf("gossip address of us-2 = %s (old address %s), want %s", addr, old, nodes[3].Addr())
			}
		}
		time.Sleep(5 * time.Minute) // the previous process is declared dead, and no conflict is reported
		await(t, 0, []string{"eu-1/1", "eu-2/1", "us-1/1", "us-2/2"}, nodes...)
		for _, node := range nodes {
			if len(node.conflicts) > 0 {
				t.Errorf("a restart was reported as a conflict: %v", node.conflicts)
			}
			node.Stop()
		}
		awaitShutdown()
	})
}

func TestNodesReconnectAfterAllAddressesChange(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		nodes := startFour(t, n)
		await(t, 10*time.Second, allFour, nodes...)
		var want []string
		for _, id := range []string{"eu-1", "eu-2", "us-1", "us-2"} {
			n.Crash(id)
			n.Move(id)
		}
		for _, node := range nodes {
			node.Stop()
		}
		nodes = nil
		for _, id := range []string{"eu-1", "eu-2", "us-2", "us-1"} { // start the seed last
			nodes = append(nodes, startSim(t, n, id, self(id, id[:2], 2), nil))
			want = append(want, id+"/2")
			time.Sleep(3 * time.Second)
		}
		slices.Sort(want)
		await(t, time.Minute, want, nodes...)
		for _, node := range nodes {
			node.Stop()
		}
		awaitShutdown()
	})
}

func TestLongPartitionHeals(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		nodes := startFour(t, n)
		await(t, 10*time.Second, allFour, nodes...)
		n.Cut("us", "eu")
		await(t, 2*time.Minute, []string{"eu-1/1", "eu-2/1"}, nodes[:2]...)
		await(t, 2*time.Minute, []string{"us-1/1", "us-2/1"}, nodes[2:]...)
		time.Sleep(10 * time.Minute) // by then, memberlist has forgotten the nodes of the other side
		n.HealAll()
		if took := await(t, 5*time.Minute, allFour, nodes...); took > time.Minute {
			t.Errorf("partition took %v to heal, want at most 1m", took)
		}
		for _, n := range nodes {
			n.Stop()
		}
		awaitShutdown()
	})
}

func TestPartitionHealsWithoutSeeds(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		n.Host("us-1", "us")
		seeded := true // later there are no seeds, as if the seed node had been removed
		seeds := func(c *gossip.Config) {
			names := c.Seeds
			c.Seeds = func() []string {
				if !seeded {
					return nil
				}
				return names()
			}
		}
		a := startSim(t, n, "us-1", self("us-1", "us", 1), seeds)
		b := startSim(t, n, "eu-1", self("eu-1", "eu", 1), seeds)
		await(t, 10*time.Second, []string{"eu-1/1", "us-1/1"}, a, b)
		seeded = false
		n.Cut("us", "eu")
		time.Sleep(10 * time.Minute)
		await(t, 0, []string{"us-1/1"}, a)
		n.HealAll()
		await(t, 2*time.Minute, []string{"eu-1/1", "us-1/1"}, a, b)
		a.Stop()
		b.Stop()
		awaitShutdown()
	})
}

// A node that leaves is marked dead within seconds, and one that just stops after failure detection. Both stay
// in the member list.
func TestLeavingNodeIsMarkedDeadImmediately(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		nodes := startFour(t, simnet.New())
		await(t, 10*time.Second, allFour, nodes...)
		if err := nodes[0].Leave(10 * time.Second); err != nil {
			t.Fatal(err)
		}
		nodes[0].Stop()
		await(t, 5*time.Second, allFour[1:], nodes[1:]...)
		nodes[1].Stop()
		if err := nodes[1].Leave(time.Second); !errors.Is(err, gossip.ErrStopped) {
			t.Errorf("Leave after Stop = %v, want ErrStopped", err)
		}
		await(t, 2*time.Minute, []string{"us-1/1", "us-2/1"}, nodes[2:]...)
		for _, node := range nodes[2:] {
			if known := node.Members(); len(known) != 4 {
				t.Errorf("members = %+v, want all 4", known)
			}
			node.Stop()
		}
		awaitShutdown()
	})
}

//test:long
func TestTwoProcessesWithOneIdentityAreReported(t *testing.T) {
	for name, incarnation := range map[string]uint64{"same incarnation": 1, "another incarnation": 2} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				n := simnet.New()
				nodes := startFour(t, n)
				await(t, 10*time.Second, allFour, nodes...)
				clone := startSim(t, n, "clone", self("us-2", "us", incarnation), nil)
				time.Sleep(15 * time.Minute)
				for i, node := range append(nodes, clone) {
					node.mu.Lock()
					bystander := i < 3
					outdated := i == 3 && incarnation > 1
					if (bystander || outdated) && len(node.conflicts) == 0 {
						t.Errorf("node %d reported no conflict", i)
					}
					for _, c := range node.conflicts {
						if c.ID != "us-2" || c.Incarnation != 1 || c.Addrs[0] == c.Addrs[1] || !slices.Contains(c.Addrs[:], nodes[3].Addr()) {
							t.Errorf("node %d reported an unexpected conflict: %+v", i, c)
						}
					}
					node.mu.Unlock()
					node.Stop()
				}
				awaitShutdown()
			})
		})
	}
}

func TestClustersWithDifferentNamesDoNotMerge(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		a := startSim(t, n, "us-1", self("us-1", "us", 1), nil)
		b := startSim(t, n, "us-2", self("us-2", "us", 1), func(c *gossip.Config) { c.ClusterName = "other" })
		time.Sleep(5 * time.Minute)
		await(t, 0, []string{"us-1/1"}, a)
		await(t, 0, []string{"us-2/1"}, b)
		a.Stop()
		b.Stop()
		awaitShutdown()
	})
}

func TestStopDoesNotWaitForUnreachableNodes(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		nodes := startFour(t, n)
		await(t, 10*time.Second, allFour, nodes...)
		n.Isolate("us-2")
		time.Sleep(5*time.Minute + 5*time.Second) // during an attempt to reach the other nodes
		begin := time.Now()
		nodes[3].Stop()
		if took := time.Since(begin); took > time.Second {
			t.Errorf("Stop took %v, want at most 1s", took)
		}
		for _, n := range nodes[:3] {
			n.Stop()
		}
		awaitShutdown()
	})
}
