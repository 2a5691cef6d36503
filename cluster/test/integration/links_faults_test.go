package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/placement"
)

// failedLinkWarnings returns the warnings about links in a node's status.
func (c *Cluster) failedLinkWarnings(node string) (list []string) {
	client := c.Client(node)
	defer client.Close()
	for _, w := range client.Do("PHONON.STATUS").Field("warnings").Elems {
		if strings.HasPrefix(w.Str, "the link between") {
			list = append(list, w.Str)
		}
	}
	return list
}

// With the goal node, east-2 and west-2 share no group that either leads, so only their clock readings cross the link.
func TestIdleLinkIsFoundToHaveFailed(t *testing.T) {
	t.Parallel()
	withThreeRegions(t, [3]int{2, 2, 1}, placement.GoalNode, func(t *testing.T, c *Cluster) {
		c.Transfer("east", "east-1")
		c.Transfer("west", "west-1")
		c.Transfer(placement.System, "east-1")
		time.Sleep(15 * time.Second) // status ignores links to nodes that have just started
		c.Net.Cut("east-2", "west-2")
		time.Sleep(servedWithin)
		if got := c.failedLinkWarnings("north-1"); len(got) != 1 || !strings.Contains(got[0], "east-2") || !strings.Contains(got[0], "west-2") {
			t.Errorf("warnings = %q", got)
		}
	})
}

//test:long
func TestNodesRestartAndJoinWhileALinkFails(t *testing.T) {
	t.Parallel()
	withThreeRegions(t, [3]int{2, 2, 1}, placement.GoalRegion, func(t *testing.T, c *Cluster) {
		c.Net.Cut("east", "west")
		time.Sleep(servedWithin)
		c.crashAll()
		began := time.Now()
		c.StartAll()
		if took := time.Since(began); took > servedWithin {
			t.Errorf("the nodes were ready after %v", took)
		}
		c.Add("west-3", "west")
		c.Net.Host("west-3", "west")
		c.Net.Cut("east", "west")
		c.Start("west-3")
		c.WaitReady("west-3")
		c.writeKeys("west-3", 3)
		c.CheckDigests()

		time.Sleep(time.Minute) // gossip must not give up on the far side
		client := c.Client("east-1")
		defer client.Close()
		for _, m := range client.Do("PHONON.MEMBERS").Elems {
			if m.Field("status").Str != "alive" {
				t.Errorf("member %s is %s", m.Field("id").Str, m.Field("status").Str)
			}
		}
	})
}

// With the goal node, each region keeps the quorum of its own group. A node that loses that disconnects its clients, so
// that they ask a sentinel for another node.
//
//test:long
func TestServiceSurvivesTheLossOfARelay(t *testing.T) {
	t.Parallel()
	withThreeRegions(t, [3]int{2, 2, 2}, placement.GoalNode, func(t *testing.T, c *Cluster) {
		c.Net.Cut("north-2", "east") // so that north-1 is the only relay at first
		c.Net.Cut("east", "west")
		time.Sleep(servedWithin)
		c.Net.Heal("north-2", "east")
		clients := c.startLinkClients("east-1", "west-1")
		defer clients.finish()
		clients.allowOutage()
		c.Net.Isolate("north-1")
		c.Net.Heal("north-1", "client")
		time.Sleep(2 * servedWithin)
	})
}

// Heartbeats are small, so they alone would keep such a leader in office.
//
//test:long
func TestLeadersLeaveARegionThatDropsLargePackets(t *testing.T) {
	t.Parallel()
	withThreeRegions(t, [3]int{2, 2, 1}, placement.GoalRegion, func(t *testing.T, c *Cluster) {
		c.Transfer(placement.System, "east-1")
		for _, region := range []string{"west", "north"} {
			c.Net.DropLarge("east", region)
			c.Net.DropLarge(region, "east")
		}
		leadersLeft := func() bool {
			return !slices.ContainsFunc([]string{placement.System, "east"}, func(g string) bool {
				l := c.Leader(g)
				return l == "" || strings.HasPrefix(l, "east-")
			})
		}
		began := time.Now()
		c.Wait("the leaders to leave an idle region", leadersLeft)
		if took := time.Since(began); took > 25*time.Second { // nothing large is sent until the next hello
			t.Errorf("the leaders left after %v", took)
		}
		client := c.Client("west-1")
		defer client.Close()
		for range 40 {
			client.MustDo("SET", "east:key", strings.Repeat("x", 4000))
			time.Sleep(time.Second)
			if !leadersLeft() {
				t.Fatal("a leader has returned")
			}
		}
		c.Net.HealAll()
		c.Wait("the leader to return", func() bool { return strings.HasPrefix(c.Leader("east"), "east-") })
	})
}
