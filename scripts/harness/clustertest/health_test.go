package clustertest

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"phonond/client"
)

// promptly is how long the cluster may take to say what has changed.
const promptly = 10 * time.Second

// says waits until a node's status is as wanted, and fails if that takes too long.
func (c *Cluster) says(node, what string, ok func(s client.Status) bool) {
	c.t.Helper()
	admin, done := c.admin(node, 3)
	defer done()
	var last client.Status
	for began := time.Now(); time.Since(began) < promptly; time.Sleep(100 * time.Millisecond) {
		var err error
		if last, err = admin.Status(context.Background()); err == nil && ok(last) {
			return
		}
	}
	c.t.Errorf("%s does not say that %s: %+v", node, what, last)
}

// needed lists the nodes that must not stop.
func needed(s client.Status, nodes ...string) (list string) {
	for _, n := range nodes {
		if s.Needs(n) != nil {
			list += n + " "
		}
	}
	return strings.TrimSpace(list)
}

// complete waits until exactly the given nodes of those that run have what they are to have.
func (c *Cluster) complete(want string) {
	c.t.Helper()
	got := ""
	for began := time.Now(); time.Since(began) < 2*promptly; time.Sleep(100 * time.Millisecond) {
		got = ""
		for _, name := range c.Names() {
			if n := c.Node(name); n != nil && n.ReadyNow(context.Background(), "") == nil {
				got += name + " "
			}
		}
		if got = strings.TrimSpace(got); got == want {
			return
		}
	}
	c.t.Errorf("%q are ready, want %q", got, want)
}

// TestOneJudgement: the disk of one of three nodes is full, and another node stops. Every report says the same, before and
// afterwards.
func TestOneJudgement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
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
		c.complete("east-1 east-2 east-3")
		c.says("east-1", "any node may be restarted", func(s client.Status) bool { return s.Healthy && needed(s, all...) == "" })

		full.Store(true)
		c.says("east-1", "only the full node may be restarted", func(s client.Status) bool { return s.Healthy && needed(s, all...) == "east-1 east-3" })
		c.complete("east-1 east-3")

		c.Crash("east-3")
		for _, name := range []string{"east-1", "east-2"} {
			c.says(name, "no group can be written", func(s client.Status) bool {
				return !s.Healthy && len(s.Health) == 2 && s.Health[0].Readable && !s.Health[0].Writable && s.Health[1].Readable && !s.Health[1].Writable &&
					strings.Contains(s.Health[1].Why, "east-2 has a full disk, east-3 does not answer")
			})
			if err := c.Node(name).ReadyNow(t.Context(), "east"); err == nil || !strings.Contains(err.Error(), "group east cannot be written") {
				t.Errorf("the probe of %s for the group: %v", name, err)
			}
		}
		c.complete("east-1") // that others are in trouble does not make it unready

		full.Store(false)
		c.Start("east-3")
		c.complete("east-1 east-2 east-3")
		c.says("east-3", "all is well", func(s client.Status) bool { return s.Healthy && needed(s, all...) == "" })

		c.Node("east-1").Retire()
		c.complete("east-2 east-3")
		cl := c.Client("east-1")
		defer cl.Close()
		if v := cl.Do("SET", "k", "v"); v.Str != "OK" {
			t.Errorf("a node that was told to stop answers %+v", v)
		}
		c.Close()
	})
}

// TestCutNetworkIsNoDeadNode: a node that only this one cannot reach is not to be started again.
func TestCutNetworkIsNoDeadNode(t *testing.T) {
	bubble(t, func(t *testing.T, c *Cluster) {
		leader := c.Leader("east")
		var others []string
		for _, name := range c.Names() {
			if name != leader {
				others = append(others, name)
			}
		}
		c.Transfer("system", leader)
		c.Net.Cut(others[0], others[1])
		time.Sleep(time.Minute) // in which a dead node would be found out
		c.says(others[0], "the network is cut", func(s client.Status) bool {
			all := strings.Join(s.Warnings, "\n")
			return s.Healthy && strings.Contains(all, "check the network") && !strings.Contains(all, "restart it") && needed(s, leader) != ""
		})
		c.Net.HealAll()
	}, Region{"east", 3})
}

// TestEmptyNodeIsNotReady: a node that comes with an empty disk is not ready before it votes again.
func TestEmptyNodeIsNotReady(t *testing.T) {
	bubble(t, func(t *testing.T, c *Cluster) {
		c.complete("east-1 east-2 east-3")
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
			c.says(name, "any node may be restarted", func(s client.Status) bool { return needed(s, c.Names()...) == "" })
		}
	}, Region{"east", 3})
}

// TestFirstProbeDuringAnOutage: a node stays ready while no leader can tell whether it has everything, also if nobody has asked
// before.
func TestFirstProbeDuringAnOutage(t *testing.T) {
	bubble(t, func(t *testing.T, c *Cluster) {
		time.Sleep(time.Minute)
		c.Crash("east-2")
		c.Crash("east-3")
		time.Sleep(5 * time.Second)
		if err := c.Node("east-1").ReadyNow(t.Context(), ""); err != nil {
			t.Errorf("the first probe says: %v", err)
		}
	}, Region{"east", 3})
}

// TestNodesThatStartOneByOne: an orchestrator may start each node only when the one before is ready. After a stop of all nodes,
// the first one has no leader to compare itself with.
func TestNodesThatStartOneByOne(t *testing.T) {
	bubble(t, func(t *testing.T, c *Cluster) {
		for _, name := range c.Names() {
			c.Crash(name)
		}
		for _, name := range c.Names() {
			c.Start(name)
			c.Wait(name+" to be ready", func() bool { return c.Node(name).ReadyNow(context.Background(), "") == nil })
		}
		c.says("east-1", "all is well", func(s client.Status) bool { return s.Healthy && needed(s, c.Names()...) == "" })
	}, Region{"east", 3})
}

// TestMayRestartAfterAnEmptyDisk: somebody follows the first word that a node may be restarted, just after another one has started
// with an empty disk. All groups go on.
func TestMayRestartAfterAnEmptyDisk(t *testing.T) {
	for _, asked := range []string{"east-1", "east-2", "east-3"} {
		bubble(t, func(t *testing.T, c *Cluster) {
			c.complete("east-1 east-2 east-3")
			c.Stop("east-2")
			c.Wipe("east-2")
			c.Start("east-2")
			admin, done := c.admin(asked, 3)
			defer done()
			c.Wait("east-1 may be restarted", func() bool {
				s, err := admin.Status(context.Background())
				return err == nil && len(s.Health) > 0 && s.Needs("east-1") == nil
			})
			c.Crash("east-1")
			for _, group := range []string{"system", "east"} {
				c.Wait("group "+group+" goes on", func() bool { return c.Leader(group) != "" })
			}
		}, Region{"east", 3})
	}
}

// TestRecoveredWithoutNodes: groups go on from the only node that is up. The others are to be started again, and are not ready
// before they vote, whether they come with their disks or without.
func TestRecoveredWithoutNodes(t *testing.T) {
	for _, wiped := range []bool{false, true} {
		bubble(t, func(t *testing.T, c *Cluster) {
			operator := c.Client("east-1")
			defer operator.Close()
			c.waitLevel(operator)
			c.CheckDigests()
			others := []string{"east-2", "east-3"}
			for _, name := range others {
				c.Crash(name)
			}
			c.recover(operator, "system")
			c.recover(operator, "east")
			c.says("east-1", "the other nodes are to be started", func(s client.Status) bool {
				all := strings.Join(s.Warnings, "\n")
				return strings.Contains(all, "node east-2 does not answer") && strings.Contains(all, "node east-3 does not answer") &&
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
						if voters := c.voters(group); !slices.Contains(voters, name) {
							t.Fatalf("empty disks: %v: %s is ready, but group %s has the voters %v", wiped, name, group, voters)
						}
					}
				}
				return ready == len(others)
			})
			c.says("east-1", "any node may be restarted", func(s client.Status) bool { return needed(s, c.Names()...) == "" })
		}, Region{"east", 3})
	}
}

// TestRestoreIsReported: while clients are rejected because of a restore, every report says so.
func TestRestoreIsReported(t *testing.T) {
	bubble(t, func(t *testing.T, c *Cluster) {
		operator := c.Client("east-1")
		defer operator.Close()
		c.waitLevel(operator)
		if v := operator.Do("PHONON.RESTORE", "BEGIN", "id", "1"); v.IsError() {
			t.Fatal(v.Str)
		}
		c.says("east-2", "no group serves clients", func(s client.Status) bool {
			for _, g := range s.Health {
				if g.Readable || g.Writable || g.Why != "a backup is being restored" {
					return false
				}
			}
			return !s.Healthy && len(s.Health) == 2 && needed(s, c.Names()...) == "east-1 east-2 east-3"
		})
		operator.Do("PHONON.RESTORE", "CANCEL")
		c.says("east-2", "all is well", func(s client.Status) bool { return s.Healthy && needed(s, c.Names()...) == "" })
	}, Region{"east", 3})
}
