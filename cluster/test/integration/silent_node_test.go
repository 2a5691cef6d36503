package integration

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/test/clustertest"
	"phonond/redisproto/resp"
)

// subscribersOf returns the reply of PUBSUB NUMSUB or SHARDNUMSUB for one channel.
func (c *Client) subscribersOf(subcommand, channel string) int64 {
	c.t.Helper()
	reply := c.Do("PUBSUB", subcommand, channel)
	if len(reply.Elems) != 2 {
		c.t.Fatalf("PUBSUB %s = %s", subcommand, flatten(reply))
	}
	return reply.Elems[1].Int
}

func TestSubscriberOfASilentNodeCountsUntilItIsClosed(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		asker, holder := c.Client("east-1"), c.Client("west-2")
		defer asker.Close()
		defer holder.Close()
		holder.run("PSUBSCRIBE l*", "SUBSCRIBE lock")
		closed := make(chan time.Time, 1)
		go func() {
			holder.Next()
			closed <- time.Now()
		}()

		c.PartitionFromPeers("west-2")
		began := time.Now()
		expect(t, []resp.Value{asker.Do("PUBSUB", "CHANNELS", "l*"), asker.Do("PUBSUB", "NUMPAT")}, "[lock] 1")
		c.Wait("the subscriber to be omitted", func() bool { return asker.subscribersOf("NUMSUB", "lock") == 0 })
		omitted, kept := time.Since(began), (<-closed).Sub(began)
		if kept < 20*time.Second || omitted <= kept || omitted > 35*time.Second {
			t.Errorf("the subscriber was closed after %v, and omitted after %v; want 20s < closed < omitted < 35s", kept, omitted)
		}
	}, twoByTwo...)
}

func TestSubscriberSurvivesAShortSilenceOfItsNode(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		asker, holder := c.Client("east-1"), c.Subscribe("west-2", "SUBSCRIBE", "lock")
		defer asker.Close()
		defer holder.Close()
		for range 3 {
			c.PartitionFromPeers("west-2")
			time.Sleep(15 * time.Second)
			during := asker.subscribersOf("NUMSUB", "lock")
			c.Net.HealAll()
			time.Sleep(10 * time.Second)
			if after := asker.subscribersOf("NUMSUB", "lock"); during != 1 || after != 1 {
				t.Fatalf("%d subscribers during the silence, and %d after it; want 1", during, after)
			}
		}
	}, twoByTwo...)
}

func TestLastRunningNodeKeepsItsSubscribers(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		asker, subscriber := c.Client("west-2"), c.Subscribe("west-2", "SUBSCRIBE", "news")
		defer asker.Close()
		defer subscriber.Close()
		for _, node := range []string{"east-1", "east-2", "west-1"} {
			c.Crash(node)
		}
		time.Sleep(2 * time.Minute)
		if n := asker.subscribersOf("NUMSUB", "news"); n != 1 {
			t.Errorf("%d subscribers, want 1", n)
		}
	}, twoByTwo...)
}

func TestSubscribersOfAStoppedNodeAreOmittedAtOnce(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		asker, holder := c.Client("east-1"), c.Subscribe("west-2", "SUBSCRIBE", "lock")
		defer asker.Close()
		defer holder.Close()
		c.Stop("west-2")
		c.Net.Isolate("west-2") // its machine is off, so it refuses no connection
		if n := asker.subscribersOf("NUMSUB", "lock"); n != 0 {
			t.Errorf("%d subscribers, want 0", n)
		}
	}, twoByTwo...)
}

func TestCommandsDoNotWaitForNodesThatTheyDoNotNeed(t *testing.T) {
	t.Parallel()
	// Every command without arguments is tried too, except those that end the connection or do not answer once.
	skipped := []string{"quit", "monitor", "shutdown", "multi", "reset", "sync", "psync"}
	lines := []string{
		"PUBSUB NUMSUB a", "PUBSUB SHARDNUMSUB a", "PUBSUB CHANNELS", "PUBSUB NUMPAT", "PUBLISH a b", "SPUBLISH a b",
		"CLIENT LIST", "CLIENT LIST TYPE pubsub", "CLIENT LIST ID 1", "CLIENT KILL ID 1", "CLIENT UNBLOCK 1",
		"CLIENT KILL TYPE pubsub", "CLIENT TRACKING ON", "CLIENT TRACKING OFF", "INFO everything",
		"CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER INFO", "ACL SETUSER job on", "ACL LIST",
		"CONFIG SET notify-keyspace-events KEA", "CONFIG GET *", "FUNCTION FLUSH", "FUNCTION LIST", "FUNCTION STATS",
		"SCRIPT LOAD return(1)", "SCRIPT EXISTS a", "SCRIPT FLUSH", "SCRIPT KILL", "EVAL return(1) 0",
		"SET k v", "WATCH k", "UNWATCH", "KEYS *", "SCAN 0", "SWAPDB 0 1", "MEMORY STATS", "WAIT 1 0", "BLPOP l 0.01",
		"SESSION.OPEN 5000 CONN", "LOCK.ACQUIRE l me 1000 WAIT 10", "REF.RECORDS", "SUBSCRIBE a",
	}
	for _, off := range [][]string{{"west-2"}, {"west-1", "west-2"}} {
		withCluster(t, func(t *testing.T, c *Cluster) {
			client := c.Client("east-2")
			defer client.Close()
			c.WaitLevel(client)
			var bare []string
			for _, info := range client.Do("COMMAND").Elems {
				name, arity := info.Elems[0].Str, info.Elems[1].Int
				if (arity == 1 || arity == -1) && !strings.HasPrefix(name, "phonon.") && !slices.Contains(skipped, name) {
					bare = append(bare, name)
				}
			}
			for _, node := range off {
				c.Net.Isolate(node)
			}
			time.Sleep(15 * time.Second)

			for _, line := range append(bare, lines...) {
				began := time.Now()
				reply := client.Do(strings.Fields(line)...)
				prefix, _, _ := strings.Cut(reply.Str, " ")
				failed := reply.IsError() && slices.Contains([]string{"CLUSTERDOWN", "TRYAGAIN", "TIMEOUT"}, prefix)
				if took := time.Since(began); failed || took > 150*time.Millisecond {
					t.Errorf("without %s: %s took %v: %.100s", off, line, took, flatten(reply))
				}
			}
		}, twoByTwo...)
	}
}

func TestClientListCoversAllNodesThatAnswer(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		asker, worker := c.Client("east-1"), c.Client("west-2")
		defer asker.Close()
		defer worker.Close()
		worker.MustDo("CLIENT", "SETNAME", "worker")
		id := fmt.Sprint(worker.Do("CLIENT", "ID").Int)
		for _, want := range []int{1, 0} {
			for _, list := range []string{"CLIENT LIST", "CLIENT LIST TYPE normal", "CLIENT LIST ID " + id} {
				if v := asker.Do(strings.Fields(list)...); v.IsError() || strings.Count(v.Str, " name=worker ") != want {
					t.Errorf("%s = %q, want the client of the other node %d times", list, v.Str, want)
				}
			}
			c.PartitionFromPeers("west-2")
		}
	}, twoByTwo...)
}

func TestKillingAUserReachesAllNodesOrFails(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		var jobs []*Client
		for _, node := range c.Names() {
			jobs = append(jobs, c.login(node, "job", "~* +@all"))
		}
		if killed := jobs[0].Do("CLIENT", "KILL", "USER", "job"); killed.Int != 3 {
			t.Errorf("CLIENT KILL USER = %s, want 3", flatten(killed))
		}
		for i, job := range jobs {
			if _, err := job.Try("PING"); (err == nil) != (i == 0) {
				t.Errorf("PING of client %d = %v; want only the caller to be spared", i, err)
			}
			job.Close()
		}

		other := c.Client("east-2")
		defer other.Close()
		other.MustDo("PING")
		admin.MustDo("CLIENT", "KILL", "TYPE", "normal")
		other.MustDo("PING")

		c.PartitionFromPeers("west-2")
		for range 4 { // before and after the node is known to be silent
			if v := admin.Do("CLIENT", "KILL", "USER", "job"); !strings.HasPrefix(v.Str, "TIMEOUT ") || !strings.Contains(v.Str, "west-2") {
				t.Errorf("CLIENT KILL USER while a node is silent = %s, want TIMEOUT with its name", flatten(v))
			}
		}
		c.Net.HealAll()
		c.Crash("west-2")
		c.Wait("the node to refuse connections", func() bool { return !admin.Do("CLIENT", "KILL", "USER", "job").IsError() })
	}, twoByTwo...)
}

func TestRevocationReachesAllRunningNodesOrFails(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin, other := c.Client("east-1"), c.Client("east-2")
		defer admin.Close()
		defer other.Close()
		c.WaitLevel(admin)
		const provision = "ACL SETUSER app reset on >pw ~app:* +@all -@admin"
		admin.MustRun(provision, "ACL SETUSER job on >pw ~* +@all", "ACL SETUSER job -del", "ACL SETUSER gone on")

		c.PartitionFromPeers("west-2")
		wantTimeout := func(client *Client, line string) {
			t.Helper()
			if v := client.Do(strings.Fields(line)...); !v.HasPrefix("TIMEOUT") || !strings.Contains(v.Str, "node west-2 has") {
				t.Errorf("%s while a node is silent = %s, want TIMEOUT with its name", line, flatten(v))
			}
		}
		revocations := []string{"ACL SETUSER job resetpass >new", "ACL SETUSER job -set", "ACL DELUSER gone"}
		for _, line := range revocations {
			wantTimeout(admin, line)
			wantTimeout(admin, line)
		}
		for _, line := range revocations[1:] {
			wantTimeout(other, line)
		}
		admin.MustRun(provision, "ACL SETUSER app >second ~more:*", "ACL SETUSER new on >pw +@all -@admin")
		other.MustRun("AUTH job new")

		c.Net.HealAll()
		c.Wait("the node to confirm", func() bool { return !admin.Do(strings.Fields(revocations[0])...).IsError() })
		c.Crash("west-2")
		admin.MustRun("ACL DELUSER job")
	}, twoByTwo...)
}

func TestSessionOfARestartedNodeIsAdoptedWhileAnotherIsSilent(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		owner, next := c.Client("east-2"), c.Client("east-1")
		defer next.Close()
		id := owner.Do("SESSION.OPEN", "600000", "CONN").Str
		c.Crash("east-2")
		c.Start("east-2")
		c.WaitReady("east-2")
		c.Net.Isolate("west-2")
		next.MustDo("LOCK.ACQUIRE", "k", "me", "0", "SESSION", id)
	}, twoByTwo...)
}

// The probe through the silent node has to time out before the crashed one counts as stopped.
func TestSessionOfACrashedNodeIsAdoptedWhileAnotherIsSilent(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		owner, next := c.Client("east-2"), c.Client("east-1")
		defer next.Close()
		c.WaitLevel(next)
		c.Transfer("east", "east-1")
		id := owner.Do("SESSION.OPEN", "600000", "CONN").Str
		c.Net.Isolate("west-1") // no voter of the group east
		c.Crash("east-2")
		next.MustDo("LOCK.ACQUIRE", "k", "me", "0", "SESSION", id)
	}, twoByTwo...)
}

func TestKillingAUserSucceedsRightAfterACrash(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		admin := c.Client("east-1")
		defer admin.Close()
		defer c.login("west-1", "job", "~* +@all").Close()
		c.Net.Cut("west-1", "east-2") // a probe through this relay has to time out
		c.Crash("east-2")
		if killed := admin.Do("CLIENT", "KILL", "USER", "job"); killed.Int != 1 {
			t.Errorf("CLIENT KILL USER = %s, want 1", flatten(killed))
		}
	}, twoByTwo...)
}

func TestNodeBehindARejectingFirewallDoesNotCountAsStopped(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(t *testing.T, c *Cluster, asker *Client, reject func()){
		"session": func(t *testing.T, c *Cluster, asker *Client, reject func()) {
			owner := c.Client("west-2")
			defer owner.Close()
			id := owner.Do("SESSION.OPEN", "600000", "CONN").Str
			owner.MustDo("LOCK.ACQUIRE", "a", "me", "0", "SESSION", id)
			reject()
			c.Wait("the pool's acquisition", func() bool { return !asker.Do("LOCK.ACQUIRE", "b", "me", "0", "SESSION", id).IsError() })
			asker.Close()
			time.Sleep(10 * time.Second)
			if holder := lockOwner(owner, "a"); holder != "me" {
				t.Errorf("the lock's owner is %q although the session's connection is open", holder)
			}
		},
		"subscriber": func(t *testing.T, c *Cluster, asker *Client, reject func()) {
			defer c.Subscribe("west-2", "SUBSCRIBE", "jobs").Close()
			reject()
			if n := asker.subscribersOf("NUMSUB", "jobs"); n != 1 {
				t.Errorf("PUBSUB NUMSUB = %d, want 1", n)
			}
		},
		"user": func(t *testing.T, c *Cluster, asker *Client, reject func()) {
			job := c.login("west-2", "job", "~* +@all")
			defer job.Close()
			reject()
			c.Wait("CLIENT KILL USER to succeed", func() bool { return !asker.Do("CLIENT", "KILL", "USER", "job").IsError() })
			if _, err := job.Try("PING"); err == nil {
				t.Error("the user is still connected after CLIENT KILL USER")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCluster(t, func(t *testing.T, c *Cluster) {
				asker := c.Client("east-2")
				defer asker.Close()
				c.WaitLevel(asker)
				c.Transfer("east", "east-1")
				c.Transfer("west", "west-1")
				test(t, c, asker, func() { c.Net.Refuse("east-2", "west-2") })
			}, twoByTwo...)
		})
	}
}

func TestClusterClientsAddUpToTheNumberOfSubscribers(t *testing.T) {
	t.Parallel()
	for masters, configure := range map[int]func(*config.Config){
		1: clusterEnabled,
		2: func(c *config.Config) { clusterEnabled(c); clustertest.Spread(c) },
	} {
		withConfig(t, configure, func(t *testing.T, c *Cluster) {
			c.Transfer("east", "east-1")
			c.Transfer("west", "west-1")
			isMaster := map[string]bool{"east-1": true, "west-1": masters == 2}
			channel, shard := "requests", "foo" // in the second half of the slots
			plain, cluster := map[string]*Client{}, map[string]*Client{}
			for _, node := range c.Names() {
				defer c.Subscribe(node, "SUBSCRIBE", channel).Close()
				defer c.Subscribe(node, "SSUBSCRIBE", shard).Close()
				plain[node], cluster[node] = c.Client(node), c.Client(node)
				defer plain[node].Close()
				defer cluster[node].Close()
				if !isMaster[node] {
					cluster[node].MustDo("READONLY")
				}
			}
			wantTotal := func(who string, clients ...*Client) {
				t.Helper()
				var channels, shards, listed int64
				for _, client := range clients {
					channels += client.subscribersOf("NUMSUB", channel)
					shards += client.subscribersOf("SHARDNUMSUB", shard)
					listed += int64(strings.Count(client.Do("CLIENT", "LIST", "TYPE", "pubsub").Str, "\n"))
				}
				if channels != 4 || shards != 4 || listed != 8 {
					t.Errorf("%d masters: %s counts %d and %d subscribers, and lists %d; want 4, 4 and 8", masters, who, channels, shards, listed)
				}
			}
			allNodes := slices.Collect(maps.Values(cluster))
			wantTotal("a client of all nodes", allNodes...)
			wantTotal("a plain client of a replica", plain["west-2"])
			if masters == 2 {
				wantTotal("a client of the masters", cluster["east-1"], cluster["west-1"])
				return
			}
			wantTotal("a plain client of the master", plain["east-1"])
			c.Transfer("east", "east-2")
			wantTotal("a client that has missed a change of leader", allNodes...)

			c.Crash("east-1")
			c.Start("east-1")
			c.WaitReady("east-1")
			c.Transfer("east", "east-2")
			defer c.Subscribe("east-1", "SUBSCRIBE", channel).Close()
			defer c.Subscribe("east-1", "SSUBSCRIBE", shard).Close()
			wantTotal("a client whose master has failed", cluster["east-2"], cluster["west-1"], cluster["west-2"])
			cluster["west-2"].MustDo("RESET")
			cluster["west-2"].MustDo("AUTH", clustertest.Password)
			wantTotal("a client after RESET", cluster["west-2"])
		}, twoByTwo...)
	}
}
