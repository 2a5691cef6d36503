package client

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client/clienttest"
)

// WithLock sends a single LockOptions to the node, and rejects two.
func TestWithLockTakesOptions(t *testing.T) {
	node := clienttest.Start(t, map[string]any{
		"SESSION.OPEN":  "session",
		"SESSION.CLOSE": 1,
		"LOCK.ACQUIRE":  []any{7, -1, 1},
		"LOCK.RELEASE":  0,
		"LOCK.RENEW":    1,
	})
	p := process(t, open(t, Config{Addrs: []string{node.Addr}}), ProcessOptions{})
	ran := false
	f := func(context.Context, *Lock) error { ran = true; return nil }
	if err := p.WithLock(t.Context(), "k", f, LockOptions{Shared: true, Meta: "report"}); err != nil || !ran {
		t.Errorf("WithLock: ran = %v, error %v; want true, nil", ran, err)
	}
	hasOptions := func(command string) bool { return strings.HasSuffix(command, "SHARED META report") }
	if !slices.ContainsFunc(node.Received(), hasOptions) {
		t.Errorf("node received %q, want the options SHARED META report", node.Received())
	}
	if err := p.WithLock(t.Context(), "k", f, LockOptions{}, LockOptions{}); !errors.Is(err, ErrConfig) {
		t.Errorf("WithLock with two options = %v, want ErrConfig", err)
	}
}

func TestCancelledWaitReturnsTheErrorOfItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	node := clienttest.Start(t, map[string]any{
		"SESSION.OPEN":  "session",
		"SESSION.CLOSE": 1,
		"LOCK.ACQUIRE": func(args []string) any {
			if !slices.Contains(args, "WAIT") {
				return nil
			}
			cancel()
			return clienttest.Never{}
		},
	})
	p := process(t, open(t, Config{Addrs: []string{node.Addr}}), ProcessOptions{})
	if _, err := p.Lock(ctx, "k", LockOptions{}); err != context.Canceled {
		t.Errorf("Lock = %v, want only context.Canceled", err)
	}
}

// subscriptionsUntil holds a lock on a fake node until that has received a command n times, and returns how often it
// has received SUBSCRIBE.
func subscriptionsUntil(t *testing.T, command string, n int, forbiddenPause time.Duration, replies map[string]any) int {
	t.Helper()
	maps.Copy(replies, map[string]any{
		"SESSION.OPEN":      "session",
		"SESSION.CLOSE":     1,
		"SESSION.KEEPALIVE": []any{3000, 0},
		"LOCK.ACQUIRE":      []any{7, -1, 1},
	})
	node := clienttest.Start(t, replies)
	p := process(t, open(t, Config{Addrs: []string{node.Addr}}), ProcessOptions{TTL: 3 * time.Second})
	p.forbiddenPause = forbiddenPause
	if _, err := p.Lock(t.Context(), "k", LockOptions{}); err != nil {
		t.Fatal(err)
	}
	count := func(command string) int { return strings.Count(strings.Join(node.Received(), " "), command) }
	for end := time.Now().Add(testTimeout); count(command) < n; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%s was sent %d times, want %d", command, count(command), n)
		}
	}
	return count("SUBSCRIBE")
}

const forbidden = clienttest.Error("NOPERM this user has no permissions")

func TestForbiddenSubscriptionIsNotRepeatedSoon(t *testing.T) {
	t.Parallel()
	// Three heartbeats take longer than the pause after other errors.
	replies := map[string]any{"SUBSCRIBE": forbidden}
	if n := subscriptionsUntil(t, "SESSION.KEEPALIVE", 3, forbiddenPause, replies); n != 1 {
		t.Errorf("%d subscriptions, want 1", n)
	}
}

func TestForbiddenSubscriptionIsRepeatedAfterAPause(t *testing.T) {
	t.Parallel()
	subscriptionsUntil(t, "SUBSCRIBE", 2, time.Millisecond, map[string]any{"SUBSCRIBE": forbidden})
}

func TestForbiddenPingKeepsTheSubscription(t *testing.T) {
	t.Parallel()
	replies := map[string]any{"SUBSCRIBE": []any{"subscribe", "__session__:session", 1}, "PING": forbidden}
	if n := subscriptionsUntil(t, "PING", 3, forbiddenPause, replies); n != 1 {
		t.Errorf("%d subscriptions, want 1", n)
	}
}

func TestUnansweredSubscriptionDoesNotDelayHeartbeats(t *testing.T) {
	t.Parallel()
	subscriptionsUntil(t, "SESSION.KEEPALIVE", 4, forbiddenPause, map[string]any{"SUBSCRIBE": clienttest.Never{}})
}

// Client.wait must not resend a blocking command after a disconnect; retrying is up to its caller.
func TestBlockingAcquireIsNotResentAfterDisconnect(t *testing.T) {
	node := clienttest.Start(t, nil, clienttest.Drop("LOCK.ACQUIRE", 1))
	c := open(t, Config{Addrs: []string{node.Addr}})
	_, err := c.wait(t.Context(), "LOCK.ACQUIRE", "k", "owner", 1000, "WAIT", 0)
	if !errors.Is(err, ErrUnknownOutcome) || len(node.Received()) != 1 {
		t.Errorf("wait = %v after sending %q, want ErrUnknownOutcome and no retry", err, node.Received())
	}
}

// Go's monotonic clock stops during a suspension, but the cluster's does not. The client must notice that the
// TTL of the lock or session has passed.
func TestLockIsLostIfTTLPassesDuringSuspend(t *testing.T) {
	for what, o := range map[string]LockOptions{"session": {}, "lock": {TTL: time.Minute}} {
		t.Run(what, func(t *testing.T) {
			t.Parallel()
			var slept atomic.Int64
			c := open(t, Config{Addrs: []string{lockNode(t, []any{7, -1, 1}).Addr}})
			c.asleep = func() time.Duration { return time.Duration(slept.Load()) }
			ttl := MaxSessionTTL
			if what == "session" {
				ttl = time.Minute
			}
			l, err := process(t, c, ProcessOptions{TTL: ttl}).Lock(t.Context(), "k", o)
			if err != nil {
				t.Fatal(err)
			}
			slept.Store(int64(time.Hour))
			// The limit is shorter than the heartbeat interval, so no heartbeat can be what detects the loss.
			defer timeLimit(t, 3*time.Second)()
			select {
			case <-l.Context().Done():
			case <-time.After(testTimeout):
				t.Error("lock context is still live after a one-hour suspension")
			}
		})
	}
}
