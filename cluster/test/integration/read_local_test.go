package integration

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"phonond/client"
	"phonond/cluster/config"
	"phonond/cluster/internal/group/everywhere"
	"phonond/cluster/internal/placement"
	"phonond/redisproto/resp"
)

// TestReadOnlyServesBoundedStaleReadsLocally checks that after READONLY, reads in a remote region need no round
// trip. They see the client's own writes, are monotonic, and fail once they would exceed the staleness bound.
func TestReadOnlyServesBoundedStaleReadsLocally(t *testing.T) {
	t.Parallel()
	const trip, bound = 70 * time.Millisecond, 2 * time.Second
	withSetup(t, func(c *Cluster) {
		c.Configure = func(conf *config.Config) { conf.MaxStaleness = bound }
		c.Net.Latency("east", "west", trip)
	}, func(t *testing.T, c *Cluster) {
		home := c.Client("east-1")
		defer home.Close()
		home.Do("SET", "n", "0")
		for _, name := range []string{"west-1", "west-2", "west-3"} { // one of these nodes has no replica of the group
			client := c.Client(name)
			if v := client.Do("READONLY"); v.Str != "OK" {
				t.Fatalf("READONLY = %+v, want OK", v)
			}
			quick, last := 0, int64(-1)
			for i := range 200 {
				if i%20 == 0 {
					home.Do("INCR", "n")
				}
				if i%50 == 25 {
					own := fmt.Sprint(name, i)
					client.Do("SET", "own", own)
					if v := client.Do("GET", "own"); v.Str != own {
						t.Errorf("%s: read %q after writing %q", name, v.Str, own)
					}
				}
				began := time.Now()
				v := client.Do("STRLEN", "n")
				if time.Since(began) < trip/2 {
					quick++
				}
				var n int64
				if _, err := fmt.Sscan(client.Do("GET", "n").Str, &n); err != nil || n < last || v.Int == 0 {
					t.Fatalf("%s: read %d after %d (error %v), want monotonic reads", name, n, last, err)
				}
				last = n
				time.Sleep(5 * time.Millisecond)
			}
			if quick < 150 {
				t.Errorf("%s: only %d of 200 reads took no round trip", name, quick)
			}
			time.Sleep(time.Second) // wait for the replica to catch up
			client.Do("MULTI")
			client.Do("GET", "n")
			client.Do("STRLEN", "n")
			began := time.Now()
			if v := client.Do("EXEC"); len(v.Elems) != 2 || v.Elems[1].Int != int64(len(v.Elems[0].Str)) || time.Since(began) > trip/2 {
				t.Errorf("%s: read-only EXEC = %+v after %v, want a consistent local read", name, v, time.Since(began))
			}
			home.Do("INCR", "n")
			client.Do("WATCH", "n")
			if v := client.Do("GET", "n"); v.Str != home.Do("GET", "n").Str {
				t.Errorf("%s: GET = %q, which is older than the watched version", name, v.Str)
			}
			client.Do("UNWATCH")
			client.Do("READWRITE")
			if began := time.Now(); client.Do("GET", "n").IsError() || time.Since(began) < trip {
				t.Errorf("%s: a read after READWRITE took %v, want a round trip to the leader", name, time.Since(began))
			}
			client.Close()
		}

		client := c.Client("west-1")
		defer client.Close()
		client.Do("READONLY")
		for range 10 {
			client.Do("GET", "n")
			time.Sleep(100 * time.Millisecond)
		}
		c.Net.Cut("east", "west")
		cut := time.Now()
		for !client.Do("GET", "n").IsError() && time.Since(cut) < time.Minute {
			time.Sleep(50 * time.Millisecond)
		}
		if lasted := time.Since(cut); lasted < bound/2 || lasted > bound+15*time.Second {
			t.Errorf("local reads continued for %v into the partition, want about max_staleness", lasted)
		}
		c.Net.Heal("east", "west")
	}, Region{"east", 3}, Region{"west", 3})
}

// TestGoClientReadNearOptionUsesLocalReplica checks that client.Config.ReadNear enables local reads on the whole
// connection pool.
func TestGoClientReadNearOptionUsesLocalReplica(t *testing.T) {
	t.Parallel()
	const trip = 70 * time.Millisecond
	withSetup(t, func(c *Cluster) { c.Net.Latency("east", "west", trip) }, func(t *testing.T, c *Cluster) {
		near, err := client.New(client.Config{
			Addrs: []string{addr("west-1", c.Port(respPort))}, Password: password, ReadNear: true,
			Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
				return c.Net.Host("client", "").Dial(ctx, addr)
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer near.Close()
		if _, err := near.Do(t.Context(), "SET", "k", "v"); err != nil {
			t.Fatal(err)
		}
		quick := 0
		for range 50 {
			began := time.Now()
			if v, err := near.Do(t.Context(), "GET", "k"); err != nil || v != "v" {
				t.Fatalf("GET k = %v, %v; want v", v, err)
			}
			if time.Since(began) < trip/2 {
				quick++
			}
			time.Sleep(5 * time.Millisecond)
		}
		if quick < 40 {
			t.Errorf("only %d of 50 reads took no round trip", quick)
		}
	}, Region{"east", 3}, Region{"west", 2})
}

// TestReadEverywherePrefixIsReadLocallyInAllRegions checks that reads under a read-everywhere prefix are linearizable and need
// no round trip in any region. A partitioned region delays writes by at most one lease, and then rejects reads.
//
//test:long
func TestReadEverywherePrefixIsReadLocallyInAllRegions(t *testing.T) {
	t.Parallel()
	const trip = 70 * time.Millisecond
	withSetup(t, func(c *Cluster) {
		c.Configure = func(conf *config.Config) {
			conf.PlacementRules = config.Rules{{Prefix: "config:", Region: placement.Everywhere}}
		}
		c.Net.Latency("east", "west", trip)
	}, func(t *testing.T, c *Cluster) {
		names := []string{"east-1", "west-1", "west-2", "west-3"} // one of these nodes has no replica of the group
		clients := map[string]*Client{}
		for _, name := range names {
			clients[name] = c.Client(name)
			defer clients[name].Close()
		}
		home, away := clients["east-1"], clients["west-1"]
		timed := func(client *Client, args ...string) (time.Duration, resp.Value) {
			began := time.Now()
			v := client.Do(args...)
			return time.Since(began), v
		}
		quick := func(name string) bool {
			took, v := timed(clients[name], "GET", "config:k")
			return took < trip/10 && !v.IsError()
		}
		home.Do("SET", "config:k", "0")
		for _, name := range names {
			c.Wait(name+" to serve local reads", func() bool { return quick(name) })
		}
		slow := 0
		for i := range 20 {
			value := fmt.Sprint(i)
			took, _ := timed(clients[names[i%len(names)]], "SET", "config:k", value)
			if took > 5*trip/2 { // expect one round trip to the leader, and one from it to all regions
				slow++ // the write queued behind other replication to the remote region
			}
			for _, name := range names {
				if v := clients[name].Do("GET", "config:k"); v.Str != value {
					t.Errorf("%s: GET = %q after SET %q", name, v.Str, value)
				}
			}
			time.Sleep(time.Duration(i) * 10 * time.Millisecond)
		}
		if slow > 5 {
			t.Errorf("%d of 20 writes took more than two round trips", slow)
		}
		if took, _ := timed(home, "SET", "other", "x"); took > trip/2 {
			t.Errorf("a write to an ordinary key took %v, want no cross-region round trip", took)
		}

		c.Net.Cut("east", "west")
		if took, v := timed(home, "SET", "config:k", "cut"); v.Str != "OK" || took > everywhere.LeaseDuration*11/10 {
			t.Errorf("SET during the partition = %+v after %v, want OK within one lease", v, took)
		}
		if v := away.Do("GET", "config:k"); v.Str == "cut" || !v.IsError() {
			t.Errorf("GET in the partitioned region = %+v, want an error", v)
		}
		c.Net.HealAll()
		c.Wait("the west to read the new value", func() bool { return away.Do("GET", "config:k").Str == "cut" })

		away.MustDo("PHONON.PLACE", "PREFIX", "config:", "home")
		c.Wait("writes to need no cross-region round trip", func() bool {
			took, _ := timed(home, "SET", "config:k", "home")
			return took < trip/2
		})
		if quick("west-1") {
			t.Error("the west still serves local reads")
		}
		away.MustDo("PHONON.PLACE", "PREFIX", "other", "everywhere")
		c.Wait("local reads of the new everywhere prefix", func() bool {
			took, v := timed(away, "GET", "other")
			return took < trip/10 && v.Str == "x"
		})
	}, Region{"east", 3}, Region{"west", 3})
}
