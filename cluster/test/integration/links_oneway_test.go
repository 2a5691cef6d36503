package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/placement"
)

// "make links" blocks every node in turn.
//
//test:long
func TestOtherNodesServeWhileAFirewallBlocksOne(t *testing.T) {
	t.Parallel()
	for _, goal := range []placement.Goal{placement.GoalRegion, placement.GoalNode} {
		for _, node := range []string{"east-1", "east-2", "west-1", "west-2", "north-1"} {
			if *allLinks || goal == placement.GoalNode && node == "west-1" {
				t.Run(string(goal)+"/"+node+"/inbound", func(t *testing.T) { t.Parallel(); checkFirewall(t, goal, node, true) })
				t.Run(string(goal)+"/"+node+"/outbound", func(t *testing.T) { t.Parallel(); checkFirewall(t, goal, node, false) })
			}
		}
	}
}

//test:long
func TestLeaderThatNobodyCanDialGivesWay(t *testing.T) {
	t.Parallel()
	checkFirewall(t, placement.GoalRegion, "east-1", true)
}

// The node is a healthy follower at home, so leadership would return to it again and again.
func TestLeadershipDoesNotReturnToNodeThatCannotDial(t *testing.T) {
	t.Parallel()
	checkFirewall(t, placement.GoalRegion, "north-1", false)
}

// checkFirewall blocks one direction of the cluster port of a node that leads its region's group.
func checkFirewall(t *testing.T, goal placement.Goal, node string, inbound bool) {
	withThreeRegions(t, [3]int{2, 2, 1}, goal, func(t *testing.T, c *Cluster) {
		region, _, _ := strings.Cut(node, "-")
		c.Transfer(region, node)
		time.Sleep(15 * time.Second) // status ignores links to nodes that have just started
		others := slices.DeleteFunc(c.Names(), func(name string) bool { return name == node })
		want := "node " + node + " accepts no connections from "
		for _, other := range others {
			if inbound {
				c.Net.BlockDials(other, node)
			} else {
				c.Net.BlockDials(node, other)
				want = "node " + node + " cannot connect to "
			}
		}
		began, served := time.Now(), make(chan time.Duration)
		for _, other := range others {
			go func() { c.writeAllGroups(other, began.Add(2*servedWithin)); served <- time.Since(began) }()
		}
		for range others {
			if took := <-served; took > servedWithin {
				t.Errorf("a node served all groups only after %v", took)
			} else {
				t.Log("served after", took)
			}
		}

		time.Sleep(2*c.LeaderReturnDelay + servedWithin) // a leader may have been elected away from home
		settled := c.allElections()
		time.Sleep(3*c.LeaderReturnDelay + servedWithin)
		if after := c.allElections(); !slices.Equal(after, settled) {
			t.Errorf("elections by group: %v, and then %v", settled, after)
		}
		for _, name := range c.Names() {
			warnings := c.warnings(name)
			if strings.Count(warnings, want) != 1 || strings.Contains(warnings, " is down") || strings.Contains(warnings, "the link between") {
				t.Errorf("the warnings on %s lack %q, or blame something else:\n%s", name, want, warnings)
			}
		}

		c.Net.HealAll()
		c.Wait("the warning to end", func() bool { time.Sleep(time.Second); return !strings.Contains(c.warnings(others[0]), want) })
		c.WaitReady(c.Names()...)
	})
}

// writeAllGroups retries a write to each group through a node until it succeeds, or until a deadline.
func (c *Cluster) writeAllGroups(node string, deadline time.Time) {
	for _, group := range linkRegions {
		for done := false; !done && time.Now().Before(deadline); {
			client := c.Client(node)
			v, err := client.Try("SET", group+":"+node, "v")
			client.Close()
			done = err == nil && !v.IsError()
			if !done {
				time.Sleep(100 * time.Millisecond)
			}
		}
	}
}

// warnings returns the warnings in a node's status, one per line.
func (c *Cluster) warnings(node string) string {
	client := c.Client(node)
	defer client.Close()
	var lines []string
	for _, w := range client.Do("PHONON.STATUS").Field("warnings").Elems {
		lines = append(lines, w.Str)
	}
	return strings.Join(lines, "\n")
}
