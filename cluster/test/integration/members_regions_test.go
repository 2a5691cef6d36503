package integration

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// TestReplacingPrimaryRegionLosesNothing adds a region, makes it primary and removes the original region, while
// a client writes. No key changes its group, and no lock is lost.
//
//test:long
func TestReplacingPrimaryRegionLosesNothing(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("west-1")
		defer client.Close()
		c.WaitLevel(client)
		keys := c.Fill(client, 500)
		token := client.Do("LOCK.ACQUIRE", "held", "me", "60000000").Elems[0].Int
		counted := 0
		count := func() {
			t.Helper()
			if v := client.Do("INCR", "counter"); v.Kind == resp.Integer {
				counted++
				if int(v.Int) != counted {
					t.Fatalf("the counter is %d after %d increments", v.Int, counted)
				}
			}
		}
		counting := func(what string, ok func() bool) {
			t.Helper()
			c.Wait(what, func() bool { count(); return ok() })
		}

		if lines := c.ChangeRegions(client, "ADD", "north", "DRYRUN"); len(lines) != 1 || !strings.HasPrefix(lines[0], "group north starts on the nodes ") {
			t.Errorf("PHONON.REGION ADD DRYRUN = %q, want one line about the new group", lines)
		}
		c.ChangeRegions(client, "ADD", "north")
		counting("a leader of the new group", func() bool { return c.Leader("north") != "" })
		for i := range 3 {
			name := fmt.Sprint("north-", i+1)
			c.Add(name, "north")
			c.Start(name)
			c.WaitReady(name)
			count()
		}
		c.WaitBalanced(client)
		if at := c.Leader("north"); !strings.HasPrefix(at, "north") {
			t.Errorf("the new region's group is led by %s, want a node in the north", at)
		}

		c.ChangeRegions(client, "PRIMARY", "north")
		counting("leadership to move to the new primary region", func() bool {
			return strings.HasPrefix(c.Leader("east"), "north") && strings.HasPrefix(c.Leader("system"), "north")
		})
		c.WaitBalanced(client)
		c.crashAll() // after a restart, all nodes must remember the new region, even without the system group
		for _, name := range c.Names() {
			c.Start(name)
		}
		c.WaitReady(c.Names()...)
		client.Close()
		client = c.Client("west-1")

		if v := client.Do("PHONON.REGION", "REMOVE", "north"); !v.IsError() || !strings.Contains(v.Str, "phononctl region primary") {
			t.Errorf("PHONON.REGION REMOVE = %+v, want \"phononctl region primary\"", v)
		}
		var mu sync.Mutex
		ended := map[string]bool{}
		c.Fatal = func(node string, err error) {
			if !strings.HasPrefix(node, "east") {
				t.Errorf("node %s exited unexpectedly: %v", node, err)
			}
			mu.Lock()
			defer mu.Unlock()
			ended[node] = true
		}
		c.ChangeRegions(client, "REMOVE", "EAST")
		counting("the old region's nodes to exit", func() bool { mu.Lock(); defer mu.Unlock(); return len(ended) == 3 })
		for name := range ended {
			c.Crash(name)
			c.Forget(name)
		}
		c.WaitBalanced(client)
		c.CheckFilled(client, keys)
		if v := client.Do("LOCK.CHECK", "held", fmt.Sprint(token)); v.Int == 0 {
			t.Error("LOCK.CHECK = 0, want the lock still held")
		}
		c.CheckDigests()
	}, Region{"east", 3}, Region{"west", 2})
}

// TestSurvivalGoalChangesOnline changes the survival goal of a running cluster to "region", and then crashes
// whole regions.
//
//test:long
func TestSurvivalGoalChangesOnline(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		for _, pair := range [][2]string{{"east", "west"}, {"east", "south"}, {"west", "south"}} {
			c.Net.Latency(pair[0], pair[1], 30*time.Millisecond)
		}
		client := c.Client("west-1")
		defer client.Close()
		c.WaitLevel(client)
		c.ChangeRegions(client, "WITNESS", "south")
		c.Add("south-1", "south")
		c.Start("south-1")
		c.WaitReady("south-1")
		lines := c.ChangeRegions(client, "SURVIVE", "Region")
		if !slices.ContainsFunc(lines, func(s string) bool {
			return s == "group east: a write will wait 30ms for other regions, instead of 0s"
		}) {
			t.Errorf("the reply lacks the latency estimate: %q", lines)
		}
		c.WaitBalanced(client)
		for _, region := range []string{"east", "south"} {
			var down []string
			for _, name := range c.Names() {
				if strings.HasPrefix(name, region) {
					c.Crash(name)
					down = append(down, name)
				}
			}
			c.Wait("writes to succeed without region "+region, func() bool { return client.Do("INCR", "n").Kind == resp.Integer })
			for _, name := range down {
				c.Start(name)
			}
			c.WaitReady(down...)
			c.WaitBalanced(client)
		}
		c.ChangeRegions(client, "SURVIVE", "node", "FORCE")
		c.WaitBalanced(client)
		c.CheckDigests()
	}, Region{"east", 2}, Region{"west", 2})
}

// TestWitnessTransfersLeadershipAway checks that a witness that is elected after the loss of a group's home
// region transfers leadership to the remaining region, although the home region stays down.
//
//test:long
func TestWitnessTransfersLeadershipAway(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		c.WaitLevel(client)
		c.ChangeRegions(client, "WITNESS", "far")
		c.Add("far-1", "far")
		c.Start("far-1")
		c.Wait("the witness node to join", func() bool { return !client.Do("PHONON.REGION", "SURVIVE", "region").IsError() })
		c.WaitBalanced(client)
		if v := client.Do("PHONON.TRANSFER-LEADER", "west", "far-1"); !strings.Contains(v.Str, "is in a witness region and cannot lead") {
			t.Errorf("PHONON.TRANSFER-LEADER = %+v, want \"is in a witness region and cannot lead\"", v)
		}
		for elected := false; !elected; { // repeat until the witness wins the election
			c.Wait("a leader in the home region", func() bool { return strings.HasPrefix(c.Leader("west"), "west-") })
			c.Net.Cut("west", "east") // partition rather than crash: after a crash, the non-witness would campaign first
			c.Net.Cut("west", "far")
			began := time.Now()
			c.Wait("a leader outside the witness region", func() bool {
				elected = elected || c.Leader("west") == "far-1"
				return strings.HasPrefix(c.Leader("west"), "east-")
			})
			if took := time.Since(began); took > 15*time.Second {
				t.Errorf("leadership reached the east after %v, want at most 15s", took)
			}
			c.Net.HealAll()
			c.WaitBalanced(client)
		}
	}, twoByTwo...)
}

// TestReservedRegionNamesAreRejected checks that a region cannot be named after a PHONON.PLACE keyword, since
// no keys could be placed in it, and that an overlong prefix is rejected.
func TestReservedRegionNamesAreRejected(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("solo-1")
		defer client.Close()
		c.WaitLevel(client)
		for _, args := range [][]string{
			{"PHONON.REGION", "ADD", "default"}, {"PHONON.REGION", "ADD", "Spread"}, {"PHONON.REGION", "ADD", "system"},
			{"PHONON.PLACE", "PREFIX", strings.Repeat("x", 65<<10), "solo"},
		} {
			if v := client.Do(args...); !v.IsError() {
				t.Errorf("%.60q: %+v", args, v)
			}
		}
	}, Region{"solo", 1})
}
