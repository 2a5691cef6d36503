package waiters_test

import (
	"testing"

	"phonond/cluster/internal/group/grouptest"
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
