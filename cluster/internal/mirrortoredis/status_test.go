package mirrortoredis

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"syscall"
	"testing"

	"phonond/scripts/harness/proctest"
)

// logged is a log buffer that is safe for concurrent use.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logBuffer) count(s string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), s)
}

// An outage is logged once, although every reconnect succeeds and only the first write after it is rejected.
func TestTargetOutageIsLoggedOnce(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	target.Set(t.Context(), "somebodys.key", "1", 0)
	var log logBuffer
	c := newCluster(t)
	m, r := c.prepare("a", Target{Addresses: []string{addr}})
	m.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	m.Add(r, r.changes)
	await(t, "more attempts", func() bool {
		return callsOf(target.Info(t.Context(), "commandstats").Val(), "multi") >= 4 // one per dial
	})
	if told, over := log.count("cannot write to the mirror's target"), log.count("the mirror's target is available again"); told != 1 || over != 0 {
		t.Errorf("the outage was logged %d times, and its end %d times, want 1 and 0:\n%s", told, over, log.text.String())
	}
	target.Del(t.Context(), "somebodys.key")
	await(t, "the end of the outage", func() bool { return log.count("the mirror's target is available again") == 1 })
}

// closingServer returns the address of a server that closes each connection after talk.
func closingServer(t *testing.T, talk func(net.Conn)) string {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			conn, err := ln.Accept()
			if err != nil {
				return
			}
			talk(conn)
			_ = conn.Close()
		}
	}()
	return ln.Addr().String()
}

// Only one side uses TLS, or a client certificate is missing.
func TestDialErrorHintsAtTLSMisconfiguration(t *testing.T) {
	t.Parallel()
	// A Redis that expects TLS closes the connection on plaintext.
	closing := closingServer(t, func(conn net.Conn) { _, _ = conn.Read(make([]byte, 1)) })
	plain := proctest.RunRedis(t)
	hung := proctest.RedisFor(t)
	if err := hung.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		addr string
		tls  *tls.Config
		want string
	}{
		{closing, nil, "if this port accepts only TLS, set tls.enabled of the mirror"},
		{closing, &tls.Config{InsecureSkipVerify: true}, "if this port requires a client certificate, set tls.cert and tls.key of the mirror"},
		{plain, &tls.Config{InsecureSkipVerify: true}, "this port does not use TLS: correct the address, or unset tls.enabled of the mirror"},
		{hung.Addr, &tls.Config{InsecureSkipVerify: true}, "deadline exceeded"},
	} {
		target := Target{Addresses: []string{tt.addr}, TLS: tt.tls}
		if _, err := dialTo(context.Background(), &target, target.Addresses[0], "k"); err == nil || !strings.HasSuffix(err.Error(), tt.want) {
			t.Errorf("dial error = %v, want suffix %q", err, tt.want)
		}
	}
}

// The target sends an error and closes the connection before reading any command. The dial error must include
// that text.
func TestDialErrorIncludesServerCloseReason(t *testing.T) {
	t.Parallel()
	const says = "DENIED Redis is running in protected mode"
	closing := closingServer(t, func(conn net.Conn) { _, _ = conn.Write([]byte("-" + says + "\r\n")) })
	target := Target{Addresses: []string{closing}}
	for range 50 { // repeat, because the dial races with the server's close
		if _, err := dialTo(context.Background(), &target, target.Addresses[0], "k"); err == nil || !strings.HasSuffix(err.Error(), says) {
			t.Fatalf("dial error = %v, want suffix %q", err, says)
		}
	}
}

// The status shows lag until the initial copy to a new target has finished.
func TestMirrorReportsLagUntilInitialCopyFinishes(t *testing.T) {
	t.Parallel()
	const keys = 2000
	c := newCluster(t)
	for i := range keys {
		c.do(i%2, "SET", fmt.Sprint("k.", i), "1")
	}
	m, r := c.prepare("a", Target{Addresses: []string{proctest.RunRedis(t)}, RateLimit: 2000})
	r.follow(0)
	r.changes.Restart(r.machine) // empty the change list, as a snapshot restore does
	m.Add(r, r.changes)
	await(t, "a part of the keys", func() bool {
		s := m.Status()[0]
		return s.State == Resync && s.Waiting > 0 && s.Waiting < keys && s.LagEntries == keys && s.LagMs > 0
	})
	await(t, "the copy to catch up", func() bool {
		s := m.Status()[0]
		return s.State == OK && s.Waiting == 0 && s.LagEntries == 0 && s.LagMs == 0
	})
}
