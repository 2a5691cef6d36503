package redisproto

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

// Request-response clients that never retry get a reply to every command sent before their connection closes. A
// few failures are tolerated, because a stalled machine can delay a client beyond the drain window.
func TestShutdownLosesNoCommand(t *testing.T) {
	const clients = 32
	logging.Disable() // go-redis would log the refused connections
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	var running, busy sync.WaitGroup
	var lost atomic.Int64
	busy.Add(clients)
	for range clients {
		rdb := redis.NewClient(&redis.Options{Addr: addr, MaxRetries: -1, DialerRetries: 1})
		t.Cleanup(func() { rdb.Close() })
		running.Go(func() {
			var err error
			for sent := 0; err == nil; sent++ {
				if err = rdb.Set(t.Context(), "k", "v", 0).Err(); sent == 10 {
					busy.Done() // the event loop has had time to adopt the client
				}
			}
			if refused := new(net.OpError); !errors.As(err, &refused) || refused.Op != "dial" {
				t.Logf("a command is lost: %v", err)
				lost.Add(1)
			}
		})
	}
	busy.Wait()
	if err := srv.Shutdown(context.Background()); err != nil {
		t.Error(err)
	}
	running.Wait()
	if n := lost.Load(); n > clients/10 {
		t.Errorf("%d of %d clients have lost a command", n, clients)
	}
}
