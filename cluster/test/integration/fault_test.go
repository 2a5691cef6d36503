package integration

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/storage"
	"phonond/cluster/internal/placement"
	"phonond/cluster/status"
	"phonond/cluster/test/clustertest"
	"phonond/cluster/test/simdisk"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/virtualtime"
)

// appliedRequests returns how many requests the named group has applied.
func appliedRequests(all []status.Status, name string) int64 {
	for _, s := range all {
		if s.Group == name {
			return s.Requests
		}
	}
	return 0
}

// appliedEntries returns the total number of entries applied by all replicas of the regions' groups. It
// excludes the system group, to which nodes write their addresses at any time.
func appliedEntries(c *Cluster) (n int64) {
	for _, name := range c.Names() {
		if running := c.Node(name); running != nil {
			for _, s := range running.Statuses() {
				if s.Group != placement.System {
					n += s.Entries
				}
			}
		}
	}
	return n
}

// TestDeposedLeaderServesNoStaleReads partitions a leader from the other voters, but not from its client. Its
// reads must not miss writes that the new leader has accepted.
func TestDeposedLeaderServesNoStaleReads(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		key := c.keyIn("east")
		old := c.Leader("east")
		before := c.Client(old)
		defer before.Close()
		before.Do("SET", key, "old")
		c.PartitionFromPeers(old)
		c.Wait("a new leader", func() bool { l := c.Leader("east"); return l != "" && l != old })
		after := c.Client(c.Leader("east"))
		defer after.Close()
		if v := after.Do("SET", key, "new"); v.Str != "OK" {
			t.Fatalf("SET at the new leader = %+v, want OK", v)
		}
		// The partitioned node cannot know the value, so it must return an error.
		if v := before.Do("GET", key); !v.IsError() {
			t.Errorf("GET at the deposed leader = %+v, want an error", v)
		}
		c.Net.HealAll()
		c.Wait("the old leader to follow", func() bool { return before.Do("GET", key).Str == "new" })
		c.CheckDigests()
	}, twoByTwo...)
}

// TestWriteAtPartitionedLeaderHasUnknownOutcome checks that the error for a write that the leader could not
// commit does not claim that it was not applied.
func TestWriteAtPartitionedLeaderHasUnknownOutcome(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		key := c.keyIn("east")
		leader := c.Leader("east")
		client := c.Client(leader)
		defer client.Close()
		client.Do("SET", key, "1")
		c.Net.Isolate(leader)
		c.Net.Heal(leader, "client")
		v := client.Do("INCR", key)
		if !v.IsError() || v.Str[:7] != "TIMEOUT" {
			t.Errorf("INCR at a partitioned leader = %+v, want TIMEOUT", v)
		}
		// The node has stepped down, and cannot reach the new leader.
		v = client.Do("INCR", key)
		if !v.IsError() {
			t.Errorf("INCR at a partitioned follower = %+v, want an error", v)
		}
		c.Net.HealAll()
		c.Wait("reads to succeed again", func() bool { return !client.Do("GET", key).IsError() })
		c.CheckDigests()
	}, twoByTwo...)
}

// TestClusterRestartsWithNewAddresses changes the addresses of all nodes at the same time.
func TestClusterRestartsWithNewAddresses(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		client.Do("SET", "k", "v")
		client.Close()
		c.crashAll()
		c.Move()
		c.StartAll()
		client = c.Client("west-2")
		defer client.Close()
		if v := client.Do("GET", "k"); v.Str != "v" {
			t.Errorf("GET after the address change = %+v, want v", v)
		}
		c.CheckDigests()
	}, twoByTwo...)
}

// TestLeadershipReturnsToHomeRegion checks that leadership returns to the home region once a voter there has
// been healthy for a while.
func TestLeadershipReturnsToHomeRegion(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		c.Crash("east-1")
		c.Transfer("east", "east-2")
		if v := c.Client("west-1").Do("PHONON.TRANSFER-LEADER", "east"); v.IsError() { // naming west-1 would pin it
			t.Fatal(v.Str)
		}
		c.Crash("east-2")
		c.Start("east-1")
		c.WaitReady("east-1", "west-1")
		if l := c.Leader("east"); l != "west-1" {
			t.Fatalf("leader of east = %s, want west-1", l)
		}
		back := time.Now()
		c.Wait("leadership to return to east-1", func() bool { return c.Leader("east") == "east-1" })
		if after := time.Since(back); after < 20*time.Second {
			t.Errorf("leadership returned after %v, before LeaderReturnDelay", after)
		}
		c.Start("east-2")
		c.WaitReady("east-2")
		c.CheckDigests()
	}, Region{"east", 2}, Region{"west", 1})
}

// TestFailedLockAttemptsAreNotWrittenToRaftLog checks that a failed attempt to acquire a lock is not written to the log.
func TestFailedLockAttemptsAreNotWrittenToRaftLog(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		c.Net.Latency("east", "west", 20*time.Millisecond) // the latency makes the clients' polls overlap
		key := c.keyIn("east")
		holder := c.Client("east-1")
		defer holder.Close()
		holder.Do("SET", key, "holder", "NX", "PX", "600000")
		before := appliedRequests(c.Node(c.Leader("east")).Statuses(), "east")
		entriesBefore := appliedEntries(c)
		var wg sync.WaitGroup
		const pollers, polls = 50, 20
		for i := range pollers {
			wg.Go(func() {
				client := c.Client(c.Names()[i%4])
				defer client.Close()
				for range polls {
					if v := client.Do("SET", key, fmt.Sprint(i), "NX", "PX", "1000"); v.Kind != resp.Nil {
						t.Errorf("a held lock was granted: %+v", v)
					}
				}
			})
		}
		wg.Wait()
		if n := appliedRequests(c.Node(c.Leader("east")).Statuses(), "east") - before; n != 0 {
			t.Errorf("%d failed acquisitions were written to the log, want 0", n)
		}
		if n := appliedEntries(c) - entriesBefore; n > pollers*polls {
			t.Errorf("%d polls cost %d entries on all replicas, want at most one each", pollers*polls, n)
		}
	}, twoByTwo...)
}

// TestPipelinePreservesOrder checks that the reads in a pipeline see the writes before them.
func TestPipelinePreservesOrder(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		for _, via := range c.Names() {
			client := c.Client(via)
			var commands [][]string
			for i := range 100 {
				key := fmt.Sprintf("%s-%d", via, i)
				commands = append(commands, []string{"SET", key, "1"}, []string{"INCR", key}, []string{"GET", key}, []string{"DEL", key}, []string{"GET", key})
			}
			for i, v := range client.Pipeline(commands...) {
				want := []resp.Value{resp.OK, resp.Int(2), resp.Str("2"), resp.Int(1), resp.Null}[i%5]
				if v.Kind != want.Kind || v.Int != want.Int || v.Str != want.Str {
					t.Errorf("%v: %+v", commands[i], v)
				}
			}
			client.Close()
		}
	}, twoByTwo...)
}

// TestMultiKeyCommandsSpanGroups checks that commands with keys in several groups reply as a single server
// does.
func TestMultiKeyCommandsSpanGroups(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		client := c.Client("west-1")
		defer client.Close()
		const keys = 40
		mset, mget, del := []string{"MSET"}, []string{"MGET"}, []string{"DEL", "absent"}
		for i := range keys {
			k := fmt.Sprintf("k%02d", i)
			mset, mget, del = append(mset, k, "v"+k), append(mget, k), append(del, k)
		}
		client.Do(mset...)
		for i, v := range client.Do(mget...).Elems {
			if want := fmt.Sprintf("vk%02d", i); v.Str != want {
				t.Errorf("MGET element %d = %+v, want %s", i, v, want)
			}
		}
		if n := client.Do("DBSIZE").Int; n != keys {
			t.Errorf("DBSIZE = %d, want 40", n)
		}
		if n := len(client.Do("KEYS", "k*").Elems); n != keys {
			t.Errorf("KEYS returned %d keys, want 40", n)
		}
		seen, cursor := map[string]bool{}, "0"
		for {
			page := client.Do("SCAN", cursor, "COUNT", "7")
			for _, k := range page.Elems[1].Elems {
				seen[k.Str] = true
			}
			cursor = page.Elems[0].Str
			if cursor == "0" {
				break
			}
		}
		if len(seen) != keys {
			t.Errorf("SCAN returned %d keys, want 40", len(seen))
		}
		if v := client.Do("RENAME", "k00", "k01"); v.Str != "OK" && v.Str[:9] != "CROSSSLOT" {
			t.Errorf("RENAME: %+v", v)
		}
		if n := client.Do(del...).Int; n < keys-1 {
			t.Errorf("DEL = %d, want at least 39", n)
		}
		if n := client.Do("DBSIZE").Int; n != 0 {
			t.Errorf("DBSIZE after DEL = %d, want 0", n)
		}
	}, twoByTwo...)
}

// TestShutdownDoesNotHangWhenPeerDisksAreFull checks that a stopping node waits only a limited time for entries in
// flight that no quorum can append.
func TestShutdownDoesNotHangWhenPeerDisksAreFull(t *testing.T) {
	t.Parallel()
	for _, election := range []time.Duration{time.Second, 3 * time.Second} {
		t.Run(election.String(), func(t *testing.T) { stopLeaderOfFullDisks(t, election) })
	}
}

func stopLeaderOfFullDisks(t *testing.T, election time.Duration) {
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{"east", 3})
		c.Configure = func(conf *config.Config) { conf.Raft.ElectionTimeout = election }
		var withSpace atomic.Pointer[string] // the only node with free disk space; nil if all have some
		c.Space = func(node string) (free, total uint64, err error) {
			if only := withSpace.Load(); only != nil && *only != node {
				return 1 << 20, 1 << 40, nil
			}
			return 1 << 39, 1 << 40, nil
		}
		c.StartAll()
		leader := c.Leader("east")
		client := c.Client(leader)
		client.Do("SET", "k", "v")
		withSpace.Store(&leader)
		var writing sync.WaitGroup
		for range 10 { // start these writes before the leader learns that the other disks are full
			writer := c.Client(leader)
			defer writer.Close()
			writing.Go(func() { writer.Try("SET", "k", "w") })
			time.Sleep(50 * time.Millisecond)
		}
		began := time.Now()
		c.Stop(leader)
		if took := time.Since(began); took >= clustertest.StopTimeout {
			t.Errorf("Stop took too long: %v", took)
		}
		writing.Wait()
		withSpace.Store(nil)
		c.Close()
	})
}

// TestShutdownDoesNotHangWhenLeaderIsUnreachable checks that a stopping node waits only a limited time for the outcome
// of a command that is blocked at an unreachable leader.
func TestShutdownDoesNotHangWhenLeaderIsUnreachable(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		key, name := c.keyIn("east"), "west-1"
		client := c.Client(name)
		defer client.Close()
		var waiting sync.WaitGroup
		waiting.Go(func() { client.Try("BLPOP", key, "0") })
		time.Sleep(time.Second) // wait for BLPOP to reach the leader
		c.PartitionFromPeers(name)
		began := time.Now()
		c.Stop(name)
		if took := time.Since(began); took >= clustertest.StopTimeout {
			t.Errorf("Stop took too long: %v", took)
		}
		waiting.Wait()
		c.Net.HealAll()
		c.Start(name)
	}, twoByTwo...)
}

// TestShutdownAbortsSnapshotInProgress checks that a node that stops while writing a snapshot transfers leadership and aborts
// the snapshot.
//
//test:long
func TestShutdownAbortsSnapshotInProgress(t *testing.T) {
	t.Parallel()
	virtualtime.Test(t, func(t *testing.T) {
		c := New(t, Region{"east", 3})
		disks := map[string]*simdisk.Disk{}
		for _, name := range c.Names() {
			disks[name] = simdisk.New(t.TempDir(), simdisk.Bolt, rand.New(rand.NewPCG(1, 2)))
		}
		c.Storage = func(node, group string) (*storage.Storage, error) { return disks[node].Storage(group) }
		c.Limits = func(l *group.Limits) { l.SnapshotInterval = time.Second }
		c.StartAll()
		leader := c.Leader("east")
		client := c.Client(leader)
		for i := range 16 {
			client.Do("SET", fmt.Sprint("key-", i), strings.Repeat("v", 1<<20))
		}
		client.Close()
		disks[leader].Slow(100*time.Millisecond, 100*time.Millisecond)
		time.Sleep(3 * time.Second) // virtual time: a snapshot is due each second, and takes half a minute
		began := time.Now()
		c.Stop(leader)
		if took := time.Since(began); took > 3*time.Second {
			t.Errorf("Stop took too long: %v", took)
		}
		if c.Leader("east") == "" {
			t.Error("leadership was not transferred")
		}
		t.Cleanup(func() {
			for _, d := range disks {
				if err := d.Close(); err != nil {
					t.Error(err)
				}
			}
		})
		c.Close()
	})
}

// failoverTime crashes the leader, and returns how long the client's next write takes.
func (c *Cluster) failoverTime(leader string, client *Client) time.Duration {
	began := time.Now()
	c.Crash(leader)
	client.Do("SET", "k", "v")
	return time.Since(began)
}

// TestCrashedLeaderIsReplacedBeforeElectionTimeout kills the leader's process, which the other voters detect
// without waiting for the election timeout.
func TestCrashedLeaderIsReplacedBeforeElectionTimeout(t *testing.T) {
	t.Parallel()
	for name, limit := range map[string]time.Duration{config.ReadsQuorum: 600 * time.Millisecond, config.ReadsLease: time.Second} {
		t.Run(name, func(t *testing.T) {
			withConfig(t, func(c *config.Config) { c.Reads = name }, func(t *testing.T, c *Cluster) {
				for round := range 3 {
					old := c.Leader("eu")
					var client *Client
					for _, other := range c.Names() {
						if other != old {
							client = c.Client(other)
						}
					}
					client.Do("SET", "k", "v")
					time.Sleep(time.Second) // wait for all voters to grant their leases
					if took := c.failoverTime(old, client); took > limit {
						t.Errorf("round %d: failover took too long: %v", round, took)
					}
					client.Close()
					c.Start(old)
					time.Sleep(5 * time.Second) // wait until the restarted node follows the new leader
				}
			}, Region{Name: "eu", Nodes: 3})
		})
	}
}

// TestStaleConnectionsDoNotDelayElection makes a replica lead, follow, and then campaign. It still has
// connections to the third replica from before that replica restarted.
func TestStaleConnectionsDoNotDelayElection(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		const quietPeriod = 3 * time.Second
		c.Net.Latency("eu", "us", time.Millisecond)
		for _, leader := range []string{"eu-1", "eu-2", "eu-1"} {
			c.Transfer("eu", leader)
			time.Sleep(quietPeriod)
		}
		c.Crash("us-1")
		time.Sleep(quietPeriod)
		c.Start("us-1")
		c.WaitReady("us-1")
		time.Sleep(quietPeriod)

		client := c.Client("us-1")
		defer client.Close()
		client.Do("SET", "k", "v")
		if took := c.failoverTime("eu-1", client); took > 400*time.Millisecond {
			t.Errorf("failover took too long: %v", took)
		}
	}, Region{Name: "eu", Nodes: 2}, Region{Name: "us", Nodes: 1})
}

// TestVotersStaggerElections kills the leader, which both other voters notice at the same time. They are 20 ms
// apart, so campaigning concurrently would split the vote.
func TestVotersStaggerElections(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		c.Net.Latency("eu-1", "us-1", time.Millisecond)
		c.Net.Latency("eu-2", "us-1", 40*time.Millisecond)
		c.Transfer("eu", "eu-1")
		time.Sleep(3 * time.Second)
		client := c.Client("us-1")
		defer client.Close()
		client.Do("SET", "k", "v")
		if took := c.failoverTime("eu-1", client); took > 800*time.Millisecond {
			t.Errorf("failover took too long: %v", took)
		}
	}, Region{Name: "eu", Nodes: 2}, Region{Name: "us", Nodes: 1})
}
