package client

import (
	"testing"
	"time"

	"phonond/client/clienttest"
)

// SESSION.INFO takes long for the references of a large cache.
func TestSlowSearchForOrphansDoesNotCostTheSession(t *testing.T) {
	t.Parallel()
	node := clienttest.Start(t, map[string]any{
		"SESSION.OPEN":      "session",
		"SESSION.KEEPALIVE": []any{60000, 0},
		"SESSION.CLOSE":     1,
		"SESSION.INFO":      clienttest.Never{},
	})
	p := process(t, open(t, Config{Addrs: []string{node.Addr}}), ProcessOptions{TTL: time.Minute})
	validUntil := func() time.Time {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.validUntil
	}
	before := validUntil()
	p.scheduleOrphanScan()
	received(t, node, "SESSION.INFO")
	if !validUntil().After(before) {
		t.Errorf("the keepalive has not extended the session; the node has received %q", node.Received())
	}
}

// After a failure, a heartbeat may have most of the TTL to connect.
func TestSlowSearchForOrphansLeavesTimeForTheNextHeartbeat(t *testing.T) {
	const ttl = 6 * time.Second
	p := &Process{o: ProcessOptions{TTL: ttl}}
	if got := p.reconcileTimeout(ttl * 3 / 4); got != ttl/3 {
		t.Errorf("the search may take %v of a TTL of %v, want a third", got, ttl)
	}
}
