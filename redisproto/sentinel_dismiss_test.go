package redisproto

import (
	"strings"
	"testing"
	"time"
)

func dismissAll(time.Time) bool { return true }

func TestDismissedClientGetsItsRepliesFirst(t *testing.T) {
	s, addr := start(t, DefaultConfig(), newMemBackend())
	fresh, looped := dial(t, addr), dial(t, addr)
	for range 20 { // the event loop adopts it
		looped.exchange(cmd("SET", "k", "v"), "+OK\r\n")
	}
	s.DismissClients(dismissAll)
	for _, p := range []peer{fresh, looped} {
		p.exchange(strings.Repeat(cmd("SET", "k", "v"), 2), "+OK\r\n+OK\r\n")
		p.wantEnd()
	}
	s.DismissClients(nil)
	p := dial(t, addr)
	p.exchange(cmd("PING"), "+PONG\r\n")
	p.exchange(cmd("PING"), "+PONG\r\n")
}

func TestDismissedClientFinishesItsTransaction(t *testing.T) {
	s, addr := start(t, DefaultConfig(), newMemBackend())
	s.DismissClients(dismissAll)
	p := dial(t, addr)
	p.exchange(cmd("WATCH", "k"), "+OK\r\n")
	p.exchange(cmd("PING"), "+PONG\r\n")
	p.exchange(cmd("MULTI"), "+OK\r\n")
	p.exchange(cmd("SET", "k", "v"), "+QUEUED\r\n")
	p.exchange(cmd("DISCARD"), "+OK\r\n")
	p.wantEnd()
}

func TestOwnLibraryIsNotDismissed(t *testing.T) {
	s, addr := start(t, DefaultConfig(), newMemBackend())
	s.DismissClients(dismissAll)
	p := dial(t, addr)
	p.exchange(cmd("CLIENT", "SETINFO", "LIB-NAME", "redis-py(phonond)"), "+OK\r\n")
	p.exchange(cmd("PING"), "+PONG\r\n")
}

// Its cache would go stale unnoticed, because the connection that receives the invalidations stays open.
func TestClientThatRedirectsInvalidationsIsNotDismissed(t *testing.T) {
	s, addr := start(t, DefaultConfig(), newMemBackend())
	p := newClientSet(t, addr)
	p.runStep("s: SUBSCRIBE __redis__:invalidate")
	p.runStep("a: CLIENT TRACKING on redirect {s}")
	s.DismissClients(dismissAll)
	p.runStep("a: GET k")
	if got := p.runStep("a: SET k 1"); !strings.Contains(got, "key k") {
		t.Errorf("missing invalidation in %s", got)
	}
}
