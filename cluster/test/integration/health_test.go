package integration

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client/admin"
	"phonond/scripts/harness/virtualtime"
)

// reportDelay is how long the cluster may take to report a change.
const reportDelay = 10 * time.Second

// waitStatus waits until a node's status satisfies ok, and fails the test after reportDelay.
func (c *Cluster) waitStatus(node, what string, ok func(s admin.Status) bool) {
	c.t.Helper()
	api, done := c.Admin(node, 3)
	defer done()
	var last admin.Status
	for began := time.Now(); time.Since(began) < reportDelay; time.Sleep(100 * time.Millisecond) {
		var err error
		if last, err = api.Status(context.Background()); err == nil && ok(last) {
			return
		}
	}
	c.t.Errorf("status of %s does not report that %s: %+v", node, what, last)
}

// neededNodes lists the given nodes that are not safe to restart.
func neededNodes(s admin.Status, nodes ...string) (list string) {
	for _, n := range nodes {
		if s.Needs(n) != nil {
			list += n + " "
		}
	}
	return strings.TrimSpace(list)
}

// waitReadySet waits until the ready nodes are exactly those in want, a space-separated list.
func (c *Cluster) waitReadySet(want string) {
	c.t.Helper()
	got := ""
	for began := time.Now(); time.Since(began) < 2*reportDelay; time.Sleep(100 * time.Millisecond) {
		got = ""
		for _, name := range c.Names() {
			if n := c.Node(name); n != nil && n.ReadyNow(context.Background(), "") == nil {
				got += name + " "
			}
		}
		got = strings.TrimSpace(got)
		if got == want {
			return
		}
	}
	c.t.Errorf("ready nodes = %q, want %q", got, want)
}

// TestStatusAndReadinessAgree fills the disk of one of three nodes and crashes another. Status and readiness
// probes must agree at each stage.
func TestStatusAndReadinessAgree(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{"east", 3})
		var full atomic.Bool
		c.Space = func(node string) (free, total uint64, err error) {
			if full.Load() && node == "east-2" {
				return 1 << 20, 1 << 40, nil
			}
			return 1 << 39, 1 << 40, nil
		}
		c.StartAll()
		all := c.Names()
		c.waitReadySet("east-1 east-2 east-3")
		c.waitStatus("east-1", "any node may be restarted", func(s admin.Status) bool { return s.Healthy && neededNodes(s, all...) == "" })

		full.Store(true)
		c.waitStatus("east-1", "only the full node may be restarted", func(s admin.Status) bool {
			return s.Healthy && neededNodes(s, all...) == "east-1 east-3"
		})
		c.waitReadySet("east-1 east-3")

		c.Crash("east-3")
		for _, name := range []string{"east-1", "east-2"} {
			c.waitStatus(name, "no group can be written", func(s admin.Status) bool {
				return !s.Healthy && len(s.Health) == 2 && s.Health[0].Readable && !s.Health[0].Writable && s.Health[1].Readable && !s.Health[1].Writable &&
					strings.Contains(s.Health[1].Why, "east-2 has a full disk, east-3 is down")
			})
			if err := c.Node(name).ReadyNow(t.Context(), "east"); err == nil || !strings.Contains(err.Error(), "group east cannot be written") {
				t.Errorf("readiness of %s for group east = %v, want not writable", name, err)
			}
		}
		c.waitReadySet("east-1") // east-1 stays ready despite the failures of the other nodes

		full.Store(false)
		c.Start("east-3")
		c.waitReadySet("east-1 east-2 east-3")
		c.waitStatus("east-3", "the cluster is healthy", func(s admin.Status) bool { return s.Healthy && neededNodes(s, all...) == "" })

		c.Node("east-1").Retire()
		c.waitReadySet("east-2 east-3")
		cl := c.Client("east-1")
		defer cl.Close()
		if v := cl.Do("SET", "k", "v"); v.Str != "OK" {
			t.Errorf("SET on a retiring node = %+v, want OK", v)
		}
		c.Close()
	})
}

// TestPartitionIsNotReportedAsDeadNode checks that status does not advise restarting a node that only the
// reporting node cannot reach.
func TestPartitionIsNotReportedAsDeadNode(t *testing.T) {
	t.Parallel()
	withConfig(t, withoutRelays, func(t *testing.T, c *Cluster) {
		leader := c.Leader("east")
		var others []string
		for _, name := range c.Names() {
			if name != leader {
				others = append(others, name)
			}
		}
		c.Transfer("system", leader)
		c.Net.Cut(others[0], others[1])
		time.Sleep(time.Minute) // wait long enough for a dead node to be detected
		c.waitStatus(others[0], "the network is partitioned", func(s admin.Status) bool {
			all := strings.Join(s.Warnings, "\n")
			return s.Healthy && strings.Contains(all, "check the network") && !strings.Contains(all, "restart it") && neededNodes(s, leader) != ""
		})
		c.Net.HealAll()
	}, Region{"east", 3})
}

// TestWipedNodeIsNotReadyUntilItVotes restarts each node with an empty disk.
func TestWipedNodeIsNotReadyUntilItVotes(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		c.waitReadySet("east-1 east-2 east-3")
		for _, name := range c.Names() {
			c.Stop(name)
			c.Wipe(name)
			c.Start(name)
			c.Wait(name+" to be ready", func() bool {
				ready := c.Node(name).ReadyNow(context.Background(), "") == nil
				if !ready {
					return false
				}
				for _, group := range []string{"system", "east"} {
					leader := c.Node(c.Leader(group))
					for _, s := range leader.Statuses() {
						if s.Group == group && len(s.Voters) != 3 {
							t.Errorf("%s is ready, but group %s has the voters %v", name, group, s.Voters)
						}
					}
				}
				return true
			})
			c.waitStatus(name, "any node may be restarted", func(s admin.Status) bool { return neededNodes(s, c.Names()...) == "" })
		}
	}, Region{"east", 3})
}

// TestNodeStaysReadyWithoutLeader checks that a node stays ready while no leader can confirm that it has caught
// up, even if it was never probed before.
func TestNodeStaysReadyWithoutLeader(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		time.Sleep(time.Minute)
		c.Crash("east-2")
		c.Crash("east-3")
		time.Sleep(5 * time.Second)
		if err := c.Node("east-1").ReadyNow(t.Context(), ""); err != nil {
			t.Errorf("first readiness probe = %v, want ready", err)
		}
	}, Region{"east", 3})
}

// TestNodesBecomeReadyOneByOne starts each node only when the previous one is ready, as an orchestrator may.
// After a full stop, the first node has no leader to catch up with.
func TestNodesBecomeReadyOneByOne(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		c.crashAll()
		for _, name := range c.Names() {
			c.Start(name)
			c.Wait(name+" to be ready", func() bool { return c.Node(name).ReadyNow(context.Background(), "") == nil })
		}
		c.waitStatus("east-1", "the cluster is healthy", func(s admin.Status) bool {
			return s.Healthy && neededNodes(s, c.Names()...) == ""
		})
	}, Region{"east", 3})
}

// TestSafeToRestartAccountsForWipedNode crashes a node as soon as status calls that safe, just after another
// node has started with an empty disk. All groups must keep their quorum.
//
//test:long
func TestSafeToRestartAccountsForWipedNode(t *testing.T) {
	t.Parallel()
	for _, asked := range []string{"east-1", "east-2", "east-3"} {
		withCluster(t, func(t *testing.T, c *Cluster) {
			c.waitReadySet("east-1 east-2 east-3")
			c.Stop("east-2")
			c.Wipe("east-2")
			c.Start("east-2")
			api, done := c.Admin(asked, 3)
			defer done()
			c.Wait("east-1 to be safe to restart", func() bool {
				s, err := api.Status(context.Background())
				return err == nil && len(s.Health) > 0 && s.Needs("east-1") == nil
			})
			c.Crash("east-1")
			for _, group := range []string{"system", "east"} {
				c.Wait("a leader of group "+group, func() bool { return c.Leader(group) != "" })
			}
		}, Region{"east", 3})
	}
}

// TestStatusAfterRecoveryAsksForRestarts recovers the groups from the only running node. Status must advise
// restarting the others, which are not ready until they vote, whether or not their disks were wiped.
func TestStatusAfterRecoveryAsksForRestarts(t *testing.T) {
	t.Parallel()
	for _, wiped := range []bool{false, true} {
		withCluster(t, func(t *testing.T, c *Cluster) {
			operator := c.Client("east-1")
			defer operator.Close()
			c.WaitLevel(operator)
			c.CheckDigests()
			others := []string{"east-2", "east-3"}
			for _, name := range others {
				c.Crash(name)
			}
			c.Recover(operator, "system")
			c.Recover(operator, "east")
			c.waitStatus("east-1", "the other nodes need a restart", func(s admin.Status) bool {
				all := strings.Join(s.Warnings, "\n")
				return strings.Contains(all, "node east-2 is unreachable") && strings.Contains(all, "node east-3 is unreachable") &&
					strings.Count(all, "restart it") == 2 && !strings.Contains(all, "add nodes")
			})
			for _, name := range others {
				if wiped {
					c.Wipe(name)
				}
				c.Start(name)
			}
			c.Wait("all nodes to be ready", func() bool {
				ready := 0
				for _, name := range others {
					if c.Node(name).ReadyNow(context.Background(), "") != nil {
						continue
					}
					ready++
					for _, group := range []string{"system", "east"} {
						if voters := c.Voters(group); !slices.Contains(voters, name) {
							t.Fatalf("wiped = %v: %s is ready but not a voter of group %s: %v", wiped, name, group, voters)
						}
					}
				}
				return ready == len(others)
			})
			c.waitStatus("east-1", "any node may be restarted", func(s admin.Status) bool { return neededNodes(s, c.Names()...) == "" })
		}, Region{"east", 3})
	}
}

// TestStatusShowsGroupsUnavailableDuringRestore checks that status shows all groups as unavailable while a restore rejects clients.
func TestStatusShowsGroupsUnavailableDuringRestore(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		operator := c.Client("east-1")
		defer operator.Close()
		c.WaitLevel(operator)
		operator.MustDo("PHONON.RESTORE", "BEGIN", "id", "1")
		c.waitStatus("east-2", "no group serves clients", func(s admin.Status) bool {
			for _, g := range s.Health {
				if g.Readable || g.Writable || g.Why != "a backup is being restored" {
					return false
				}
			}
			return !s.Healthy && len(s.Health) == 2 && neededNodes(s, c.Names()...) == "east-1 east-2 east-3"
		})
		operator.Do("PHONON.RESTORE", "CANCEL")
		c.waitStatus("east-2", "the cluster is healthy", func(s admin.Status) bool {
			return s.Healthy && neededNodes(s, c.Names()...) == ""
		})
	}, Region{"east", 3})
}
