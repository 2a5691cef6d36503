package integration

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/group/everywhere"
	"phonond/cluster/internal/placement"
	"phonond/redisproto/resp"
)

// westRTT is the round-trip time between the regions of an [everywhereCluster].
const westRTT = 70 * time.Millisecond

// everywhereCluster is a cluster whose keys live in region east. Every region reads keys under "config:"
// locally.
type everywhereCluster struct {
	*Cluster
	home    *Client // client connected to the leader
	away    *Client // client connected to the learner in region west
	clients []*Client
}

// withEverywhereKeys runs a test once region west serves reads from its own replica. prepare may be nil.
func withEverywhereKeys(t *testing.T, prepare func(*Cluster), test func(t *testing.T, c *everywhereCluster)) {
	t.Helper()
	withSetup(t, func(c *Cluster) {
		c.Configure = func(conf *config.Config) {
			conf.PlacementRules = config.Rules{{Prefix: "config:", Region: placement.Everywhere}}
		}
		c.Net.Latency("east", "west", westRTT)
		if prepare != nil {
			prepare(c)
		}
	}, func(t *testing.T, cluster *Cluster) {
		c := &everywhereCluster{Cluster: cluster}
		c.Wait("a leader in the home region", func() bool { return strings.HasPrefix(c.Leader("east"), "east") })
		c.home, c.away = c.connect(c.Leader("east")), c.connect("west-1")
		c.waitLocal("config:probe")
		c.home.run("SET config:warm 1") // warm up: a new leader's first write waits for earlier leases to expire
		test(t, c)
		for _, client := range c.clients {
			client.Close()
		}
	}, Region{"east", 3}, Region{"west", 1})
}

// connect returns a client that is closed at the end of the test.
func (c *everywhereCluster) connect(node string) *Client {
	c.clients = append(c.clients, c.Client(node))
	return c.clients[len(c.clients)-1]
}

// follower returns a follower in region east.
func (c *everywhereCluster) follower() string {
	names := c.Names()
	return names[slices.IndexFunc(names, func(name string) bool { return name != c.Leader("east") })]
}

// waitLocal waits until region west answers reads of a key without a round trip.
func (c *everywhereCluster) waitLocal(key string) {
	c.t.Helper()
	c.Wait("the west to read "+key+" locally", func() bool {
		began := time.Now()
		return !c.away.Do("EXISTS", key).IsError() && time.Since(began) < westRTT/10
	})
}

// run pipelines commands whose arguments are separated by spaces, and returns the last reply. An error reply fails the test.
func (c *Client) run(commands ...string) resp.Value {
	c.t.Helper()
	var split [][]string
	for _, command := range commands {
		split = append(split, strings.Fields(command))
	}
	replies, err := c.TryPipeline(split)
	if err != nil {
		c.t.Errorf("%q: %v", commands, err)
		return resp.Value{}
	}
	for i, v := range replies {
		if v.IsError() {
			c.t.Errorf("%s: %s", commands[i], v.Str)
		}
	}
	return replies[len(replies)-1]
}

// latency returns how long run takes.
func (c *Client) latency(commands ...string) time.Duration {
	c.t.Helper()
	began := time.Now()
	c.run(commands...)
	return time.Since(began)
}

// TestLocalReadSeesAnyObservedWrite checks that once a client has observed a write in any way, no region
// returns an older value.
func TestLocalReadSeesAnyObservedWrite(t *testing.T) {
	t.Parallel()
	push := func(client *Client) {
		if _, err := client.Next(); err != nil {
			client.t.Error(err)
		}
	}
	cases := []struct {
		name    string
		setup   []string             // commands that the observing client sends first
		observe func(client *Client) // blocks until the client has observed the write
		write   []string             // commands that set config:k to "new"
	}{
		{"other key of the transaction", nil, func(client *Client) {
			for i := 0; i < 5000 && client.run("GET version").Str != "new"; i++ {
				time.Sleep(time.Millisecond)
			}
		}, []string{"MULTI", "SET config:k new", "SET version new", "EXEC"}},
		{"blocking pop", nil, func(client *Client) { client.run("BLPOP jobs 0") },
			[]string{"MULTI", "SET config:k new", "RPUSH jobs j", "EXEC"}},
		{"EVENTS", nil, func(client *Client) {
			client.run("EVENTS config:k FROM " + client.run("EVENTS config:k FROM $").Elems[0].Str + " BLOCK 10000")
		}, []string{"LOCK.ACQUIRE config:k new 60000"}},
		{"invalidation", []string{"HELLO 3", "CLIENT TRACKING ON BCAST PREFIX config:k"}, push,
			[]string{"SET config:k new"}},
		{"keyspace event", []string{"CONFIG SET notify-keyspace-events K$", "SUBSCRIBE __keyspace@0__:config:k"}, push,
			[]string{"SET config:k new"}},
		{"keyspace event of another key", []string{"CONFIG SET notify-keyspace-events Kl", "SUBSCRIBE __keyspace@0__:log"}, push,
			[]string{"MULTI", "SET config:k new", "RPUSH log l", "EXEC"}},
		{"message published by a script", []string{"SUBSCRIBE news"}, push,
			[]string{"EVAL redis.call('SET',KEYS[1],'new');redis.call('PUBLISH','news','x') 1 config:k"}},
	}
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		for _, tc := range cases {
			c.home.run("DEL config:k")
			observer := c.connect(c.follower())
			observer.SetDeadline(time.Now().Add(time.Minute))
			for _, command := range tc.setup {
				observer.run(command)
			}
			c.waitLocal("config:k")
			var writer sync.WaitGroup
			writer.Go(func() {
				time.Sleep(time.Second) // wait until the observing client is blocked
				c.home.run(tc.write...)
			})
			tc.observe(observer)
			if got := c.away.run("GET config:k").Str; got != "new" {
				t.Errorf("%s: the write was observed, then the west read %q", tc.name, got)
			}
			writer.Wait()
			observer.Close()
		}
	})
}

// TestTransactionIsAtomicDuringPartition checks that no effect of a transaction is visible while a partitioned
// leaseholder serves the old value.
//
//test:long
func TestTransactionIsAtomicDuringPartition(t *testing.T) {
	t.Parallel()
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		c.home.run("MSET config:k old version old")
		c.waitLocal("config:k")
		reader := c.connect(c.follower())
		c.Net.Cut("east", "west")
		var writer sync.WaitGroup
		writer.Go(func() { c.home.run("MULTI", "SET config:k new", "SET version new", "EXEC") })
		c.Wait("the transaction to become visible", func() bool { return reader.run("GET version").Str == "new" })
		if v := c.away.Do("GET", "config:k"); !v.IsError() {
			t.Errorf("the transaction is visible, but the partitioned region read %q", v.Str)
		}
		writer.Wait()
	})
}

// TestNextLockHolderReadsPreviousHoldersWrite checks that the next holder of a lock reads what the previous holder wrote
// in the transaction that released it.
func TestNextLockHolderReadsPreviousHoldersWrite(t *testing.T) {
	t.Parallel()
	const rounds = 5
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		c.home.run("SET config:n 0")
		increment := func(locker, reader *Client, owner string, hold time.Duration) {
			grant := locker.run("LOCK.ACQUIRE n.lock " + owner + " 60000 WAIT 0")
			var n int
			fmt.Sscan(reader.run("GET config:n").Str, &n)
			time.Sleep(hold)
			locker.run("MULTI", fmt.Sprint("SET config:n ", n+1), fmt.Sprint("LOCK.RELEASE n.lock ", grant.Elems[0].Int), "EXEC")
		}
		next := c.connect(c.follower())
		for range rounds {
			c.waitLocal("config:n")
			var first sync.WaitGroup
			first.Go(func() { increment(c.home, c.home, "first", time.Second) })
			time.Sleep(time.Second / 2)
			increment(next, c.away, "next", 0)
			first.Wait()
		}
		if got := c.home.run("GET config:n").Str; got != fmt.Sprint(2*rounds) {
			t.Errorf("the counter is %s after %d increments", got, 2*rounds)
		}
	})
}

// TestSortPatternsSeeOwnWrite checks that SORT of a key that is read from a local replica sees the client's own
// writes to the ordinary keys that its patterns refer to.
func TestSortPatternsSeeOwnWrite(t *testing.T) {
	t.Parallel()
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		c.home.run("RPUSH config:ids 1 2", "SET weight:2 0")
		readOnly := c.connect("west-1")
		readOnly.run("READONLY")
		weight := 1
		for _, client := range []*Client{c.away, readOnly} {
			for _, sort := range []string{"SORT", "SORT_RO"} {
				for _, option := range []string{"GET", "BY"} {
					c.waitLocal("config:ids")
					weight *= -2 // flipping the sign reverses the sort order
					want := fmt.Sprint(weight)
					if option == "BY" {
						want = map[bool]string{true: "1", false: "2"}[weight < 0]
					}
					client.run(fmt.Sprint("SET weight:1 ", weight))
					if v := client.run(sort + " config:ids " + option + " weight:*"); len(v.Elems) != 2 || v.Elems[0].Str != want {
						t.Errorf("%s %s after weight %d (READONLY: %t): got %+v, want %s first", sort, option, weight, client == readOnly, v.Elems, want)
					}
				}
			}
		}
	})
}

// TestLaggingReplicaDoesNotServeExpiredKey checks that a replica whose clock lags, because it received the last
// entry late, does not serve an expired key. An entry deletes at most 256 expired keys and only hides the rest.
func TestLaggingReplicaDoesNotServeExpiredKey(t *testing.T) {
	t.Parallel()
	const ttl = 9 * time.Second
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		var sets []string
		for i := range 2000 {
			sets = append(sets, fmt.Sprintf("SET cache:%d x PX %d", i, ttl.Milliseconds()))
		}
		c.Net.Cut("east", "west")
		began := time.Now()
		c.home.run(append(sets, fmt.Sprint("SET config:k v PX ", ttl.Milliseconds()))...)
		c.Net.HealAll()
		c.waitLocal("config:probe")
		if time.Since(began) > ttl-time.Second {
			t.Errorf("the west resumed local reads only after %v, too close to the expiry", time.Since(began))
			return
		}
		time.Sleep(ttl - time.Since(began)) // wait without writing: a log entry would advance the replica's clock
		for c.home.run("GET config:k").Str == "v" {
			time.Sleep(time.Millisecond)
		}
		for range 50 {
			if got := c.away.run("GET config:k").Str; got != "" {
				t.Errorf("the key has expired at the leader, then the west read %q", got)
				return
			}
			time.Sleep(5 * time.Millisecond)
		}
	})
}

// TestWriteWaitingForAllRegionsDoesNotDelayOtherKeys checks that commands on ordinary keys are not slowed by a write to a
// read-everywhere key, which waits for all regions.
func TestWriteWaitingForAllRegionsDoesNotDelayOtherKeys(t *testing.T) {
	t.Parallel()
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		for _, node := range []string{c.Leader("east"), c.follower()} {
			client, blocked, writer := c.connect(node), c.connect(node), c.connect(node)
			for _, commands := range [][]string{
				{"SET plain 1"},
				{"EVAL return(redis.call('INCR',KEYS[1])) 1 plain"},
				{"INCR plain", "GET plain", "DEL plain"},
				{"MULTI", "INCR plain", "GET plain", "EXEC"},
				{"SESSION.OPEN 60000"},
				{"RPUSH jobs j"}, // this push serves a blocked client
			} {
				measure := func(write bool) time.Duration {
					var popper, background sync.WaitGroup
					defer background.Wait()
					if commands[0] == "RPUSH jobs j" {
						popper.Go(func() { blocked.run("BLPOP jobs 0") })
					}
					time.Sleep(time.Second)
					if write {
						background.Go(func() { writer.run("INCR config:n") })
					}
					time.Sleep(westRTT / 7)
					began := time.Now()
					client.run(commands...)
					popper.Wait()
					return time.Since(began)
				}
				measure(false) // warm-up run, which loads the script
				if alone, concurrent := measure(false), measure(true); concurrent > alone {
					t.Errorf("%q at %s took %v during an everywhere write, %v alone", commands, node, concurrent, alone)
				}
			}
		}
	})
}

// TestWriteToLocallyReadKeyCostsOneExtraRoundTrip checks that a write to a key that all regions read locally costs at most
// one extra round trip, even while other writes are being replicated.
//
//test:long
func TestWriteToLocallyReadKeyCostsOneExtraRoundTrip(t *testing.T) {
	t.Parallel()
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		other := c.connect(c.follower())
		for _, busy := range []bool{false, true} {
			stop := func() {}
			if busy {
				stop = repeat(20*time.Millisecond, func() { other.run("INCR noise") })
			}
			for name, client := range map[string]*Client{"east": c.home, "west": c.away} {
				ordinary, slowest := client.latency("SET plain 1"), time.Duration(0)
				for i := range 15 {
					time.Sleep(time.Duration(i) * 13 * time.Millisecond)
					slowest = max(slowest, client.latency("INCR config:n"))
				}
				if slowest > ordinary+westRTT {
					t.Errorf("from the %s (busy: %t): an everywhere write took %v, an ordinary one %v", name, busy, slowest, ordinary)
				}
			}
			stop()
		}
	})
}

// repeat calls f at an interval until stop is called.
func repeat(interval time.Duration, f func()) (stop func()) {
	var stopped atomic.Bool
	var done sync.WaitGroup
	done.Go(func() {
		for ; !stopped.Load(); time.Sleep(interval) {
			f()
		}
	})
	return func() {
		stopped.Store(true)
		done.Wait()
	}
}

// TestReplicaWithFullDiskLosesItsReadLease checks that a replica with a full disk gets no new read lease, so that
// only one write waits for its lease to expire.
func TestReplicaWithFullDiskLosesItsReadLease(t *testing.T) {
	t.Parallel()
	var full atomic.Bool
	withEverywhereKeys(t, func(c *Cluster) {
		c.Space = func(node string) (free, total uint64, err error) {
			if node == "west-1" && full.Load() {
				return 0, 100 << 30, nil
			}
			return 50 << 30, 100 << 30, nil
		}
	}, func(t *testing.T, c *everywhereCluster) {
		full.Store(true)
		var delayed []time.Duration
		for i := range 15 {
			if took := c.home.latency(fmt.Sprint("SET config:k ", i)); took > 3*westRTT {
				delayed = append(delayed, took)
			}
			if got := c.away.run("GET config:k").Str; got != fmt.Sprint(i) {
				t.Errorf("the west read %q after the write of %d", got, i)
			}
			time.Sleep(everywhere.LeaseDuration * 3 / 4)
		}
		if c.away.latency("GET config:k") < westRTT {
			t.Error("the replica with a full disk still serves local reads")
		}
		if len(delayed) > 1 {
			t.Errorf("write delays = %v, want at most one", delayed)
		}
		full.Store(false)
		c.waitLocal("config:k")
	})
}

// TestGracefulRestartDoesNotWaitForReadLeaseExpiry checks that no request waits for the lease of a node that stops
// gracefully. Only writes may wait for a new leader.
//
//test:long
func TestGracefulRestartDoesNotWaitForReadLeaseExpiry(t *testing.T) {
	t.Parallel()
	const limit = everywhere.LeaseDuration / 4
	withEverywhereKeys(t, nil, func(t *testing.T, c *everywhereCluster) {
		for _, role := range []string{"learner", "follower", "leader"} {
			node := map[string]string{"learner": "west-1", "follower": c.follower(), "leader": c.Leader("east")}[role]
			others := slices.DeleteFunc(c.Names(), func(name string) bool { return name == node })
			var stops []func()
			slowest := func(at, command string) *time.Duration {
				client, took := c.connect(at), new(time.Duration)
				stops = append(stops, repeat(50*time.Millisecond, func() { *took = max(*took, client.latency(command)) }))
				return took
			}
			write := slowest(others[0], "INCR config:n")
			reads := map[string]*time.Duration{}
			for _, at := range others {
				reads[at] = slowest(at, "GET config:n")
			}
			time.Sleep(time.Second)
			c.Stop(node)
			time.Sleep(time.Second)
			c.Start(node)
			c.WaitReady(node)
			time.Sleep(2 * everywhere.LeaseDuration)
			for _, stop := range stops {
				stop()
			}
			for at, took := range reads {
				if *took > limit {
					t.Errorf("restart of the %s: a read at %s took %v", role, at, *took)
				}
			}
			if role != "leader" && *write > limit {
				t.Errorf("restart of the %s: a write took %v", role, *write)
			}
		}
	})
}
