package integration

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/placement"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
)

const repairAfter = 10 * time.Second

// withRepair is like withSetup, for regions a, b and so on with the given numbers of nodes, and a short repair_after.
func withRepair(t *testing.T, goal placement.Goal, prepare func(*Cluster), test func(t *testing.T, c *Cluster), shape ...int) {
	t.Helper()
	var regions []Region
	for i, nodes := range shape {
		regions = append(regions, Region{string(rune('a' + i)), nodes})
	}
	withSetup(t, func(c *Cluster) {
		c.Goal, c.LeaderReturnDelay = goal, 2*time.Second
		c.Configure = func(conf *config.Config) { clustertest.Spread(conf); conf.RepairAfter = repairAfter }
		if prepare != nil {
			prepare(c)
		}
	}, func(t *testing.T, c *Cluster) {
		c.Wait("system to be led from its home region", func() bool { return strings.HasPrefix(c.Leader("system"), "a") })
		test(t, c)
	}, regions...)
}

// groupNames returns the groups that the cluster started with.
func (c *Cluster) groupNames() []string {
	names := []string{placement.System}
	for _, r := range c.regions {
		names = append(names, r.Name)
	}
	return names
}

// allVoters returns the voters of every group, sorted. ok is false unless all have a leader and an odd number.
func (c *Cluster) allVoters() (voters map[string][]string, ok bool) {
	voters, ok = map[string][]string{}, true
	for _, name := range c.groupNames() {
		voters[name] = slices.Sorted(slices.Values(c.Voters(name)))
		ok = ok && len(voters[name])%2 == 1
	}
	return voters, ok
}

// waitVoters waits until ok holds for the voters of every group, and no group is between two steps.
func (c *Cluster) waitVoters(what string, ok func(voters []string) bool) {
	c.t.Helper()
	c.Wait(what, func() bool {
		time.Sleep(200 * time.Millisecond)
		all, settled := c.allVoters()
		for _, voters := range all {
			settled = settled && ok(voters)
		}
		return settled
	})
}

func (c *Cluster) waitNoVote(node string) {
	c.t.Helper()
	c.waitVoters(node+" to lose its votes", func(voters []string) bool { return !slices.Contains(voters, node) })
}

// The log messages of a repair.
const (
	logDemoted  = "demoted a node"
	logReturned = "a demoted node has returned"
	logChanged  = "changed group membership"
)

// nextLog returns a function that waits until a node has logged text after the call of nextLog.
func (c *Cluster) nextLog(text string) (wait func()) {
	from := len(c.Logs())
	return func() {
		c.t.Helper()
		c.Wait("the log message: "+text, func() bool { time.Sleep(100 * time.Millisecond); return strings.Contains(c.Logs()[from:], text) })
	}
}

// checkNoRepair fails the test if a node has been demoted, or a group has changed its members.
func (c *Cluster) checkNoRepair(when string) {
	c.t.Helper()
	if logs := c.Logs(); strings.Contains(logs, logDemoted) || strings.Contains(logs, logChanged) {
		c.t.Fatalf("repair has acted %s", when)
	}
}

// checkServes waits until every group has a leader among the given nodes, and writes to all data groups.
func (c *Cluster) checkServes(nodes []string) {
	c.t.Helper()
	c.Wait(fmt.Sprint(nodes, " to lead every group"), func() bool {
		return !slices.ContainsFunc(c.groupNames(), func(name string) bool { return !slices.Contains(nodes, c.Leader(name)) })
	})
	client := c.Client(nodes[0])
	defer client.Close()
	for key := range strings.FieldsSeq("lock-a lock-b lock-c lock-d lock-e lock-f lock-g lock-h") {
		if v := client.Do("INCR", key); v.Kind != resp.Integer {
			c.t.Fatalf("INCR %s = %+v", key, v)
		}
	}
}

// goalUnmet reports whether a node's status says that the survival goal is not met.
func (c *Cluster) goalUnmet(node string) bool {
	admin, done := c.Admin(node, 3)
	defer done()
	status, err := admin.Status(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	return status.GoalUnmet
}

// TestRegionMayFailAfterAnyNodeHasDied kills a node for each kind of repair, and then partitions each region. Package
// metadata checks the plans for every node of every shape.
//
//test:long
func TestRegionMayFailAfterAnyNodeHasDied(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		shape []int
		dead  []string
	}{
		{[]int{3, 2, 1}, []string{"a-2", "b-1", "c-1"}},
		{[]int{2, 2, 1}, []string{"a-1", "b-2"}},
		{[]int{3, 3, 3}, []string{"a-1"}},
	} {
		shape := tt.shape
		t.Run(fmt.Sprint(shape), func(t *testing.T) {
			t.Parallel()
			withRepair(t, placement.GoalRegion, nil, func(t *testing.T, c *Cluster) {
				for _, dead := range tt.dead {
					before, _ := c.allVoters()
					demoted, returned, died := c.nextLog(logDemoted), c.nextLog(logReturned), time.Now()
					c.Crash(dead)
					demoted()
					if time.Since(died) < repairAfter-time.Second/2 { // its last response may have come a heartbeat earlier
						t.Fatalf("%s was demoted after %v", dead, time.Since(died))
					}
					if shape[dead[0]-'a'] == 1 { // two regions are left, so nothing helps
						time.Sleep(3 * time.Second)
						if after, _ := c.allVoters(); fmt.Sprint(after) != fmt.Sprint(before) {
							t.Fatalf("without %s, the voters changed from %v to %v", dead, before, after)
						}
						if !c.goalUnmet("a-1") {
							t.Fatalf("without %s, status claims that the goal is met", dead)
						}
					} else {
						live := slices.DeleteFunc(c.Names(), func(name string) bool { return name == dead })
						c.waitNoVote(dead)
						c.Wait("status to report the goal as met", func() bool { return !c.goalUnmet(live[0]) })
						for _, lost := range []string{"a", "b", "c"} {
							for _, other := range []string{"a", "b", "c"} {
								if other != lost {
									c.Net.Cut(lost, other)
								}
							}
							c.checkServes(slices.DeleteFunc(slices.Clone(live), func(name string) bool {
								return strings.HasPrefix(name, lost)
							}))
							c.Net.HealAll()
							c.WaitReady(live...)
						}
					}
					c.Start(dead)
					returned()
					c.waitVoters("five voters", func(voters []string) bool { return len(voters) == 5 })
					c.WaitReady(c.Names()...)
				}
				c.CheckDigests()
			}, shape...)
		})
	}
}

//test:long
func TestPartitionsThatHealWithinTheDelayMoveNothing(t *testing.T) {
	t.Parallel()
	const delay = 2 * repairAfter // long compared with the seconds that it takes to confirm a silence
	withRepair(t, placement.GoalNode, func(c *Cluster) {
		c.Configure = func(conf *config.Config) { conf.RepairAfter = delay }
	}, func(t *testing.T, c *Cluster) {
		follower, _ := c.voterAndLearner("system")
		for _, name := range []string{follower, follower, c.Leader("system")} { // silences do not add up
			c.Net.Isolate(name)
			time.Sleep(delay - 2*time.Second)
			c.Net.HealAll()
			c.WaitReady(c.Names()...)
			time.Sleep(time.Second)
		}
		c.checkNoRepair("after short partitions")
	}, 4)
}

//test:long
func TestRepairLeavesLostRegionAloneAndGivesItsLastNodeTheWholeDelay(t *testing.T) {
	t.Parallel()
	withRepair(t, placement.GoalRegion, nil, func(t *testing.T, c *Cluster) {
		waiting := c.nextLog("a third of the nodes are down")
		c.Crash("b-1")
		c.Crash("b-2")
		waiting()
		time.Sleep(repairAfter)
		c.checkNoRepair("while a region was down")
		c.Start("b-1")
		time.Sleep(repairAfter - 2*time.Second)
		c.checkNoRepair("just after the region began to return")
		c.waitNoVote("b-2")
	}, 2, 2, 2)
}

func TestNodeThatOnlyAnotherNodeHearsIsNotDemoted(t *testing.T) {
	t.Parallel()
	noRelay := func(c *Cluster) {
		c.Configure = func(conf *config.Config) { conf.RepairAfter, conf.Cluster.Relay = repairAfter, false }
	}
	withRepair(t, placement.GoalNode, noRelay, func(t *testing.T, c *Cluster) {
		var followers []string // they lead nothing, so only a call tells one of them that the other is up
		for _, name := range c.Names() {
			if name != c.Leader("system") && name != c.Leader("a") {
				followers = append(followers, name)
			}
		}
		c.Net.Isolate(followers[0])
		c.Net.Heal(followers[0], followers[1])
		time.Sleep(3 * repairAfter)
		c.checkNoRepair("on a node that another one hears")
		demoted := c.nextLog(logDemoted)
		c.Net.Isolate(followers[0])
		demoted()
	}, 4)
}

//test:long
func TestNewLeaderDoesNotShortenTheDelay(t *testing.T) {
	t.Parallel()
	withRepair(t, placement.GoalNode, nil, func(t *testing.T, c *Cluster) {
		first := c.Leader("system")
		_, dead := c.voterAndLearner("a") // it has only a replica of system, so no other leader remembers it
		if first == dead {
			first, _ = c.voterAndLearner("system")
			c.Transfer("system", first)
		}
		time.Sleep(2 * time.Second) // the first leader sees every node
		c.Transfer("system", slices.DeleteFunc(slices.Clone(c.Voters("system")), func(name string) bool {
			return name == first || name == dead
		})[0])
		time.Sleep(repairAfter) // the first leader's own contacts grow old
		c.Crash(dead)
		died, demoted := time.Now(), c.nextLog(logDemoted)
		c.Transfer("system", first)
		demoted()
		if time.Since(died) < repairAfter-time.Second/2 {
			t.Errorf("the node was demoted after %v", time.Since(died))
		}
	}, 6)
}

func TestRepairWaitsWhilePausedAndCanBeTurnedOff(t *testing.T) {
	t.Parallel()
	after := repairAfter
	withRepair(t, placement.GoalNode, func(c *Cluster) {
		c.Configure = func(conf *config.Config) { conf.RepairAfter = after }
	}, func(t *testing.T, c *Cluster) {
		dead, _ := c.voterAndLearner("a")
		rest := slices.DeleteFunc(c.Names(), func(name string) bool { return name == dead })
		client := c.Client(rest[0])
		defer client.Close()
		client.Do("PHONON.NODE", "PAUSE")
		waiting := c.nextLog("membership changes are paused")
		c.Crash(dead)
		waiting()
		c.checkNoRepair("while paused")
		client.Do("PHONON.NODE", "RESUME")
		c.waitNoVote(dead)
		events := ""
		for _, name := range rest {
			history := c.Client(name)
			events += fmt.Sprintf("%+v", history.Do("PHONON.HISTORY"))
			history.Close()
		}
		if !strings.Contains(events, "the node was demoted") {
			t.Error("the history does not record the repair")
		}

		// With repair off, a mark is still cleared, but no other is set.
		after = 0
		returned := c.nextLog(logReturned)
		for _, name := range rest {
			c.Crash(name)
		}
		c.StartAll()
		returned()
		dead, _ = c.voterAndLearner("a")
		c.Crash(dead)
		time.Sleep(3 * repairAfter)
		if n := strings.Count(c.Logs(), logDemoted); n != 1 {
			t.Errorf("%d nodes were demoted, want only the first", n)
		}
	}, 4)
}

// voterAndLearner returns a follower that votes in a group, and a node that does not vote in it.
func (c *Cluster) voterAndLearner(group string) (voter, learner string) {
	c.Wait("a leader of "+group, func() bool { return c.Leader(group) != "" })
	for _, name := range c.Names() {
		if !slices.Contains(c.Voters(group), name) {
			learner = name
		} else if name != c.Leader(group) {
			voter = name
		}
	}
	return voter, learner
}

func TestRepairWaitsForDiskSpace(t *testing.T) {
	t.Parallel()
	var low atomic.Value
	withRepair(t, placement.GoalNode, func(c *Cluster) {
		c.Space = func(node string) (free, total uint64, err error) {
			if low.Load() == node {
				return 64 << 20, 100 << 30, nil
			}
			return 50 << 30, 100 << 30, nil
		}
	}, func(t *testing.T, c *Cluster) {
		dead, spare := c.voterAndLearner("a")
		waiting := c.nextLog("repair is waiting")
		low.Store(spare)
		c.Crash(dead)
		waiting()
		time.Sleep(3 * time.Second)
		if !slices.Contains(c.Voters("a"), dead) || !strings.Contains(c.Logs(), spare+" has a low disk") {
			t.Fatalf("the voters are %v; want no vote for %s, and its disk named as the reason", c.Voters("a"), spare)
		}
		low.Store("")
		c.waitNoVote(dead)
	}, 4)
}

//test:long
func TestDemotedNodeCanBeReplacedOrRemoved(t *testing.T) {
	t.Parallel()
	withRepair(t, placement.GoalRegion, nil, func(t *testing.T, c *Cluster) {
		client := c.Client("c-1")
		defer client.Close()
		keys := c.Fill(client, 100)
		voters := func(n int) { c.waitVoters(fmt.Sprint(n, " voters"), func(v []string) bool { return len(v) == n }) }
		c.Crash("b-2")
		voters(3)
		c.Wipe("b-2")
		c.Start("b-2")
		voters(5)
		c.Crash("b-2")
		voters(3)
		c.Add("b-3", "b")
		c.Start("b-3")
		c.WaitReady("b-3")
		voters(5)
		if v := client.Do("PHONON.NODE", "REMOVE", "b-2"); v.IsError() {
			t.Fatalf("removing the demoted node: %s", v.Str)
		}
		c.WaitBalanced(client)
		c.CheckFilled(client, keys)
		c.CheckDigests()
	}, 2, 2, 1)
}

// A recovery suspends repair, so it must end when the operator removes the last lost node.
//
//test:long
func TestRepairResumesWhenLostNodesAreRemovedAfterRecovery(t *testing.T) {
	t.Parallel()
	withRepair(t, placement.GoalNode, nil, func(t *testing.T, c *Cluster) {
		client := c.Client("b-1")
		defer client.Close()
		c.CheckDigests()
		planned := c.nextLog("assigned replicas of the recovered groups")
		for _, name := range []string{"a-1", "a-2", "a-3"} {
			c.Crash(name)
		}
		c.Recover(client, "system")
		c.Recover(client, "a")
		planned()
		for _, name := range []string{"a-1", "a-2", "a-3"} {
			if v := client.Do("PHONON.NODE", "REMOVE", name, "FORCE"); v.IsError() {
				t.Fatalf("removing %s: %s", name, v.Str)
			}
			c.Forget(name)
		}
		c.WaitBalanced(client)
		dead, _ := c.voterAndLearner("b")
		c.Crash(dead)
		c.waitNoVote(dead)
	}, 3, 4)
}
