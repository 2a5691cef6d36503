package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// scriptPublish publishes from a script, and returns the count that the script saw.
func (c *Client) scriptPublish(command, channel string) int64 {
	return c.Do("EVAL", "return redis.call(ARGV[1], ARGV[2], 'x')", "0", command, channel).Int
}

// TestPublishCountsWithoutRoundTrip changes subscriptions on a distant node, and publishes through every node
// right after the reply.
func TestPublishCountsWithoutRoundTrip(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		const rtt = 60 * time.Millisecond
		c.Net.Latency("east", "west", rtt)
		time.Sleep(2 * time.Second) // nodes exchange their tables after they are ready
		expect := func(command, channel string, want int64) {
			t.Helper()
			for _, name := range c.Names() {
				client := c.Client(name)
				began := time.Now()
				got := []int64{client.Do(command, channel, "x").Int, client.run("MULTI", command+" "+channel+" x", "EXEC").Elems[0].Int}
				if took := time.Since(began); took > rtt/50 {
					t.Errorf("%s through %s took %v", command, name, took)
				}
				got = append(got, client.scriptPublish(command, channel))
				if !slices.Equal(got, []int64{want, want, want}) {
					t.Errorf("%s %s through %s counted %v alone, in a transaction and in a script, want %d", command, channel, name, got, want)
				}
				client.Close()
			}
		}
		for _, tc := range []struct{ subscribe, topic, publish, channel string }{
			{subscribe: "SUBSCRIBE", topic: "a", publish: "PUBLISH", channel: "a"},
			{subscribe: "SSUBSCRIBE", topic: "a", publish: "SPUBLISH", channel: "a"},
			{subscribe: "PSUBSCRIBE", topic: "b*", publish: "PUBLISH", channel: "bc"},
		} {
			expect(tc.publish, tc.channel, 0)
			near, far := c.Subscribe("east-1", tc.subscribe, tc.topic), c.Subscribe("west-2", tc.subscribe, tc.topic)
			defer near.Close()
			defer far.Close()
			expect(tc.publish, tc.channel, 2)
			c.Wait("all messages", func() bool { return len(far.Got()) >= 3*len(c.Names()) && len(near.Got()) >= 3*len(c.Names()) })
		}

		// Enough channels for replies that would otherwise be sent in several parts.
		many := make([]string, 4000)
		for i := range many {
			many[i] = fmt.Sprint("channel-", i)
		}
		client, observer := c.Client("west-1"), c.Client("east-2")
		defer observer.Close()
		for want, command := range slices.Backward([]string{"UNSUBSCRIBE", "SUBSCRIBE"}) {
			began := time.Now()
			client.Pipeline(append([]string{command}, many[2:]...))
			for range many[3:] {
				client.Next()
			}
			client.Pipeline([]string{command, many[0]}, []string{command, many[1]})
			if took := time.Since(began); took > 2*rtt+rtt/2 {
				t.Errorf("one long %s and a pipeline took %v, want a round trip each", command, took)
			}
			if got := observer.Do("PUBLISH", many[1], "x").Int; got != int64(want) {
				t.Errorf("PUBLISH after %s = %d, want %d", command, got, want)
			}
			if want == 1 {
				client.Next() // the message
			}
		}
		client.Do("SUBSCRIBE", "last")
		client.Close()
		c.Wait("the closed connection to be uncounted", func() bool { return observer.Do("PUBLISH", "last", "x").Int == 0 })
	}, twoByTwo...)
}

// TestSubscriptionPrecedesPipelinedCommands checks that a script, which runs on the leader, sees a subscription
// that has not been confirmed yet.
func TestSubscriptionPrecedesPipelinedCommands(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		time.Sleep(2 * time.Second) // nodes exchange their tables after they are ready
		for _, name := range c.Names() {
			client := c.Client(name)
			client.run("HELLO 3")
			if v := client.run("SUBSCRIBE "+name, "EVAL return(redis.call('PUBLISH',ARGV[1],'x')) 0 "+name); v.Int != 1 {
				t.Errorf("the script through %s returned %+v, want 1", name, v)
			}
			client.Close()
		}
	}, Region{"solo", 3})
}

// TestSubscribersOfJoinedAndDeadNode subscribes on a node as soon as it has joined, and then crashes it.
func TestSubscribersOfJoinedAndDeadNode(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		old, names := c.Subscribe("solo-2", "SUBSCRIBE", "news"), c.Names()
		defer old.Close()
		c.Add("solo-4", "solo")
		c.Start("solo-4")
		c.Wait("the node to start", func() bool {
			client := c.Client("solo-4")
			defer client.Close()
			return client.Do("PING").Str == "PONG"
		})
		joined := c.Subscribe("solo-4", "SUBSCRIBE", "news")
		defer joined.Close()
		for _, name := range c.Names() {
			client := c.Client(name)
			if v := client.Do("PUBLISH", "news", name); v.Int != 2 {
				t.Errorf("PUBLISH through %s = %+v, want 2", name, v)
			}
			client.Close()
		}
		c.Wait("a message from each node", func() bool {
			return strings.Count(strings.Join(append(joined.Got(), old.Got()...), " "), "solo") == 2*len(c.Names())
		})
		c.Crash("solo-4")
		client := c.Client(names[0])
		defer client.Close()
		time.Sleep(2 * time.Second) // nothing is published meanwhile, so no broadcast can fail
		if direct, script := client.Do("PUBLISH", "news", "x").Int, client.scriptPublish("PUBLISH", "news"); direct != 1 || script != 1 {
			t.Errorf("after the crash, PUBLISH counted %d, and %d in a script, want 1", direct, script)
		}
	}, Region{"solo", 3})
}
