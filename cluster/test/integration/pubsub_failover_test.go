package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/test/clustertest"
)

func withDistantSubscribers(t *testing.T, test func(*testing.T, *Cluster)) {
	t.Parallel()
	withSetup(t, func(c *Cluster) {
		c.Net.Latency("east", "west", 20*time.Millisecond)
		c.Net.Latency("east", "east", 10*time.Millisecond)
	}, func(t *testing.T, c *Cluster) {
		admin := c.Client("west-1")
		defer admin.Close()
		c.WaitLevel(admin)
		test(t, c)
	}, Region{"east", 3}, Region{"west", 1})
}

func followerInEast(c *Cluster) string {
	return map[bool]string{true: "east-2", false: "east-1"}[c.Leader("east") == "east-1"]
}

func wantMessages(t *testing.T, s *clustertest.Subscriber, want ...string) {
	t.Helper()
	if got := s.Got(); !slices.Equal(got, want) {
		t.Errorf("the subscriber has got %d messages, want %d:\n%.500s\n%.500s", len(got), len(want), fmt.Sprint(got), fmt.Sprint(want))
	}
}

// The leader is also the writer's node, and dies after its followers have stored the entry.
func TestMessageOfAWriteOutlivesItsLeader(t *testing.T) {
	withDistantSubscribers(t, func(t *testing.T, c *Cluster) {
		const body = "redis.call('sadd', KEYS[1], 1); return redis.call(ARGV[1], 'freed', KEYS[1])"
		admin := c.Client("west-1")
		defer admin.Close()
		admin.run("CONFIG SET notify-keyspace-events E$")
		admin.Do("FUNCTION", "LOAD", "#!lua name=locks\nredis.register_function('free', function(KEYS, ARGV) "+body+" end)")
		first := c.Client("east-1")
		session := first.Do("SESSION.OPEN", "3600000").Str
		token := first.run("LOCK.ACQUIRE f owner 3600000 SESSION " + session).Elems[0].Int
		first.Close()

		for _, tc := range []struct {
			subscribe, channel, payload string
			write                       [][]string
		}{
			{"SUBSCRIBE", "freed", "a", [][]string{{"EVAL", body, "1", "a", "publish"}}},
			{"SSUBSCRIBE", "freed", "b", [][]string{{"FCALL", "free", "1", "b", "spublish"}}},
			{"PSUBSCRIBE", "freed", "c", [][]string{{"MULTI"}, {"DEL", "c"}, {"PUBLISH", "freed", "c"}, {"EXEC"}}},
			{"SSUBSCRIBE", "freed", "d", [][]string{{"MULTI"}, {"SPUBLISH", "freed", "d"}, {"EVAL", body, "1", "d", "publish"}, {"EXEC"}}},
			{"SUBSCRIBE", "__keyevent@0__:set", "e", [][]string{{"SET", "e", "1"}}},
			{"SUBSCRIBE", "__session__:" + session, "lost", [][]string{{"LOCK.FORCE", "f", fmt.Sprint(token)}}},
		} {
			leader := c.Leader("east")
			near, far := c.Subscribe(followerInEast(c), tc.subscribe, tc.channel), c.Subscribe("west-1", tc.subscribe, tc.channel)
			writer := c.Client(leader)
			writer.run("SADD registered 1")
			time.Sleep(time.Second)
			go writer.TryPipeline(tc.write)
			time.Sleep(7 * time.Millisecond)
			wantMessages(t, near)
			c.Crash(leader)
			writer.Close()
			time.Sleep(5 * time.Second)
			c.Start(leader)
			c.WaitReady(leader)
			c.Transfer("east", leader) // which has replayed the entry
			time.Sleep(time.Second)
			for _, s := range []*clustertest.Subscriber{near, far} {
				wantMessages(t, s, tc.channel+" "+tc.payload)
				s.Close()
			}
		}
	})
}

func TestNewLeaderSendsNoOldMessageToANewSubscriber(t *testing.T) {
	withDistantSubscribers(t, func(t *testing.T, c *Cluster) {
		publish := func(payload string) {
			writer := c.Client(c.Leader("east"))
			defer writer.Close()
			writer.Do("EVAL", "return redis.call('publish', 'freed', ARGV[1])", "1", "lock", payload)
			time.Sleep(200 * time.Millisecond)
		}
		for range 3 { // the first one makes the leader get leases, under which it withholds the others
			publish("old")
		}
		c.Crash("west-1")
		c.Start("west-1")
		c.WaitReady("west-1")
		near, far := c.Subscribe(followerInEast(c), "SUBSCRIBE", "freed"), c.Subscribe("west-1", "SUBSCRIBE", "freed")
		c.Crash(c.Leader("east"))
		time.Sleep(5 * time.Second)
		publish("new")
		for _, s := range []*clustertest.Subscriber{near, far} {
			wantMessages(t, s, "freed new")
			s.Close()
		}
	})
}

func TestLargeEntrysMessagesAndEventsArriveOnceInTheirOrder(t *testing.T) {
	withDistantSubscribers(t, func(t *testing.T, c *Cluster) {
		writer := c.Client("east-1")
		defer writer.Close()
		writer.run("CONFIG SET notify-keyspace-events E$")
		s := c.Subscribe("west-1", "PSUBSCRIBE", "*")
		defer s.Close()
		long := strings.Repeat("x", 200_000) // together more than may be in flight
		writer.Do("EVAL", "for i = 1, 100 do redis.call('publish', i, ARGV[1]); redis.call('set', KEYS[1], i) end", "1", "k", long)
		c.Transfer("east", followerInEast(c))
		time.Sleep(time.Second)
		var want []string
		for i := 1; i <= 100; i++ {
			want = append(want, fmt.Sprint(i, " ", long), "__keyevent@0__:set k")
		}
		wantMessages(t, s, want...)
	})
}

func TestTransactionPublishesOnlyIfItRunsAndCountsItsReceivers(t *testing.T) {
	withDistantSubscribers(t, func(t *testing.T, c *Cluster) {
		s := c.Subscribe("west-1", "SUBSCRIBE", "freed")
		defer s.Close()
		writer := c.Client(followerInEast(c))
		defer writer.Close()
		writer.run("WATCH k", "SET k 1", "MULTI", "INCR k", "PUBLISH freed aborted", "EXEC", "PUBLISH freed plain")
		writer.run("MULTI", "PUBLISH nobody x", "INCR k", "PUBLISH freed logged")
		if got := writer.Do("EXEC").Elems; len(got) != 3 || got[0].Int != 0 || got[1].Int != 2 || got[2].Int != 1 {
			t.Errorf("EXEC = %v, want 0, 2 and 1", got)
		}
		wantMessages(t, s, "freed plain", "freed logged") // so no later PUBLISH can overtake it
	})
}

func TestTransactionsMessageFollowsItsClientsEarlierOne(t *testing.T) {
	withDistantSubscribers(t, func(t *testing.T, c *Cluster) {
		writer, s := c.Client(followerInEast(c)), c.Subscribe("west-1", "SUBSCRIBE", "freed")
		defer writer.Close()
		defer s.Close()
		writer.run("SET lock 1")
		time.Sleep(time.Second)
		c.Net.Delay(followerInEast(c), "west-1", 200*time.Millisecond) // slower than the path through the leader
		writer.run("PUBLISH freed first", "MULTI", "DEL lock", "PUBLISH freed second", "EXEC")
		wantMessages(t, s, "freed first", "freed second")
	})
}

func TestNodeCatchesUpAfterAPartitionOrClosesItsSubscribers(t *testing.T) {
	withDistantSubscribers(t, func(t *testing.T, c *Cluster) {
		writer := c.Client(c.Leader("east"))
		defer writer.Close()
		writer.run("SET lock 1") // the group's first write gives the nodes their cursors
		time.Sleep(time.Second)
		for lost, padding := range []string{"", strings.Repeat("x", 1<<20)} {
			s := c.Subscribe("west-1", "SUBSCRIBE", "freed")
			c.Net.Isolate("west-1")
			var want []string
			for i := range 12 {
				writer.Do("EVAL", "redis.call('publish', 'freed', ARGV[1]); redis.call('publish', 'other', ARGV[2])",
					"1", "lock", fmt.Sprint(i), padding)
				want = append(want, fmt.Sprint("freed ", i))
				time.Sleep(time.Second)
			}
			c.Net.HealAll()
			time.Sleep(10 * time.Second)
			if got := s.Got(); lost == 0 {
				wantMessages(t, s, want...)
			} else if len(got) == len(want) || !slices.Equal(got, want[:len(got)]) {
				t.Errorf("beyond the bound, the subscriber has got %q, want nothing after the gap", got)
			}
			if n := writer.Do("PUBSUB", "NUMSUB", "freed").Elems[1].Int; n != int64(1-lost) {
				t.Errorf("%d subscribers after %d gaps", n, lost)
			}
			if want := fmt.Sprintf("messages_lost:%d\r", lost); !strings.Contains(writer.Do("INFO", "everything").Str, want) {
				t.Errorf("INFO lacks %q", want)
			}
			s.Close()
		}
	})
}

func TestLeaderFromASnapshotClosesOnlySubscribersThatMissedAMessage(t *testing.T) {
	for _, missed := range []bool{false, true} {
		t.Run(fmt.Sprint("missed=", missed), func(t *testing.T) {
			t.Parallel()
			withSetup(t, func(c *Cluster) {
				c.Limits = func(l *group.Limits) { l.SnapshotInterval = time.Second }
			}, func(t *testing.T, c *Cluster) {
				writer, successor := c.Client(c.Leader("east")), followerInEast(c)
				defer writer.Close()
				c.WaitLevel(writer)
				publish := func(payload string) {
					writer.Do("EVAL", "return redis.call('publish', 'freed', ARGV[1])", "1", "lock", payload)
					time.Sleep(time.Second)
				}
				s := c.Subscribe("west-1", "SUBSCRIBE", "freed")
				defer s.Close()
				publish("first")
				c.Net.Isolate("west-1")
				time.Sleep(10 * time.Second) // an open connection would deliver the message after the partition
				if missed {
					publish("missed")
				}
				writer.run("SET other 1")
				time.Sleep(2 * time.Second) // for a snapshot
				c.Stop(successor)
				c.Start(successor)
				c.WaitReady(successor)
				c.Transfer("east", successor)
				time.Sleep(time.Second) // a deposed leader sends until it has applied an entry of its successor
				c.Net.HealAll()
				time.Sleep(10 * time.Second)

				if n := writer.Do("PUBSUB", "NUMSUB", "freed").Elems[1].Int; (n == 0) != missed {
					t.Errorf("%d subscribers remain", n)
				}
				publish("last")
				if missed {
					wantMessages(t, s, "freed first")
				} else {
					wantMessages(t, s, "freed first", "freed last")
				}
			}, Region{"east", 3}, Region{"west", 1})
		})
	}
}

func TestReplayedLogYieldsNoEventsFromBeforeTheyWereEnabled(t *testing.T) {
	withDistantSubscribers(t, func(t *testing.T, c *Cluster) {
		admin, follower := c.Client("west-1"), followerInEast(c)
		defer admin.Close()
		admin.run("SET old 1", "CONFIG SET notify-keyspace-events E$")
		s := c.Subscribe("west-1", "SUBSCRIBE", "__keyevent@0__:set")
		defer s.Close()
		c.Stop(follower)
		c.Start(follower)
		c.WaitReady(follower)
		c.Transfer("east", follower)
		admin.run("SET new 1")
		time.Sleep(time.Second)
		wantMessages(t, s, "__keyevent@0__:set new")
	})
}
