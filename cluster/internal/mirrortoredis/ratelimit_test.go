package mirrortoredis

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
)

// A standby node must not take over during a slow copy, or no writer would ever finish the value.
//
//test:long
func TestStandbyDoesNotReplaceMirrorWriterDuringSlowLargeCopy(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	c := newCluster(t)
	c.do(0, "SET", "n.1", "1")
	slow := Target{Addresses: []string{addr}, RateLimit: 15}
	a, ra := c.start("a", slow)
	await(t, "the first copy", func() bool { return target.Exists(t.Context(), "n.1").Val() == 1 })
	b, rb := c.start("b", slow)

	c.do(0, "SET", "large.1", strings.Repeat("x", 12*startByteLimit))
	ra.follow(0)
	began := time.Now()
	await(t, "the large value", func() bool {
		c.do(0, "SET", "n.1", "2")
		ra.follow(0)
		rb.follow(0)
		if s := b.Status()[0]; s.Role == Writer {
			t.Fatalf("b has taken over after %v", time.Since(began))
		}
		s := a.Status()[0]
		if time.Since(began) > takeoverTimeout && target.Exists(t.Context(), "large.1").Val() == 0 &&
			s.LagMs < takeoverTimeout.Milliseconds()/2 {
			t.Fatalf("status of a during the copy = %+v, want it to show lag", s)
		}
		return target.Exists(t.Context(), "large.1").Val() == 1
	})
	if took := time.Since(began); took < takeoverTimeout {
		t.Errorf("invalid setup: the copy took only %v, less than the takeover timeout", took)
	}
}

// The rate-limit pause after a transaction may exceed the takeover timeout.
//
//test:long
func TestStandbyDoesNotReplaceMirrorWriterPausedByRateLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	c := newCluster(t)
	slow := Target{Addresses: []string{addr}, RateLimit: 20}
	_, ra := c.start("a", slow)
	await(t, "the first cursor", func() bool { return target.DBSize(t.Context()).Val() == 1 })
	b, rb := c.start("b", slow)
	for i := range 2 * pageSize {
		c.do(0, "SET", fmt.Sprintf("k.%d", i), "1")
	}
	ra.follow(0)
	rb.follow(0)
	await(t, "all keys", func() bool {
		if s := b.Status()[0]; s.Role == Writer {
			t.Fatal("b has taken over")
		}
		return target.DBSize(t.Context()).Val() == 2*pageSize+1
	})
}

// The connection drops during a rate-limit pause. The preceding transaction was executed, so the mirror need
// not scan the database for missed changes.
func TestMirrorDoesNotRescanAfterDisconnectDuringRateLimitPause(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	c := newCluster(t)
	c.began = c.began.Add(-time.Second) // the first entry sets the clock
	c.do(0, "DEL", "no.key")
	m, r := c.start("a", Target{Addresses: []string{addr}, RateLimit: 10})
	await(t, "the first comparison", func() bool { s := m.Status()[0]; return s.State == OK && s.Resyncs == 1 })
	members := []string{"SADD", "set.1"}
	for i := range 12_000 { // the mirror sends these as 24 commands, which take over two seconds at the rate limit
		members = append(members, fmt.Sprint(i))
	}
	c.do(0, members...)
	r.follow(0)
	await(t, "the set", func() bool { return target.Exists(t.Context(), "set.1").Val() == 1 })
	target.ClientKillByFilter(t.Context(), "TYPE", "normal")
	await(t, "the lost connection", func() bool { return m.Status()[0].ErrorMs >= 0 })
	await(t, "the reconnect", func() bool { s := m.Status()[0]; return s.State == OK && s.Waiting == 0 })
	if s := m.Status()[0]; s.Resyncs != 1 {
		t.Errorf("status = %+v, want exactly one resync", s)
	}
}
