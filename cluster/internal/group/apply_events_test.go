package group

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"phonond/fsm"
)

// Only the replica that proposed an entry reports its events, and only once, across leader changes and
// restarts.
func TestOnlyLeaderReportsKeyspaceEvents(t *testing.T) {
	runGroup(t, func(r *harness) {
		var mu sync.Mutex
		outcomes := map[string][]string{}
		r.config = func(c *Config) {
			name := c.Node
			c.Machine.Events = func() fsm.EventClass { return fsm.EventNew | fsm.EventExpired }
			c.Events = func(events []fsm.Event) {
				mu.Lock()
				defer mu.Unlock()
				for _, e := range events {
					outcomes[name] = append(outcomes[name], e.Name+" "+e.Key)
				}
			}
		}
		r.openAll()
		first := r.leader()
		for i := range 3 {
			first.must("SET", fmt.Sprint("key-", i), "v")
		}
		first.must("SET", "short", "v", "PX", "100")
		time.Sleep(5 * time.Second)
		r.awaitConvergence()
		want := []string{"new key-0", "new key-1", "new key-2", "new short", "expired short"}
		mu.Lock()
		if got := outcomes[first.name]; !slices.Equal(got, want) || len(outcomes) != 1 {
			t.Errorf("%s reported %q; all reports: %v", first.name, got, outcomes)
		}
		clear(outcomes)
		mu.Unlock()
		r.crash(first.name)
		second := r.leader()
		second.must("SET", "key-3", "v")
		r.open(first.name)
		r.awaitConvergence()
		mu.Lock()
		defer mu.Unlock()
		if got := outcomes[second.name]; !slices.Equal(got, []string{"new key-3"}) || len(outcomes) != 1 {
			t.Errorf("after %s had crashed, %s reported %q; all reports: %v", first.name, second.name, got, outcomes)
		}
	}, "n1", "n2", "n3")
}

// After a partition, the old leader learns that its entry was committed. The new leader is already reporting
// events, so the old one must not.
func TestDeposedLeaderReportsNoStaleKeyspaceEvents(t *testing.T) {
	runGroup(t, func(r *harness) {
		var mu sync.Mutex
		var outcomes []string
		r.config = func(c *Config) {
			name := c.Node
			c.Machine.Events = func() fsm.EventClass { return fsm.EventNew }
			c.Events = func(events []fsm.Event) {
				mu.Lock()
				defer mu.Unlock()
				outcomes = append(outcomes, name+" "+events[0].Key)
			}
		}
		r.openAll()
		old := r.leader()
		old.must("SET", "a", "1")
		// The followers get the entry, but their responses do not reach the leader.
		for _, s := range r.servers {
			if string(s.ID) != old.name {
				r.net.CutOneWay(string(s.ID), old.name)
			}
		}
		out := old.submit(old.request(call("SET", "b", "2")))
		if got := <-out; got.err == nil {
			t.Fatal("write was acknowledged without a quorum's responses")
		}
		next := r.leader(old.name)
		next.must("SET", "c", "3")
		r.net.HealAll()
		r.awaitConvergence()
		if v := old.Read(oneCall("GET", "b"))[0]; v.Str != "2" {
			t.Fatalf("GET b = %+v, want the old leader's write to be committed", v)
		}
		mu.Lock()
		defer mu.Unlock()
		if want := []string{old.name + " a", next.name + " c"}; !slices.Equal(outcomes, want) {
			t.Errorf("reported events = %q, want %q", outcomes, want)
		}
	}, "n1", "n2", "n3")
}
