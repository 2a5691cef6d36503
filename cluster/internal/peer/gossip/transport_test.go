package gossip_test

import (
	"log/slog"
	"net"
	"testing"
	"time"

	"phonond/cluster/internal/peer/gossip"
)

func TestIdleConnectionsAreBoundedAndDoNotShutPeersOut(t *testing.T) {
	const flood, limit = 120, 32
	start := func(id string, seeds ...string) *gossip.Gossip {
		g, err := gossip.Start(gossip.Config{
			Self: self(id, "us", 1), ClusterName: "test", BindAddr: "127.0.0.1:0", Log: slog.New(slog.DiscardHandler),
			Seeds: func() []string { return seeds }, RejoinInterval: 100 * time.Millisecond,
			WAN: true, // memberlist itself then closes an idle connection after 30 s
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { g.Stop() })
		return g
	}
	a := start("a")
	deadline := time.After(25 * time.Second)
	closed := make(chan struct{}, flood)
	for range flood {
		c, err := net.Dial("tcp", a.Addr())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		go func() {
			_, _ = c.Read(make([]byte, 1))
			closed <- struct{}{}
		}()
	}
	for open := flood; open > limit; open-- {
		select {
		case <-closed:
		case <-deadline:
			t.Fatalf("%d idle connections are open, want at most %d", open, limit)
		}
	}

	for b := start("b", a.Addr()); len(b.Members()) < 2; {
		select {
		case <-time.After(10 * time.Millisecond):
		case <-deadline:
			t.Fatal("a peer cannot join beside the idle connections")
		}
	}
}
