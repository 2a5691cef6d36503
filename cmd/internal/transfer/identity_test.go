package transfer_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"phonond/cmd/internal/transfer"
	"phonond/scripts/harness/proctest"
)

// movingName returns a server whose new connections lead to after, once a command has been sent to before.
func movingName(before, after, command string) transfer.Server {
	var moved atomic.Bool
	dial := func(context.Context, string, string) (net.Conn, error) {
		if moved.Load() && after == "" {
			return nil, &net.DNSError{IsTemporary: true}
		}
		if moved.Load() {
			return net.Dial("tcp", after)
		}
		conn, err := net.Dial("tcp", before)
		return spy{conn, func(sent []byte) { moved.CompareAndSwap(false, bytes.Contains(sent, []byte(command))) }}, err
	}
	return transfer.Server{Open: func(db int, greet transfer.ConnectHook) *redis.Client {
		return redis.NewClient(&redis.Options{
			DB: db, Protocol: 2, PoolSize: 1, MaxRetries: -1, ReadTimeout: proctest.Timeout, OnConnect: greet, Dialer: dial,
		})
	}}
}

func TestCopyFailsIfNameHasMoved(t *testing.T) {
	t.Parallel()
	from, to, other := proctest.RunRedis(t), proctest.RunRedis(t), proctest.RunRedis(t)
	pipe(t, dial(t, from), [][]string{{"set", "a", "1"}})
	nodes := startCluster(t, proctest.Region{Name: "a", Nodes: 2}).Nodes()
	stranger := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0]
	cluster := func(after *proctest.Node) transfer.Server {
		s := movingName(nodes[0].Addr(), after.Addr(), "restore")
		s.ID = "cluster"
		return s
	}
	for name, tt := range map[string]struct {
		from, to transfer.Server
		want     error
	}{
		"the source":         {movingName(from, other, "scan"), serverAt(to), transfer.ErrRestarted},
		"the target":         {serverAt(from), movingName(to, other, "restore"), transfer.ErrRestarted},
		"another cluster":    {serverAt(from), cluster(stranger), transfer.ErrRestarted},
		"another node":       {serverAt(from), cluster(nodes[1]), nil},
		"the resolver fails": {movingName(from, "", "scan"), serverAt(to), nil},
	} {
		if _, err := transfer.New(transfer.Options{From: tt.from, To: tt.to}).Run(t.Context()); !errors.Is(err, tt.want) {
			t.Errorf("%s: error = %v, want %v", name, err, tt.want)
		}
	}
}
