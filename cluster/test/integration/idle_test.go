package integration

import (
	"context"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"
)

// countingNetwork counts the writes to the connections that a node dials. Each is a request.
type countingNetwork struct {
	network
	writes *atomic.Int64
}

func (n countingNetwork) Dial(ctx context.Context, addr string) (net.Conn, error) {
	c, err := n.network.Dial(ctx, addr)
	if err != nil {
		return nil, err
	}
	return countingConn{c, n.writes}, nil
}

type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// Per second, the 10 voting followers get 67 heartbeats and the 10 others 33, with 10 commit notices among them.
// Sentinels send 96 polls, and the nodes about 50 other requests: for disk space, clocks, charts and hellos.
//
//test:long
func TestIdleClusterSendsFewRequests(t *testing.T) {
	t.Parallel()
	var writes atomic.Int64
	withSetup(t, func(c *Cluster) {
		c.Configure, c.Network = sentinelOn, func(n network) network { return countingNetwork{n, &writes} }
	}, func(t *testing.T, c *Cluster) {
		const seconds, limit = 10, 280
		time.Sleep(10 * time.Second)
		writes.Store(0)
		time.Sleep(seconds * time.Second)
		rate := writes.Load() / seconds
		t.Logf("%d requests a second", rate)
		if rate > limit {
			t.Errorf("want at most %d", limit)
		}
	}, Region{"a", 3}, Region{"b", 3}, Region{"c", 3})
}

// The next leader is among the nodes that an idle sentinel polls only once a second.
func TestIdleSentinelsNameANewLeaderImmediately(t *testing.T) {
	t.Parallel()
	withConfig(t, sentinelOn, func(t *testing.T, c *Cluster) {
		for _, fault := range []struct {
			name        string
			begin, undo func(leader string)
		}{
			{"transfer", func(leader string) { c.Transfer("solo", c.namesExcept(leader)[0]) }, func(string) {}},
			{"crash", c.Crash, c.Start},
			{"partition", c.PartitionFromPeers, func(string) { c.Net.HealAll() }},
		} {
			time.Sleep(20 * time.Second)
			old := c.awaitMaster("mymaster", "solo", c.Names()...)
			fault.begin(old)
			c.Wait("a new leader", func() bool { return !slices.Contains([]string{"", old}, c.Leader("solo")) })
			elected := time.Now()
			c.awaitMaster("mymaster", "solo", c.namesExcept(old)...)
			if time.Since(elected) > 20*time.Millisecond {
				t.Errorf("after a %s, the sentinels named the leader %v late", fault.name, time.Since(elected))
			}
			fault.undo(old)
		}
	}, Region{"solo", 3})
}
