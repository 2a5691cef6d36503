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

func TestProposedWaiterIsNotSelectedAgainForItsEntry(t *testing.T) {
	limits := Limits{}.withDefaults()
	g := &Group{cfg: Config{Limits: limits}, queue: newQueue(limits)}
	next := g.waiters.addReady(newWaiter(newWait(1, "LOCK.ACQUIRE", "k", "me", "1000", "REENTRANT", "WAIT", "0").attempt), servable)
	calls, waits := splitBlocked([]*proposal{g.proposal(next.propose), {Calls: oneCall("DEL", "k")}})
	if n := len(calls) + len(g.waitersFor(calls, waits, nil)); n != 2 {
		t.Errorf("the entry has %d requests, want the waiter and DEL", n)
	}
}

func TestMultiLockDoesNotWaitBehindItsOwnClient(t *testing.T) {
	runWaitTest(t, func(r *harness, n *replica) {
		n.must("LOCK.ACQUIRE", "a", "holder", "60000")
		n.waitFor(1, "LOCK.MULTI", "2", "a", "b", "owner", "60000", "WAIT", "0")
		n.waitFor(2, "LOCK.MULTI", "2", "b", "c", "owner", "50000", "WAIT", "0").want(t, "50000")
	})
}
