package integration

import (
	"strconv"
	"testing"
	"time"

	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
)

// TestWaitersOnHungNodeAreSkipped hangs a node whose connections stay open. Keys that become ready meanwhile go
// to clients of other nodes. When the node resumes, its clients keep their positions in the queue.
func TestWaitersOnHungNodeAreSkipped(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		key := c.keyIn("east")
		list := "{" + key + "}-list"
		hung, other := "west-1", "west-2"
		if c.Leader("east") == hung {
			t.Fatalf("%s leads group east, want a leader in the east", hung)
		}
		holder := c.Client(c.Leader("east"))
		defer holder.Close()
		token := holder.Do("LOCK.ACQUIRE", key, "holder", "3600000").Elems[0].Int
		acquire := func(node, owner string) <-chan resp.Value {
			return c.StartWaiter(node, "LOCK.ACQUIRE", key, owner, "3600000", "WAIT", "0")
		}
		first, second, third := acquire(hung, "first"), acquire(other, "second"), acquire(other, "third")
		lost, served := c.StartWaiter(hung, "BLPOP", list, "0"), c.StartWaiter(other, "BLPOP", list, "0")

		c.Net.Isolate(hung)
		time.Sleep(4 * time.Second)
		holder.Do("LOCK.RELEASE", key, strconv.FormatInt(token, 10))
		token = clustertest.AwaitReply(t, "the lock", second).Elems[0].Int
		holder.Do("RPUSH", list, "element")
		if reply := clustertest.AwaitReply(t, "the element", served); len(reply.Elems) != 2 || reply.Elems[1].Str != "element" {
			t.Fatalf("BLPOP: %+v", reply)
		}

		c.Net.HealAll()
		time.Sleep(10 * time.Second)
		holder.Do("LOCK.RELEASE", key, strconv.FormatInt(token, 10))
		token = clustertest.AwaitReply(t, "the lock, after the node resumed", first).Elems[0].Int
		holder.Do("LOCK.RELEASE", key, strconv.FormatInt(token, 10))
		clustertest.AwaitReply(t, "the last waiter's lock", third)
		holder.Do("RPUSH", list, "another")
		clustertest.AwaitReply(t, "the next element", lost)
	}, twoByTwo...)
}

// TestLockWaiterRetryingOnAnotherNodeGetsLock checks that a client that waits for a lock through a hung node, and
// retries through another node, receives the grant there.
func TestLockWaiterRetryingOnAnotherNodeGetsLock(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		key, hung, other := c.keyIn("east"), "west-1", "west-2"
		holder := c.Client(c.Leader("east"))
		defer holder.Close()
		token := holder.Do("LOCK.ACQUIRE", key, "holder", "3600000").Elems[0].Int
		session := holder.Do("SESSION.OPEN", "3600000").Str
		acquire := []string{"LOCK.ACQUIRE", key, "me", "0", "SESSION", session, "WAIT", "0"}
		lost := c.StartWaiter(hung, acquire...)
		behind := c.StartWaiter(other, "LOCK.ACQUIRE", key, "behind", "3600000", "WAIT", "0")
		c.Net.Isolate(hung)
		again := c.StartWaiter(other, acquire...)
		holder.Do("LOCK.RELEASE", key, strconv.FormatInt(token, 10))
		grant := clustertest.AwaitReply(t, "the retry on another node", again)
		if grant.Kind != resp.Array {
			t.Fatalf("retried LOCK.ACQUIRE = %+v, want a grant", grant)
		}
		if v := holder.Do("LOCK.RELEASE", key, strconv.FormatInt(grant.Elems[0].Int, 10)); v.Int != 0 {
			t.Errorf("LOCK.RELEASE left a hold count of %d, want 0", v.Int)
		}
		clustertest.AwaitReply(t, "the next waiter", behind)
		c.Net.HealAll()
		<-lost
	}, twoByTwo...)
}
