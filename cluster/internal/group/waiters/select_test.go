package waiters_test

import (
	"fmt"
	"testing"
	"time"

	"phonond/cluster/internal/group/grouptest"
	"phonond/redisproto/command"
)

func TestMultiLockDoesNotOvertakeWaiterOfItsOtherKey(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		n.Must("LOCK.ACQUIRE", "a", "holder", "60000")
		n.Must("LOCK.ACQUIRE", "c", "holder", "60000")
		older := n.WaitFor(1, "LOCK.MULTI", "2", "a", "b", "older", "60000", "WAIT", "0")
		younger := n.WaitFor(2, "LOCK.MULTI", "2", "b", "c", "younger", "60000", "WAIT", "0")
		n.Must("DEL", "c")
		if younger.Poll() != "" {
			t.Fatal("the younger waiter got b first")
		}
		n.Must("DEL", "a")
		older.Want(t, "60000")
		n.Must("DEL", "b")
		younger.Want(t, "60000")
	})
}

func TestMultiLockDoesNotWaitBehindItsOwnClient(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		n.Must("LOCK.ACQUIRE", "a", "holder", "60000")
		n.WaitFor(1, "LOCK.MULTI", "2", "a", "b", "owner", "60000", "WAIT", "0")
		n.WaitFor(2, "LOCK.MULTI", "2", "b", "c", "owner", "50000", "WAIT", "0").Want(t, "50000")
	})
}

func TestWaitersOfMoreKeysThanFitInAnEntryAreAllServed(t *testing.T) {
	const locks = 2500 // more than two entries' worth
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		var keys []string
		var acquire []command.Call
		for i := range locks {
			keys = append(keys, fmt.Sprint("k", i))
			acquire = append(acquire, grouptest.Call("LOCK.ACQUIRE", keys[i], "holder", "60000"))
		}
		grouptest.Must(t, (<-n.Propose(n.Request(acquire...))).Err)
		var waiting []*grouptest.BlockedCall
		for i, key := range keys {
			waiting = append(waiting, n.WaitFor(uint64(1+i), "LOCK.ACQUIRE", key, "waiter", "60000", "WAIT", "0"))
		}

		n.Must(append([]string{"DEL"}, keys...)...)
		time.Sleep(3 * time.Second)
		for _, w := range waiting {
			if w.Poll() != "60000" {
				t.Fatalf("%d of %d calls still wait for free locks", n.Waiters(), locks)
			}
		}
	})
}
