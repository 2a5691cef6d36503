package integration

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"phonond/cluster/test/clustertest"
)

// outlastIdleProposers lets the cluster clock advance until a group drops the proposer ids that were not used meanwhile.
func outlastIdleProposers(client *Client) {
	for range 12 {
		client.MustDo("INCR", "other")
		time.Sleep(time.Minute)
	}
}

// BLMOVE is served just after its node is partitioned, and the partition lasts longer than the group keeps the reply.
//
//test:long
func TestBlockedCallIsNotAppliedAgainAfterLongPartition(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		c.Transfer("solo", "solo-1")
		admin := c.Client("solo-1")
		defer admin.Close()
		moved := c.StartWaiter("solo-3", "BLMOVE", "todo", "doing", "LEFT", "RIGHT", "0")
		c.PartitionFromPeers("solo-3")
		admin.MustDo("RPUSH", "todo", "a", "b", "c")
		outlastIdleProposers(admin)
		c.Net.HealAll()
		reply := <-moved
		if doing := flatten(admin.Do("LRANGE", "doing", "0", "-1")); doing != "a" || !strings.HasPrefix(reply.Str, "TIMEOUT ") {
			t.Errorf("BLMOVE replied %q, and moved %q; want TIMEOUT and a", reply.Str, doing)
		}
	}, Region{"solo", 3})
}

//test:long
func TestLongWaitKeepsItsTurnAndSurvivesLeaderChange(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		c.Transfer("solo", "solo-1")
		admin := c.Client("solo-1")
		defer admin.Close()
		token := admin.Do("LOCK.ACQUIRE", "k", "holder", "3600000").Elems[0].Int
		first := c.StartWaiter("solo-3", "LOCK.ACQUIRE", "k", "first", "3600000", "WAIT", "0")
		popped := c.StartWaiter("solo-3", "BLPOP", "list", "0")
		outlastIdleProposers(admin)
		second := c.StartWaiter("solo-2", "LOCK.ACQUIRE", "k", "second", "3600000", "WAIT", "0")
		admin.MustDo("LOCK.RELEASE", "k", strconv.FormatInt(token, 10))
		if owner := admin.Do("GET", "k").Str; owner != "first" {
			t.Fatalf("the lock went to %q, want the client that has waited for twelve minutes", owner)
		}
		admin.MustDo("LOCK.RELEASE", "k", strconv.FormatInt(clustertest.AwaitReply(t, "the first waiter", first).Elems[0].Int, 10))
		clustertest.AwaitReply(t, "the second waiter", second)

		c.Transfer("solo", "solo-2")
		admin.MustDo("RPUSH", "list", "element")
		if got := flatten(clustertest.AwaitReply(t, "BLPOP", popped)); got != "list element" {
			t.Errorf("after a leader change, BLPOP = %q", got)
		}
	}, Region{"solo", 3})
}
