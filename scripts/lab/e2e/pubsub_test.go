package e2e

import (
	"errors"
	"fmt"
	"io"
	"syscall"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// TestPubSubDeliversInOrderAcrossNodeCrash checks that a subscriber receives, in order, the messages and
// keyspace events that originate on another node, before and after a third node is killed.
func TestPubSubDeliversInOrderAcrossNodeCrash(t *testing.T) {
	c := start(t, spreadKeys)
	nodes := c.Nodes()
	victim := nodes[0] // the leader, because it is the first node of its region
	publisher, listener := dial(t, nodes[1].RESP), dial(t, nodes[3].RESP)
	do(t, publisher, "CONFIG", "SET", "notify-keyspace-events", "K$")
	do(t, listener, "PSUBSCRIBE", "news", "__keyspace@0__:counter")
	if _, err := listener.Next(); err != nil { // read the confirmation of the second subscription
		t.Fatal(err)
	}
	expect := func(channel, payload string) {
		t.Helper()
		v, err := listener.Next()
		must(t, err)
		if len(v.Elems) != 4 || v.Elems[2].Str != channel || v.Elems[3].Str != payload {
			t.Fatalf("got %+v, want message %q on %s", v, payload, channel)
		}
	}
	round := func(name string) {
		t.Helper()
		for i := range 200 {
			text := fmt.Sprint(name, " ", i)
			do(t, publisher, "PUBLISH", "news", text)
			expect("news", text)
			if i%20 == 0 {
				do(t, publisher, "INCR", "counter")
				expect("__keyspace@0__:counter", "incrby")
			}
		}
	}
	round("all are there")
	must(t, c.Kill(victim))
	slowdown, began := proctest.NewSlowdown(c.Others(victim)...), time.Now()
	round("one was killed")
	if took := time.Since(began); took > slowdown.Stretch(pauseLimit+2*time.Second) {
		t.Errorf("publishing without a node took %v", took)
	}
	must(t, c.Start(within(t, timeout)))
	back := dial(t, victim.RESP)
	do(t, back, "SUBSCRIBE", "other")
	deadline := time.Now().Add(timeout)
	for do(t, publisher, "PUBLISH", "other", "x").Int != 1 {
		if time.Now().After(deadline) {
			t.Fatal("the restarted node gets no messages")
		}
	}
	round("it is back")
	awaitConvergence(t, c)
}

func TestFrozenNodeClosesTheSubscribersThatOthersHaveOmitted(t *testing.T) {
	t.Parallel()
	c := startRegions(t, []proctest.Region{{Name: "east", Nodes: 3}})
	frozen := c.Nodes()[2]
	asker, holder := dial(t, c.Nodes()[0].RESP), dial(t, frozen.RESP)
	subscribers := func() int64 { return do(t, asker, "PUBSUB", "NUMSUB", "lock").Elems[1].Int }
	do(t, holder, "SUBSCRIBE", "lock")
	must(t, proctest.Until(within(t, timeout), func() error {
		if do(t, asker, "PUBLISH", "lock", "ping").Int != 1 {
			return errors.New("the subscription has not arrived")
		}
		return nil
	}))

	must(t, frozen.Signal(syscall.SIGSTOP))
	if n := subscribers(); n != 1 {
		t.Errorf("%d subscribers just after their node has frozen, want 1", n)
	}
	must(t, proctest.Until(within(t, timeout), func() error {
		if subscribers() != 0 {
			return errors.New("the subscriber is still counted")
		}
		return nil
	}))

	must(t, frozen.Signal(syscall.SIGCONT))
	var err error
	for err == nil {
		_, err = holder.Next()
	}
	if !errors.Is(err, io.EOF) {
		t.Errorf("the subscriber's connection ended with %v, want EOF", err)
	}
}
