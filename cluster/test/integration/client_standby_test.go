package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"phonond/client"
)

// TestLockWaitersSurviveClusterOutage makes all nodes unreachable for longer than the session TTL. A process
// that only waits for a lock has nothing to lose, and keeps waiting afterwards.
func TestLockWaitersSurviveClusterOutage(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		var clients []*client.Client
		defer func() { // close the clients before the cluster, so that go-redis has time to stop dialing
			for _, cl := range clients {
				cl.Close()
			}
		}()
		open := func() *client.Process {
			cl, p := c.openProcess(client.ProcessOptions{TTL: 3 * time.Second})
			clients = append(clients, cl)
			return p
		}
		key := c.keyIn("west")
		held, err := open().Lock(ctx, key, client.LockOptions{})
		if err != nil {
			t.Fatal(err)
		}
		got := make(chan *client.Lock, 2)
		for range 2 {
			standby := open()
			go func() {
				l, err := standby.Lock(ctx, key, client.LockOptions{})
				if err != nil {
					t.Errorf("a waiting Lock failed: %v", err)
				}
				got <- l
			}()
		}
		time.Sleep(time.Second)
		for _, name := range c.Names() {
			c.Net.Isolate(name)
		}
		time.Sleep(20 * time.Second)
		if why := context.Cause(held.Context()); !errors.Is(why, client.ErrSessionLost) {
			t.Errorf("cause of the holder's context = %v, want ErrSessionLost", why)
		}
		c.Net.HealAll()
		for range 2 {
			began := time.Now()
			l := <-got
			if l == nil {
				continue
			}
			if took := time.Since(began); took > 30*time.Second {
				t.Errorf("the next waiter got the lock after %v, want at most 30s", took)
			}
			if err := l.Unlock(ctx); err != nil {
				t.Error(err)
			}
		}
	}, twoByTwo...)
}
