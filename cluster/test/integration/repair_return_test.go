package integration

import (
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/placement"
)

// reduceToThree has repair reduce the groups of 2+2+1 nodes to three voters without a-2. It returns the node of region
// b that keeps its vote in the system group.
func (c *Cluster) reduceToThree() (voter string) {
	c.Crash("a-2")
	c.waitVoters("three voters", func(voters []string) bool { return len(voters) == 3 })
	if slices.Contains(c.Voters(placement.System), "b-1") {
		return "b-1"
	}
	return "b-2"
}

//test:long
func TestMayRestartWaitsUntilReturnedNodeVotes(t *testing.T) {
	t.Parallel()
	withRepair(t, placement.GoalRegion, nil, func(t *testing.T, c *Cluster) {
		voter := c.reduceToThree()
		c.Start("a-2")
		admin, done := c.Admin("a-1", 3)
		defer done()
		c.Wait("may-restart to agree", func() bool {
			status, err := admin.Status(t.Context())
			return err == nil && len(status.RestartObstacles(voter, 1)) == 0
		})
		c.Stop(voter)
		c.Crash("c-1")
		c.checkServes(slices.DeleteFunc([]string{"a-1", "a-2", "b-1", "b-2"}, func(name string) bool { return name == voter }))
	}, 2, 2, 1)
}

func TestReturnedNodeGetsAVoteWhileAnotherIsDown(t *testing.T) {
	t.Parallel()
	withRepair(t, placement.GoalRegion, nil, func(t *testing.T, c *Cluster) {
		c.reduceToThree()
		c.Crash("c-1")
		c.Start("a-2")
		c.waitVoters("five voters, so that no region has a quorum", func(voters []string) bool { return len(voters) == 5 })
		c.Crash("a-1")
		c.checkServes([]string{"a-2", "b-1", "b-2"})
		c.Start("a-1")
		c.Start("c-1")
	}, 2, 2, 1)
}

func TestNodeThatReturnsAsItsRepairBeginsKeepsItsVotes(t *testing.T) {
	t.Parallel()
	withRepair(t, placement.GoalRegion, nil, func(t *testing.T, c *Cluster) {
		returned := c.nextLog(logReturned)
		c.Net.Isolate("b-2")
		c.Wait("b-2 to be demoted", func() bool { return strings.Contains(c.Logs(), logDemoted) })
		c.Net.HealAll()
		began := time.Now()
		returned()
		if time.Since(began) >= repairAfter {
			t.Errorf("the mark was cleared after %v", time.Since(began))
		}
		if strings.Contains(c.Logs(), logChanged) {
			t.Error("a group has changed its members")
		}
	}, 2, 2, 1)
}

func TestNodeThatRepairHasDroppedReplacesItsNeighbourAtOnce(t *testing.T) {
	t.Parallel()
	withRepair(t, placement.GoalRegion, nil, func(t *testing.T, c *Cluster) {
		voter := c.reduceToThree()
		began := time.Now()
		c.Crash(voter)
		c.waitNoVote(voter)
		if time.Since(began) >= repairAfter {
			t.Errorf("the vote moved after %v", time.Since(began))
		}
	}, 2, 2, 1)
}
