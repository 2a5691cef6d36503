package integration

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/redisproto/resp"
)

// TestWipedNodeRegainsReplicas checks that a node that restarts with an empty disk automatically gets new
// replicas and counts toward the quorum again.
func TestWipedNodeRegainsReplicas(t *testing.T) {
	t.Parallel()
	for _, regions := range [][]Region{{{"solo", 3}}, {{"east", 3}, {"west", 2}}} {
		withCluster(t, func(t *testing.T, c *Cluster) {
			names := c.Names()
			client := c.Client(names[0])
			defer client.Close()
			c.WaitLevel(client)
			keys := c.Fill(client, 1000)
			token := client.Do("LOCK.ACQUIRE", "held", "me", "600000").Elems[0].Int
			for round, lost := range []string{names[2], names[1], names[2]} {
				c.Crash(lost)
				client.Do("SET", "meanwhile", fmt.Sprint(round))
				c.Wipe(lost)
				c.Start(lost)
				c.WaitReady(lost)
				c.CheckDigests()
				// The first region's group has three voters, so its quorum depends on the new replica.
				other := names[1]
				if lost == other {
					other = names[2]
				}
				c.Crash(other)
				c.Wait("writes to succeed with the replaced replica", func() bool {
					return client.Do("INCR", "after").Kind == resp.Integer
				})
				c.Start(other)
				c.WaitReady(other)
			}
			c.CheckFilled(client, keys)
			if v := client.Do("LOCK.CHECK", "held", fmt.Sprint(token)); v.Int == 0 {
				t.Error("LOCK.CHECK = 0, want the lock still held")
			}
		}, regions...)
	}
}

// TestReplacedDataDirIsRejected checks that a node exits if it starts from a data directory whose member
// identity was replaced while it was down.
func TestReplacedDataDirIsRejected(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		defer client.Close()
		c.WaitLevel(client)
		c.Crash("solo-3")
		old := c.Wipe("solo-3")
		c.Start("solo-3")
		c.WaitReady("solo-3")
		c.Crash("solo-3")
		ended := c.expectExit("solo-3")
		c.Restore("solo-3", old)
		c.Start("solo-3")
		c.Wait("the node with the old data directory to exit", ended)
		time.Sleep(time.Minute)
		if v := client.Do("INCR", "n"); v.Int != 1 {
			t.Errorf("INCR = %+v, want 1", v)
		}
	}, Region{"solo", 3})
}

// TestJoinWithIDOfRunningNodeIsRejected checks that the join is rejected whichever nodes it contacts, including
// the one with the same ID.
func TestJoinWithIDOfRunningNodeIsRejected(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		withSetup(t, func(c *Cluster) {
			c.Configure = func(conf *config.Config) {
				if conf.Node == "solo-4" {
					conf.Node = "solo-1" // a copied configuration in which only the addresses were changed
				}
			}
		}, func(t *testing.T, c *Cluster) {
			client := c.Client("solo-1")
			defer client.Close()
			c.WaitLevel(client)
			if nodes == 3 {
				c.Crash("solo-3")
			}
			c.Add("solo-4", "solo")
			ended := c.expectExit("solo-4")
			c.Start("solo-4")
			c.Wait("the new node to be rejected", ended)
			c.Crash("solo-4")
			c.Forget("solo-4")
			time.Sleep(time.Minute) // give the original node time to exit by mistake
			if v := client.Do("INCR", "n"); v.Int != 1 {
				t.Errorf("INCR = %+v, want 1", v)
			}
		}, Region{"solo", nodes})
	}
}

// TestNodeOfAnotherClusterCannotJoin starts a node alone by mistake, so that it bootstraps its own cluster. It
// must be unable to join the others later, and report why.
func TestNodeOfAnotherClusterCannotJoin(t *testing.T) {
	t.Parallel()
	alone := true
	withSetup(t, func(c *Cluster) {
		c.Configure = func(conf *config.Config) {
			if conf.Node == "solo-2" && alone {
				conf.Regions = config.Regions{{Name: "solo", Hosts: []string{conf.ClusterAddr()}}}
			}
		}
	}, func(t *testing.T, c *Cluster) {
		c.Add("solo-2", "solo")
		c.Start("solo-2")
		c.WaitReady("solo-2")
		c.Crash("solo-2")
		alone = false
		c.Start("solo-2")
		c.WaitReady("solo-2")
		client := c.Client("solo-2")
		defer client.Close()
		c.Wait("the node to warn that it is rejected", func() bool {
			return slices.ContainsFunc(client.Do("PHONON.STATUS").Field("warnings").Elems, func(w resp.Value) bool {
				return strings.Contains(w.Str, "remove its data_dir")
			})
		})
	}, Region{"solo", 1})
}

// TestReplacingAllNodesLosesNoWrites adds new nodes and removes old ones until no original node is left, while
// a client writes.
//
//test:long
func TestReplacingAllNodesLosesNoWrites(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		c.WaitLevel(client)
		keys := c.Fill(client, 1000)
		token := client.Do("LOCK.ACQUIRE", "held", "me", "6000000").Elems[0].Int
		counted := 0
		for i, old := range []string{"solo-1", "solo-2", "solo-3"} {
			name := fmt.Sprintf("solo-%d", 4+i)
			c.Add(name, "solo")
			c.Start(name)
			c.WaitReady(name)
			client.Close()
			client = c.Client(name)
			client.MustDo("PHONON.NODE", "LEAVE", old)
			ended := c.expectExit(old)
			c.Wait("node "+old+" to leave", func() bool {
				if v := client.Do("INCR", "counter"); v.Kind == resp.Integer {
					counted++
					if int(v.Int) != counted {
						t.Errorf("the counter is %d after %d increments", v.Int, counted)
						counted = int(v.Int)
					}
				}
				return ended()
			})
			c.Crash(old)
			c.Forget(old)
			c.Wait("the cluster to shrink to three nodes", func() bool { return client.Do("PHONON.STATUS").Field("nodes").Int == 3 })
		}
		c.CheckFilled(client, keys)
		if v := client.Do("LOCK.CHECK", "held", fmt.Sprint(token)); v.Int == 0 {
			t.Error("LOCK.CHECK = 0, want the lock still held")
		}
		c.CheckDigests()
		client.Close()
	}, Region{"solo", 3})
}

// expectExit returns a function that reports whether the named node has exited with a fatal error. An exit of
// any other node fails the test.
func (c *Cluster) expectExit(name string) (ended func() bool) {
	var done atomic.Bool
	c.Fatal = func(node string, err error) {
		if node != name {
			c.t.Errorf("node %s exited unexpectedly: %v", node, err)
		}
		done.Store(true)
	}
	return done.Load
}

// TestRemovedNodeCannotRejoin checks that a node that was removed while it was down neither serves clients nor
// votes when it restarts.
func TestRemovedNodeCannotRejoin(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		defer client.Close()
		c.WaitLevel(client)
		for _, tt := range []struct{ args, says string }{
			{"REMOVE solo-3", "node solo-3 is up; let it leave"},
			{"REMOVE nobody", `there is no node "nobody"; the nodes are solo-1, solo-2, solo-3, solo-4`},
			{"STAY solo-2", "node solo-2 is not leaving"},
			{"LEAVE solo-2 NOW", "syntax error"},
		} {
			if v := client.Do(append([]string{"PHONON.NODE"}, strings.Fields(tt.args)...)...); !v.IsError() || !strings.Contains(v.Str, tt.says) {
				t.Errorf("%s: %+v", tt.args, v)
			}
		}
		c.Crash("solo-3")
		if v := client.Do("PHONON.NODE", "LEAVE", "solo-3"); !v.IsError() || !strings.Contains(v.Str, "phononctl node remove solo-3") {
			t.Errorf("PHONON.NODE LEAVE = %+v, want \"phononctl node remove solo-3\"", v)
		}
		if v := client.Do("PHONON.NODE", "REMOVE", "solo-3", "DRYRUN"); v.IsError() || len(v.Elems) == 0 || !strings.Contains(v.Elems[0].Str, "solo-4") {
			t.Errorf("PHONON.NODE REMOVE = %+v", v)
		}
		if v := client.Do("PHONON.STATUS").Field("nodes"); v.Int != 4 {
			t.Errorf("a dry run has removed a node: %d are left", v.Int)
		}
		client.MustDo("PHONON.NODE", "REMOVE", "solo-3")
		c.Wait("solo-4 to become a voter", func() bool {
			for _, g := range client.Do("PHONON.GROUPS").Elems {
				for _, r := range g.Field("replicas").Elems {
					if r.Field("node").Str == "solo-4" && r.Field("suffrage").Str != "voter" {
						return false
					}
				}
			}
			return true
		})
		ended := c.expectExit("solo-3")
		c.Start("solo-3")
		c.Wait("the removed solo-3 to exit", ended)
		c.Crash("solo-3")
		c.Forget("solo-3")
		if v := client.Do("PHONON.NODE", "REMOVE", "solo-4"); !v.IsError() {
			t.Errorf("PHONON.NODE REMOVE = %+v, want an error", v)
		}
		c.CheckDigests()
	}, Region{"solo", 4})
}

// TestLeaderKeepsServingWhileItsRemovalIsPaused checks that a leader that is being removed keeps serving while
// membership changes are paused, even through a new node with an empty log. Its crash must block nobody.
//
//test:long
func TestLeaderKeepsServingWhileItsRemovalIsPaused(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		c.WaitLevel(client)
		client.Do("SET", "k", "v")
		leader := ""
		for _, g := range client.Do("PHONON.GROUPS").Elems {
			if g.Field("group").Str == "solo" {
				leader = g.Field("leader").Str
			}
		}
		client.Close()
		client = c.Client(leader)
		client.Do("PHONON.NODE", "PAUSE")
		client.MustDo("PHONON.NODE", "LEAVE", leader, "FORCE")
		s := client.Do("PHONON.STATUS")
		if s.Field("healthy").Int != 1 || !strings.Contains(fmt.Sprint(s.Field("warnings")), "node "+leader+" is leaving") {
			t.Errorf("PHONON.STATUS = %+v, want healthy with a warning about the leaving node", s)
		}
		client.Close()
		c.Add("solo-4", "solo")
		c.Start("solo-4")
		client = c.Client("solo-4")
		defer client.Close()
		c.Wait("the new node to serve clients", func() bool { return client.Do("GET", "k").Str == "v" })
		for range 20 {
			if v := client.Do("SET", "k", "v"); v.IsError() {
				t.Errorf("SET = %+v, want no error", v)
			}
		}
		c.Crash(leader)
		c.Wait("PHONON.NODE RESUME to succeed", func() bool { return client.Do("PHONON.NODE", "RESUME").Str == "OK" })
		c.Wait("the node to leave", func() bool { return client.Do("PHONON.STATUS").Field("nodes").Int == 3 })
		c.WaitReady("solo-4")
		c.Forget(leader)
		c.CheckDigests()
	}, Region{"solo", 3})
}
