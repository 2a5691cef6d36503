package integration

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/redisproto/resp"
)

// start sends a command in the background.
func (c *Client) start(args ...string) <-chan resp.Value {
	reply := make(chan resp.Value, 1)
	go func() {
		v, _ := c.Try(args...)
		reply <- v
	}()
	return reply
}

func TestBlockedEventsFailsWithoutQuorum(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		client := c.Client("east-1")
		defer client.Close()
		for _, block := range []string{"3000", "0"} {
			reply := client.start("EVENTS", "k", "FROM", "$", "BLOCK", block)
			time.Sleep(500 * time.Millisecond)
			c.PartitionFromPeers("east-1")
			if v := <-reply; !strings.HasPrefix(v.Str, "CLUSTERDOWN") {
				t.Errorf("EVENTS with BLOCK %s = %+v, want CLUSTERDOWN", block, v)
			}
			c.Net.HealAll()
			c.Wait("reads", func() bool { return !client.Do("GET", "k").IsError() })
		}
		if v := client.Do("EVENTS", "k", "FROM", "$", "BLOCK", "100"); len(v.Elems) != 2 || len(v.Elems[1].Elems) != 0 {
			t.Errorf("EVENTS that times out = %+v, want a cursor and no events", v)
		}
	}, Region{"east", 3})
}

func TestBlockedEventsReportsCompaction(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		reader, writer := c.Client("east-1"), c.Client("east-1")
		defer reader.Close()
		defer writer.Close()
		writer.MustDo("LOCK.ACQUIRE", "first", "owner", "60000")
		reply := reader.start("EVENTS", "k", "FROM", "$", "BLOCK", "5000")
		time.Sleep(100 * time.Millisecond)
		transaction := [][]string{{"MULTI"}}
		for i := range 17_000 { // more events than the journal holds
			transaction = append(transaction, []string{"LOCK.ACQUIRE", fmt.Sprint(i), "owner", "60000"})
		}
		writer.Pipeline(append(transaction, []string{"EXEC"})...)
		if v := <-reply; !strings.HasPrefix(v.Str, "COMPACTED") {
			t.Errorf("EVENTS = %+v, want COMPACTED", v)
		}
	}, Region{"east", 1})
}

// The connection breaks while the first attempt waits for its write intent, so the leader has both attempts at once.
func TestRetriedTransactionIsNotReportedAsAborted(t *testing.T) {
	t.Parallel()
	prepare := func(c *Cluster) { c.Net.Latency("east", "east", time.Millisecond) }
	withEverywhereKeys(t, prepare, func(t *testing.T, c *everywhereCluster) {
		leader, node := c.Leader("east"), c.follower()
		client, subscriber := c.connect(node), c.Subscribe(leader, "SUBSCRIBE", "news")
		defer subscriber.Close()
		script := []string{"EVAL", "redis.call('PUBLISH', 'news', 'x') return redis.call('INCR', KEYS[1])", "1", "config:n"}
		client.MustDo(script...)
		c.waitLocal("config:n")
		client.run("WATCH config:n", "MULTI")
		client.MustDo(script...)
		time.AfterFunc(10*time.Millisecond, func() { c.Net.Reset(leader, node) })
		reply := client.Do("EXEC")
		time.Sleep(time.Second)
		if n, messages := client.Do("GET", "config:n").Str, len(subscriber.Got()); len(reply.Elems) != 1 || n != "2" || messages != 2 {
			t.Errorf("EXEC = %+v, and then the counter is %s, with %d messages; want a reply, 2 and 2", reply, n, messages)
		}
	})
}

// Each switch between scripts and lock commands takes a round trip, and together they exceed the request timeout.
func TestLongPipelineOfScriptsAndLocksKeepsItsOrder(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		c.Net.Latency("east", "east", 50*time.Millisecond)
		client := c.Client(c.Leader("east"))
		defer client.Close()
		var commands [][]string
		for i := range 150 {
			key := fmt.Sprint("lock", i)
			commands = append(commands, []string{"LOCK.ACQUIRE", key, "owner", "60000"}, []string{"EVAL", "return redis.call('GET', KEYS[1])", "1", key})
		}
		for i, v := range client.Pipeline(commands...) {
			if i%2 == 0 && len(v.Elems) != 3 || i%2 == 1 && v.Str != "owner" {
				t.Fatalf("%q = %+v", commands[i], v)
			}
		}
	}, Region{"east", 3})
}

// A node's first attempt of BLPOP is stuck on its way to the leader. Another leader answers the call, and then the
// first is elected again, and receives that attempt.
func TestDelayedBlockingCallDoesNotRunAfterItsReply(t *testing.T) {
	t.Parallel()
	stall := new(stalledLink)
	withSetup(t, func(c *Cluster) { c.Network = stall.wrap }, func(t *testing.T, c *Cluster) {
		c.Transfer("east", "east-1")
		client := c.Client("east-3")
		defer client.Close()
		client.MustDo("RPUSH", "jobs", "first")
		client.MustDo("BLPOP", "jobs", "1") // registers the node's proposer id
		resume := stall.hold("delayed-jobs")
		reply := client.start("BLPOP", "delayed-jobs", "0.5")
		c.Wait("the stalled frame", stall.holding.Load)
		c.Transfer("east", "east-2")
		if v := <-reply; v.Kind != resp.NilArray {
			t.Fatalf("BLPOP = %+v, want nil", v)
		}
		c.Transfer("east", "east-1")
		home := c.Client("east-1")
		defer home.Close()
		home.MustDo("RPUSH", "delayed-jobs", "second")
		resume()
		time.Sleep(time.Second)
		if v := home.Do("LLEN", "delayed-jobs"); v.Int != 1 {
			t.Errorf("LLEN = %+v, want 1: the call that returned nil has taken the element", v)
		}
	}, Region{"east", 3})
}

// stalledLink delays one write, and everything after it on its connection, as a retransmission would.
type stalledLink struct {
	marker  atomic.Pointer[string] // the write that contains this text is delayed
	holding atomic.Bool
	resumed chan struct{}
}

func (s *stalledLink) hold(marker string) (resume func()) {
	s.resumed = make(chan struct{})
	s.marker.Store(&marker)
	return func() { close(s.resumed) }
}

func (s *stalledLink) wrap(n network) network { return stalledNetwork{n, s} }

type stalledNetwork struct {
	network
	link *stalledLink
}

func (n stalledNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return &stalledConn{Conn: c, link: n.link}, nil
}

type stalledConn struct {
	net.Conn
	link    *stalledLink
	stalled atomic.Bool
}

func (c *stalledConn) Write(b []byte) (int, error) {
	if marker := c.link.marker.Load(); marker != nil && bytes.Contains(b, []byte(*marker)) && !c.link.holding.Swap(true) {
		c.stalled.Store(true)
		go func(b []byte) {
			<-c.link.resumed
			c.Conn.SetWriteDeadline(time.Time{})
			c.Conn.Write(b)
			time.Sleep(100 * time.Millisecond)
			c.Conn.Close()
		}(bytes.Clone(b))
	}
	if c.stalled.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// Close leaves a stalled connection open, as the kernel does while it has data to send.
func (c *stalledConn) Close() error {
	if c.stalled.Load() {
		return c.SetReadDeadline(time.Now())
	}
	return c.Conn.Close()
}
