package group

import "testing"

func TestMultiLockDoesNotOvertakeWaiterOfItsOtherKey(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		n.must("LOCK.ACQUIRE", "a", "holder", "60000")
		n.must("LOCK.ACQUIRE", "c", "holder", "60000")
		older := n.waitFor(1, "LOCK.MULTI", "2", "a", "b", "older", "60000", "WAIT", "0")
		younger := n.waitFor(2, "LOCK.MULTI", "2", "b", "c", "younger", "60000", "WAIT", "0")
		n.must("DEL", "c")
		if younger.poll() != "" {
			t.Fatal("the younger waiter got b first")
		}
		n.must("DEL", "a")
		older.want(t, "60000")
		n.must("DEL", "b")
		younger.want(t, "60000")
	})
}

func TestMultiLockDoesNotWaitBehindItsOwnClient(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		n.must("LOCK.ACQUIRE", "a", "holder", "60000")
		n.waitFor(1, "LOCK.MULTI", "2", "a", "b", "owner", "60000", "WAIT", "0")
		n.waitFor(2, "LOCK.MULTI", "2", "b", "c", "owner", "50000", "WAIT", "0").want(t, "50000")
	})
}
