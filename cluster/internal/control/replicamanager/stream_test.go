package replicamanager

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/test/simnet"
	"phonond/scripts/harness/virtualtime"
)

// blackhole is a network on which every dial hangs.
type blackhole struct{ transport.Network }

func (blackhole) Dial(ctx context.Context, _ string) (net.Conn, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// A partitioned replica dials every other node once a second to request votes. Without a short dial timeout, a
// real partition left 150 sockets open.
func TestRaftDialTimesOutQuickly(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		m, err := transport.New(transport.Config{
			Network: blackhole{simnet.New().Host("a", "east")}, Addr: "a:1", Log: slog.New(slog.DiscardHandler),
			Self:    identity.Node{ClusterName: "c", Region: "east", Node: "a"},
			Resolve: func(string) (string, bool) { return "b:1", true },
		})
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		s := newStream(m, func(context.Context, string) error { return nil }, "a", "east", "a")
		dial := func(wanted time.Duration) {
			start := time.Now()
			if _, err := s.Dial("b", 10*time.Second); err == nil {
				t.Error("Dial succeeded, want an error")
			}
			if took := time.Since(start); took != wanted {
				t.Errorf("Dial took %v, want %v", took, wanted)
			}
		}
		dial(raftDialTimeout)
		time.AfterFunc(time.Second, func() { s.Close() })
		dial(time.Second) // Close aborts the dial
	})
}
