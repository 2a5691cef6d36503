package integration

import (
	"flag"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/placement"
)

var allLinks = flag.Bool("all-links", false, "fail every link in TestEveryNodeServesEveryGroupWhileALinkFails, not a sample")

// linkCase is a failed link between two nodes or regions.
type linkCase struct {
	sizes    [3]int
	goal     placement.Goal
	from, to string
	how      string // a key of linkFailures
}

var linkFailures = map[string]func(c *Cluster, from, to string){
	"both":   func(c *Cluster, from, to string) { c.Net.Cut(from, to) },
	"oneway": func(c *Cluster, from, to string) { c.Net.CutOneWay(from, to) },
	"reset":  func(c *Cluster, from, to string) { c.Net.Refuse(from, to) },
}

func (k linkCase) String() string {
	return fmt.Sprintf("%d-%d-%d/%s/%s/%s,%s", k.sizes[0], k.sizes[1], k.sizes[2], k.goal, k.how, k.from, k.to)
}

var sampledLinks = []linkCase{
	{sizes: [3]int{2, 2, 1}, goal: placement.GoalRegion, from: "east", to: "west", how: "both"},
	{sizes: [3]int{2, 2, 1}, goal: placement.GoalNode, from: "east-2", to: "east-1", how: "reset"},
	{sizes: [3]int{2, 2, 1}, goal: placement.GoalRegion, from: "west", to: "north", how: "oneway"},
}

// everyLink returns every link between nodes or regions, failing in either direction and in both.
func everyLink(sizes [3]int, goal placement.Goal) (cases []linkCase) {
	var nodes []string
	for i, region := range linkRegions {
		for n := range sizes[i] {
			nodes = append(nodes, fmt.Sprint(region, "-", n+1))
		}
	}
	for _, ends := range [][]string{linkRegions, nodes} {
		for i, a := range ends {
			for _, b := range ends[i+1:] {
				cases = append(cases, linkCase{sizes, goal, a, b, "both"}, linkCase{sizes, goal, a, b, "oneway"}, linkCase{sizes, goal, b, a, "oneway"})
				if len(nodes) == 5 || len(ends) == 3 {
					cases = append(cases, linkCase{sizes, goal, a, b, "reset"})
				}
			}
		}
	}
	return cases
}

// allElections returns the number of elections that each group has had.
func (c *Cluster) allElections() (counts []int64) {
	for _, group := range append([]string{placement.System}, linkRegions...) {
		counts = append(counts, c.elections(group))
	}
	return counts
}

// "make links" runs this test for every link.
//
//test:long
func TestEveryNodeServesEveryGroupWhileALinkFails(t *testing.T) {
	t.Parallel()
	cases := sampledLinks
	if *allLinks {
		cases = slices.Concat(
			everyLink([3]int{2, 2, 1}, placement.GoalRegion), everyLink([3]int{2, 2, 1}, placement.GoalNode), everyLink([3]int{3, 3, 3}, placement.GoalRegion),
		)
	}
	for _, k := range cases {
		t.Run(k.String(), func(t *testing.T) {
			t.Parallel()
			withThreeRegions(t, k.sizes, k.goal, func(t *testing.T, c *Cluster) { checkFailedLink(t, c, k) })
		})
	}
}

func checkFailedLink(t *testing.T, c *Cluster, k linkCase) {
	clients := c.startLinkClients(c.Names()...)
	defer clients.finish()
	before := c.allElections()
	clients.allowOutage()
	linkFailures[k.how](c, k.from, k.to)
	time.Sleep(servedWithin)
	relayed := c.allElections()
	clients.wakeWaiters()
	clients.startWaiters()
	time.Sleep(c.LeaderReturnDelay)
	// Until the link is relayed, followers take a refused dial for their leader's exit. The winner of their election may
	// hand back to the home region. No other failure of one link causes an election.
	during := c.allElections()
	for i := range during {
		if during[i] > relayed[i]+1 || during[i] > before[i] && k.how != "reset" {
			t.Errorf("elections by group: %v before the link failed, %v when it was relayed, and then %v", before, relayed, during)
		}
	}
	t.Logf("served after %v; elections by group: %v, then %v", clients.longest, before, during)

	// The return to the direct link is no excuse for anything.
	c.Net.HealAll()
	c.Wait("all nodes to use the link again", func() bool {
		time.Sleep(time.Second)
		logs := c.Logs()
		return strings.Count(logs, "the link to a peer works again") >= strings.Count(logs, "the link to a peer has failed")
	})
	time.Sleep(3 * time.Second)
	if after := c.allElections(); !slices.Equal(after, during) {
		t.Errorf("elections by group: %v while the link was down, %v after", during, after)
	}
	if !strings.Contains(c.Logs(), "the link to a peer has failed") {
		t.Error("no node has used a relay")
	}
}
