package integration

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// splitRTT is the round-trip time between the regions in withSplitBrain.
const splitRTT = 60 * time.Millisecond

// withSplitBrain runs test in a cluster whose keys are all in group east, led by east-1. split partitions the
// regions, and recovers the groups system and east in the west, while the east keeps serving.
func withSplitBrain(t *testing.T, test func(t *testing.T, c *Cluster, west *Client, split func())) {
	withCluster(t, func(t *testing.T, c *Cluster) {
		c.Net.Latency("east", "west", splitRTT)
		west := c.Client("west-1")
		defer west.Close()
		c.WaitLevel(west)
		c.Transfer("east", "east-1")
		test(t, c, west, func() {
			c.CheckDigests()
			c.Net.Cut("east", "west")
			c.Recover(west, "system")
			c.Recover(west, "east")
			c.Wait("the recovered group to accept writes", func() bool { return west.Do("SET", "recovered", "1").Str == "OK" })
		})
	}, twoByTwo...)
}

// The replaced leader keeps executing scripts while the partition heals. Every message, keyspace event and
// invalidation on the recovered side must be that of a write in the recovered state.
func TestRecoveredNodesIgnoreNotificationsOfReplacedLeader(t *testing.T) {
	t.Parallel()
	withSplitBrain(t, func(t *testing.T, c *Cluster, west *Client, split func()) {
		west.MustDo("CONFIG", "SET", "notify-keyspace-events", "E$")
		tracking, east := c.Client("west-1"), c.Client("east-1")
		defer tracking.Close()
		defer east.Close()
		tracking.MustDo("HELLO", "3")
		tracking.MustDo("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "key:")
		var invalidated []string
		invalidations := func() []string {
			for v := tracking.Do("PING"); v.Kind == resp.Push; v, _ = tracking.Next() {
				for _, key := range v.Elems[1].Elems {
					invalidated = append(invalidated, key.Str)
				}
			}
			return invalidated
		}
		write := func(key string) resp.Value {
			return east.Do("EVAL", "redis.call('SET', KEYS[1], 1) return redis.call('PUBLISH', 'written', KEYS[1])", "1", key)
		}

		split()
		messages := c.Subscribe("west-1", "SUBSCRIBE", "written")
		events := c.Subscribe("west-2", "SUBSCRIBE", "__keyevent@0__:set")
		defer messages.Close()
		defer events.Close()
		if v := write("key:lost"); v.IsError() {
			t.Fatalf("EVAL on the replaced leader = %+v, want it to succeed", v)
		}
		stop := repeat(5*time.Millisecond, func() { write(fmt.Sprint("key:", time.Now().UnixMilli())) })
		time.Sleep(time.Second) // notifications queue up for the west
		c.Net.HealAll()
		c.Wait("the east to adopt the recovered state", func() bool { return west.Do("DBSIZE").Int > 1 })
		stop()

		for channel, got := range map[string]func() []string{"message": messages.Got, "keyspace event": events.Got, "invalidation": invalidations} {
			c.Wait("the "+channel+" of a write in the recovered state", func() bool {
				write("key:last")
				return slices.ContainsFunc(got(), func(m string) bool { return strings.HasSuffix(m, "key:last") })
			})
			var lost []string
			for _, m := range got() {
				if i := strings.Index(m, "key:"); i >= 0 && west.Do("EXISTS", m[i:]).Int == 0 {
					lost = append(lost, m[i:])
				}
			}
			if len(lost) > 0 {
				t.Errorf("the recovered side got a %s for %d writes that it does not have, first %s", channel, len(lost), lost[0])
			}
		}
	})
}

func TestRecoveryClosesSubscribers(t *testing.T) {
	t.Parallel()
	withSplitBrain(t, func(t *testing.T, c *Cluster, west *Client, split func()) {
		s := c.Subscribe("west-2", "SUBSCRIBE", "written")
		defer s.Close()
		west.MustDo("EVAL", "return redis.call('PUBLISH', 'written', 'first')", "1", "k")
		c.Wait("the message", func() bool { return len(s.Got()) > 0 })
		split()
		local := c.Client("west-2")
		defer local.Close()
		c.Wait("the subscriber to be closed", func() bool {
			return strings.Contains(local.Do("INFO", "stats").Str, "pubsub_channels:0\r")
		})
	})
}

// A message from the west, or the end of the subscription, proves that east-1 has heard from a node that knows of the
// recovery. From then on, it must serve only the recovered state.
func TestReplacedLeaderStopsAtFirstContactWithRecoveredNode(t *testing.T) {
	t.Parallel()
	withSplitBrain(t, func(t *testing.T, c *Cluster, west *Client, split func()) {
		listener, east, publisher := c.Client("east-1"), c.Client("east-1"), c.Client("west-1")
		defer listener.Close()
		defer east.Close()
		defer publisher.Close()
		listener.MustDo("SUBSCRIBE", "contact")
		split()
		if v := east.Do("SET", "recovered", "100"); v.Str != "OK" {
			t.Fatalf("SET on the replaced leader = %+v, want OK", v)
		}
		defer repeat(5*time.Millisecond, func() { publisher.Do("PUBLISH", "contact", "hello") })()
		c.Net.HealAll()
		listener.SetDeadline(time.Now().Add(time.Minute))
		if _, err := listener.Next(); err != nil && !errors.Is(err, io.EOF) { // the node may close it first
			t.Fatal(err)
		}
		var v resp.Value
		c.Wait("east-1 to execute INCR", func() bool {
			v = east.Do("INCR", "recovered")
			return !strings.HasPrefix(v.Str, "CLUSTERDOWN") // not applied: its other connections may still be down
		})
		if v.Int != 2 {
			t.Errorf("INCR after the first contact = %+v, want 2, from the recovered state", v)
		}
		if v := west.Do("GET", "recovered"); v.Str != "2" {
			t.Errorf("GET on the recovered side = %+v, want 2", v)
		}
	})
}

// Unlike a script's messages, those of a transaction are sent by its client's node, and can wait there for a
// connection until the partition heals.
func TestRecoveredNodesIgnoreMessagesOfLostTransactions(t *testing.T) {
	t.Parallel()
	withSplitBrain(t, func(t *testing.T, c *Cluster, west *Client, split func()) {
		east := c.Client("east-1")
		defer east.Close()
		write := func(key string) {
			east.TryPipeline([][]string{{"MULTI"}, {"PUBLISH", "written", key}, {"SET", key, "1"}, {"EXEC"}})
		}
		split()
		messages := c.Subscribe("west-1", "SUBSCRIBE", "written")
		defer messages.Close()
		stop := repeat(5*time.Millisecond, func() { write(fmt.Sprint("key:", time.Now().UnixMilli())) })
		time.Sleep(2 * time.Second) // messages queue up for the west
		c.Net.HealAll()
		c.Wait("the east to adopt the recovered state", func() bool { return west.Do("DBSIZE").Int > 1 })
		stop()
		c.Wait("the message of a transaction in the recovered state", func() bool {
			write("key:last")
			return slices.ContainsFunc(messages.Got(), func(m string) bool { return strings.HasSuffix(m, "key:last") })
		})
		for _, m := range messages.Got() {
			if i := strings.Index(m, "key:"); i >= 0 && west.Do("EXISTS", m[i:]).Int == 0 {
				t.Errorf("the recovered side got a message for %s, which it does not have", m[i:])
				break
			}
		}
	})
}
