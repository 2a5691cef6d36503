package integration

import (
	"fmt"
	"slices"
	"testing"
)

// TestKeyspaceEventsReachAllNodes checks that subscribers on every node get the events of all writes in order,
// whichever node a write goes through.
func TestKeyspaceEventsReachAllNodes(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		key := c.keyIn("east")
		set := c.Client("west-2")
		if v := set.Do("CONFIG", "SET", "notify-keyspace-events", "KEA"); v.Str != "OK" {
			t.Fatalf("CONFIG SET = %+v, want OK", v)
		}
		subscribers := c.subscribeOnAllNodes("PSUBSCRIBE", "__key*")
		var want []string
		for i, name := range c.Names() {
			client := c.Client(name)
			if v := client.Do("CONFIG", "GET", "notify-keyspace-events"); len(v.Elems) != 2 || v.Elems[1].Str != "AKE" {
				t.Errorf("CONFIG GET at %s: %+v", name, v)
			}
			client.Do("SELECT", fmt.Sprint(i))
			client.Pipeline([]string{"SET", key, "v"}, []string{"DEL", key})
			for _, event := range []string{"set", "del"} {
				want = append(want, fmt.Sprintf("__keyspace@%d__:%s %s", i, key, event), fmt.Sprintf("__keyevent@%d__:%s %s", i, event, key))
			}
			client.Close()
		}
		for name, s := range subscribers {
			c.Wait("the events at "+name, func() bool { return len(s.Got()) >= len(want) })
			if got := s.Got(); !slices.Equal(got, want) {
				t.Errorf("%s got %q, want %q", name, got, want)
			}
		}
		set.Close()
		closeAll(subscribers)
	}, twoByTwo...)
}

// TestKeyspaceEventsFollowConfigSet checks that notify-keyspace-events applies to every write after CONFIG SET
// returns, whichever node leads, and survives a restart.
func TestKeyspaceEventsFollowConfigSet(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		keys := map[string]string{"east": c.keyIn("east"), "west": c.keyIn("west")}
		s := c.Subscribe("east-1", "PSUBSCRIBE", "__keyevent@0__:*")
		want := 0
		check := func(what string) {
			t.Helper()
			c.Wait(what, func() bool { return len(s.Got()) >= want })
			if got := s.Got(); len(got) != want {
				t.Fatalf("%s: %d events, want %d: %q", what, len(got), want, got)
			}
		}
		for round := range 3 {
			for _, name := range c.Names() {
				for _, value := range []string{"KEA", "", "E$", "Kg", "Eg", ""} {
					client := c.Client(name)
					if v := client.Do("CONFIG", "SET", "notify-keyspace-events", value); v.Str != "OK" {
						t.Fatalf("CONFIG SET at %s = %+v, want OK", name, v)
					}
					for _, key := range keys {
						client.Do("SET", key, "v")
						if value == "KEA" || value == "E$" {
							want++
						}
					}
					client.Close()
				}
			}
			check(fmt.Sprint("round ", round))
			for _, group := range []string{"east", "west"} {
				for _, to := range []string{group + "-1", group + "-2"} {
					if c.Leader(group) != to {
						c.Transfer(group, to)
						break
					}
				}
			}
		}
		client := c.Client("east-1")
		client.Do("CONFIG", "SET", "notify-keyspace-events", "E$")
		client.Close()
		s.Close()
		c.crashAll()
		c.StartAll()
		s = c.Subscribe("west-1", "PSUBSCRIBE", "__keyevent@0__:*")
		want = 0
		for _, name := range c.Names() {
			client := c.Client(name)
			for _, key := range keys {
				client.Do("SET", key, "v")
				want++
			}
			client.Close()
		}
		check("after a restart")
		s.Close()
	}, twoByTwo...)
}

// TestKeyspaceEventsContinueAfterLeaderChange checks that a new leader publishes the events of its own entries.
func TestKeyspaceEventsContinueAfterLeaderChange(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		key := c.keyIn("east")
		client := c.Client("west-1")
		client.Do("CONFIG", "SET", "notify-keyspace-events", "KA")
		s := c.Subscribe("west-2", "PSUBSCRIBE", "__keyspace@0__:*")
		var want []string
		incr := func(n int) {
			for range n {
				if v := client.Do("INCR", key); v.IsError() {
					t.Fatalf("INCR: %+v", v)
				}
				want = append(want, "__keyspace@0__:"+key+" incrby")
			}
			c.Wait("the keyspace events", func() bool { return len(s.Got()) >= len(want) })
		}
		incr(10)
		old := c.Leader("east")
		c.Crash(old)
		incr(10)
		c.Start(old)
		c.WaitReady(old)
		c.Transfer("east", old)
		client.Do("PEXPIRE", key, "50")
		want = append(want, "__keyspace@0__:"+key+" expire", "__keyspace@0__:"+key+" expired")
		c.Wait("the key to expire", func() bool { return len(s.Got()) >= len(want) })
		incr(10)
		if got := s.Got(); !slices.Equal(got, want) {
			t.Errorf("keyspace events = %q", got)
		}
		client.Close()
		s.Close()
	}, twoByTwo...)
}

// TestConfigSetKeyspaceEventsHandlesErrors checks that an unknown event class is rejected without effect, and
// that an unreachable node delays CONFIG SET only for a limited time.
func TestConfigSetKeyspaceEventsHandlesErrors(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		const want = "ERR CONFIG SET failed (possibly related to argument 'notify-keyspace-events') - Invalid event class character. Use 'Ag$lshzxeKEtmdn'."
		if v := client.Do("CONFIG", "SET", "notify-keyspace-events", "Kq"); v.Str != want {
			t.Errorf("CONFIG SET with an unknown class = %+v, want Redis's error", v)
		}
		if v := client.Do("CONFIG", "GET", "notify-keyspace-events"); v.Elems[1].Str != "" {
			t.Errorf("CONFIG GET after the failed SET = %+v, want no classes", v)
		}
		c.Net.Isolate("west-2")
		if v := client.Do("CONFIG", "SET", "notify-keyspace-events", "Kx"); v.Str != "OK" {
			t.Errorf("CONFIG SET with a node unreachable = %+v, want OK", v)
		}
		c.Net.HealAll()
		far := c.Client("west-2")
		c.Wait("the partitioned node to learn the setting", func() bool {
			return far.Do("CONFIG", "GET", "notify-keyspace-events").Elems[1].Str == "xK"
		})
		far.Close()
		client.Close()
	}, twoByTwo...)
}
