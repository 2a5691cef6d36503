package main

import (
	"log/slog"
	"net"
	"strconv"
	"testing"
	"time"

	"phonond/scripts/harness/testtool"
)

// fakeSupervisor listens on a notify socket and points NOTIFY_SOCKET at it.
func fakeSupervisor(t *testing.T) (next func() string, say func(string)) {
	t.Helper()
	path := testtool.SocketPath(t)
	conn, err := net.ListenPacket("unixgram", path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	t.Setenv("NOTIFY_SOCKET", path)
	next = func() string {
		t.Helper()
		b := make([]byte, 1024)
		conn.SetReadDeadline(time.Now().Add(time.Minute))
		n, _, err := conn.ReadFrom(b)
		if err != nil {
			t.Fatal(err)
		}
		return string(b[:n])
	}
	return next, func(text string) { supervisor{socket: path, log: slog.Default()}.notify(text) }
}

// Watchdog pings are sent only while the liveness check succeeds.
func TestWatchdogPingsStopWhenNodeHangs(t *testing.T) {
	next, say := fakeSupervisor(t)
	t.Setenv("WATCHDOG_USEC", "4000")
	asked, hangs := 0, make(chan struct{})
	go newSupervisor(slog.Default()).watch(func() error {
		asked++
		if asked > 3 {
			close(hangs)
			select {}
		}
		return nil
	})
	<-hangs
	say("the end")
	for _, want := range []string{"WATCHDOG=1", "WATCHDOG=1", "WATCHDOG=1", "the end"} {
		if got := next(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// No pings are sent without NOTIFY_SOCKET or WATCHDOG_USEC, or if WATCHDOG_PID names another process.
func TestNoWatchdogPingsUnlessRequested(t *testing.T) {
	never := func() error { t.Error("liveness check was called without a watchdog"); return nil }
	newSupervisor(slog.Default()).watch(never)
	newSupervisor(slog.Default()).notify("READY=1")
	fakeSupervisor(t)
	newSupervisor(slog.Default()).watch(never)
	t.Setenv("WATCHDOG_USEC", "1000")
	t.Setenv("WATCHDOG_PID", strconv.Itoa(1))
	newSupervisor(slog.Default()).watch(never)
}
