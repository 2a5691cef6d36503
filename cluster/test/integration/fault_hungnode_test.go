package integration

import (
	"strconv"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// startWaiter sends a blocking command on a new connection to node, and returns the channel for its reply.
func (c *Cluster) startWaiter(node string, args ...string) <-chan resp.Value {
	got := c.async(node, args...)
	time.Sleep(100 * time.Millisecond) // let this waiter be queued before the caller starts the next one
	return got
}

// awaitReply returns the reply from got, and fails the test if it takes more than a second.
func awaitReply(t *testing.T, what string, got <-chan resp.Value) resp.Value {
	t.Helper()
	select {
	case reply := <-got:
		return reply
	case <-time.After(time.Second):
		t.Fatalf("%s: no reply within a second", what)
		return resp.Value{}
	}
}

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
			return c.startWaiter(node, "LOCK.ACQUIRE", key, owner, "3600000", "WAIT", "0")
		}
		first, second, third := acquire(hung, "first"), acquire(other, "second"), acquire(other, "third")
		lost, served := c.startWaiter(hung, "BLPOP", list, "0"), c.startWaiter(other, "BLPOP", list, "0")

		c.Net.Isolate(hung)
		time.Sleep(4 * time.Second)
		holder.Do("LOCK.RELEASE", key, strconv.FormatInt(token, 10))
		token = awaitReply(t, "the lock", second).Elems[0].Int
		holder.Do("RPUSH", list, "element")
		if reply := awaitReply(t, "the element", served); len(reply.Elems) != 2 || reply.Elems[1].Str != "element" {
			t.Fatalf("BLPOP: %+v", reply)
		}

		c.Net.HealAll()
		time.Sleep(10 * time.Second)
		holder.Do("LOCK.RELEASE", key, strconv.FormatInt(token, 10))
		token = awaitReply(t, "the lock, after the node resumed", first).Elems[0].Int
		holder.Do("LOCK.RELEASE", key, strconv.FormatInt(token, 10))
		awaitReply(t, "the last waiter's lock", third)
		holder.Do("RPUSH", list, "another")
		awaitReply(t, "the next element", lost)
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
		lost := c.startWaiter(hung, acquire...)
		behind := c.startWaiter(other, "LOCK.ACQUIRE", key, "behind", "3600000", "WAIT", "0")
		c.Net.Isolate(hung)
		again := c.startWaiter(other, acquire...)
		holder.Do("LOCK.RELEASE", key, strconv.FormatInt(token, 10))
		grant := awaitReply(t, "the retry on another node", again)
		if grant.Kind != resp.Array {
			t.Fatalf("retried LOCK.ACQUIRE = %+v, want a grant", grant)
		}
		if v := holder.Do("LOCK.RELEASE", key, strconv.FormatInt(grant.Elems[0].Int, 10)); v.Int != 0 {
			t.Errorf("LOCK.RELEASE left a hold count of %d, want 0", v.Int)
		}
		awaitReply(t, "the next waiter", behind)
		c.Net.HealAll()
		<-lost
	}, twoByTwo...)
}
