package waiters_test

import (
	"testing"

	"phonond/cluster/internal/group/grouptest"
	"phonond/fsm"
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

func TestMultiLockDoesNotOvertakeWaiterBehindOneWhoseSessionEnds(t *testing.T) {
	grouptest.RunWaitTest(t, func(r *grouptest.Harness, n *grouptest.Replica) {
		n.Must("LOCK.MULTI", "2", "a", "b", "holder", "60000")
		session := n.OpenSession("s", "60000")
		n.WaitFor(1, "LOCK.MULTI", "2", "a", "b", "first", "0", "SESSION", session, "WAIT", "0")
		second := n.WaitFor(2, "LOCK.ACQUIRE", "b", "second", "60000", "WAIT", "0")
		third := n.WaitFor(3, "LOCK.MULTI", "2", "a", "b", "third", "60000", "WAIT", "0")

		ended := n.Propose(n.Request(grouptest.Call(fsm.SessionStop, session, "expired", "1"), grouptest.Call("DEL", "b", "a")))
		grouptest.Must(t, (<-ended).Err)
		if third.Poll() != "" {
			t.Fatal("the third waiter got b before the second")
		}
		second.Want(t, "60000")
		n.Must("DEL", "b")
		third.Want(t, "60000")
	})
}
