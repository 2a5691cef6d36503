package mirror

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"

	"phonond/scripts/harness/proctest"
)

// logged is a log that can be read while it is written.
type logged struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logged) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logged) count(s string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), s)
}

// TestAnOutageIsLoggedOnce: the target can be reached each time, and refuses only the writes that
// follow.
func TestAnOutageIsLoggedOnce(t *testing.T) {
	t.Parallel()
	addr := proctest.RunRedis(t)
	target := connect(t, addr)
	target.Set(t.Context(), "somebodys.key", "1", 0)
	var log logged
	c := newCluster(t)
	m, r := c.prepare("a", Target{Addresses: []string{addr}})
	m.cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	m.Add(r, r.changes)
	await(t, "more attempts", func() bool {
		n := 0
		_, scans, _ := strings.Cut(target.Info(t.Context(), "commandstats").Val(), "cmdstat_scan:calls=")
		_, _ = fmt.Sscanf(scans, "%d", &n)
		return n >= 4
	})
	if told, over := log.count("cannot write to the mirror's target"), log.count("the mirror works again"); told != 1 || over != 0 {
		t.Errorf("the outage was logged %d times, and its end %d times:\n%s", told, over, log.text.String())
	}
	target.Del(t.Context(), "somebodys.key")
	await(t, "the end of the outage", func() bool { return log.count("the mirror works again") == 1 })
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

// TestErrorsOfTLSAreExplained: only one side uses TLS, or a certificate is missing.
func TestErrorsOfTLSAreExplained(t *testing.T) {
	t.Parallel()
	// A Redis that expects TLS closes the connection after other data.
	closing := closingServer(t, func(conn net.Conn) { _, _ = conn.Read(make([]byte, 1)) })
	plain := proctest.RunRedis(t)
	for _, tt := range []struct {
		addr string
		tls  *tls.Config
		want string
	}{
		{closing, nil, "if this port accepts only TLS, set tls.enabled of the mirror"},
		{closing, &tls.Config{InsecureSkipVerify: true}, "if this port requires a client certificate, set tls.cert and tls.key of the mirror"},
		{plain, &tls.Config{InsecureSkipVerify: true}, "if this port does not use TLS, unset tls.enabled of the mirror"},
	} {
		target := Target{Addresses: []string{tt.addr}, TLS: tt.tls}
		if _, err := target.dial(context.Background(), "k"); err == nil || !strings.HasSuffix(err.Error(), tt.want) {
			t.Errorf("%v, want %s", err, tt.want)
		}
	}
}

// TestReasonOfAClosedConnection: the target says why it closes a connection, before it has read a
// command. The error has that reason.
func TestReasonOfAClosedConnection(t *testing.T) {
	t.Parallel()
	const says = "DENIED Redis is running in protected mode"
	closing := closingServer(t, func(conn net.Conn) { _, _ = conn.Write([]byte("-" + says + "\r\n")) })
	target := Target{Addresses: []string{closing}}
	for range 50 { // the client may be faster or slower than the server
		if _, err := target.dial(context.Background(), "k"); err == nil || !strings.HasSuffix(err.Error(), says) {
			t.Fatalf("%v", err)
		}
	}
}

// TestASweepCountsAsLag: until the sweep of a new target has ended, the status shows a lag.
func TestASweepCountsAsLag(t *testing.T) {
	t.Parallel()
	const keys = 2000
	c := newCluster(t)
	for i := range keys {
		c.do(i%2, "SET", fmt.Sprint("k.", i), "1")
	}
	m, r := c.prepare("a", Target{Addresses: []string{proctest.RunRedis(t)}, RateLimit: 2000})
	r.follow(0)
	r.changes.Restart(r.machine) // as after a snapshot
	m.Add(r, r.changes)
	await(t, "a part of the keys", func() bool {
		s := m.Status()[0]
		return s.State == Resync && s.Waiting > 0 && s.Waiting < keys && s.LagEntries == keys && s.LagMs > 0
	})
	await(t, "the end", func() bool {
		s := m.Status()[0]
		return s.State == OK && s.Waiting == 0 && s.LagEntries == 0 && s.LagMs == 0
	})
}
