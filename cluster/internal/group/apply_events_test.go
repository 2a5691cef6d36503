package group_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/grouptest"
	"phonond/fsm"
)

// Only the replica that proposed an entry reports its events, and only once, across leader changes and
// restarts.
func TestOnlyLeaderReportsKeyspaceEvents(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		var mu sync.Mutex
		outcomes := map[string][]string{}
		r.Configure = func(c *group.Config) {
			name := c.Node
			c.Machine.Events = func() fsm.EventClass { return fsm.EventNew | fsm.EventExpired }
			c.Outbox = grouptest.LeadersEvents(func(events []fsm.Event) {
				mu.Lock()
				defer mu.Unlock()
				for _, e := range events {
					outcomes[name] = append(outcomes[name], e.Name+" "+e.Key)
				}
			})
		}
		r.OpenAll()
		first := r.Leader()
		for i := range 3 {
			first.Must("SET", fmt.Sprint("key-", i), "v")
		}
		first.Must("SET", "short", "v", "PX", "100")
		time.Sleep(5 * time.Second)
		r.AwaitConvergence()
		want := []string{"new key-0", "new key-1", "new key-2", "new short", "expired short"}
		mu.Lock()
		if got := outcomes[first.Node]; !slices.Equal(got, want) || len(outcomes) != 1 {
			t.Errorf("%s reported %q; all reports: %v", first.Node, got, outcomes)
		}
		clear(outcomes)
		mu.Unlock()
		r.Crash(first.Node)
		second := r.Leader()
		second.Must("SET", "key-3", "v")
		r.Open(first.Node)
		r.AwaitConvergence()
		mu.Lock()
		defer mu.Unlock()
		if got := outcomes[second.Node]; !slices.Equal(got, []string{"new key-3"}) || len(outcomes) != 1 {
			t.Errorf("after %s had crashed, %s reported %q; all reports: %v", first.Node, second.Node, got, outcomes)
		}
	}, "n1", "n2", "n3")
}

// After a partition, the old leader learns that its entry was committed. The new leader is already reporting
// events, so the old one must not.
func TestDeposedLeaderReportsNoStaleKeyspaceEvents(t *testing.T) {
	grouptest.Run(t, func(r *grouptest.Harness) {
		var mu sync.Mutex
		var outcomes []string
		r.Configure = func(c *group.Config) {
			name := c.Node
			c.Machine.Events = func() fsm.EventClass { return fsm.EventNew }
			c.Outbox = grouptest.LeadersEvents(func(events []fsm.Event) {
				mu.Lock()
				defer mu.Unlock()
				outcomes = append(outcomes, name+" "+events[0].Key)
			})
		}
		r.OpenAll()
		old := r.Leader()
		old.Must("SET", "a", "1")
		// The followers get the entry, but their responses do not reach the leader.
		for _, s := range r.Servers {
			if string(s.ID) != old.Node {
				r.Net.CutOneWay(string(s.ID), old.Node)
			}
		}
		out := old.Propose(old.Request(grouptest.Call("SET", "b", "2")))
		if got := <-out; got.Err == nil {
			t.Fatal("write was acknowledged without a quorum's responses")
		}
		next := r.Leader(old.Node)
		next.Must("SET", "c", "3")
		r.Net.HealAll()
		r.AwaitConvergence()
		if v := old.Read(grouptest.OneCall("GET", "b"))[0]; v.Str != "2" {
			t.Fatalf("GET b = %+v, want the old leader's write to be committed", v)
		}
		mu.Lock()
		defer mu.Unlock()
		if want := []string{old.Node + " a", next.Node + " c"}; !slices.Equal(outcomes, want) {
			t.Errorf("reported events = %q, want %q", outcomes, want)
		}
	}, "n1", "n2", "n3")
}
