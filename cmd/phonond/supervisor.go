package main

import (
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"time"
)

// supervisor implements systemd's sd_notify protocol: it sends lines to the Unix socket in NOTIFY_SOCKET.
// Without that variable it does nothing.
type supervisor struct {
	socket string
	// interval is the time between watchdog pings; 0 disables them.
	interval time.Duration
	log      *slog.Logger
}

// watchdogPings is the number of pings per watchdog timeout.
const watchdogPings = 4

func newSupervisor(log *slog.Logger) supervisor {
	s := supervisor{socket: os.Getenv("NOTIFY_SOCKET"), log: log}
	if pid := os.Getenv("WATCHDOG_PID"); pid != "" && pid != strconv.Itoa(os.Getpid()) {
		return s // the watchdog is for another process
	}
	if limit, err := strconv.ParseInt(os.Getenv("WATCHDOG_USEC"), 10, 64); err == nil && limit > 0 {
		s.interval = time.Duration(limit) * time.Microsecond / watchdogPings
	}
	return s
}

// notify sends lines such as READY=1.
func (s supervisor) notify(lines ...string) {
	if s.socket == "" {
		return
	}
	// A leading @ denotes the abstract socket namespace, which package net supports.
	conn, err := net.Dial("unixgram", s.socket)
	if err == nil {
		defer conn.Close()
		_, err = conn.Write([]byte(strings.Join(lines, "\n")))
	}
	if err != nil {
		s.log.Warn("cannot notify the supervisor at NOTIFY_SOCKET", "message", lines, "error", err)
	}
}

// watch sends a watchdog ping each time alive returns nil. If alive hangs or keeps failing, the pings stop and
// the supervisor restarts the process. watch returns only if there is no watchdog.
func (s supervisor) watch(alive func() error) {
	if s.socket == "" || s.interval == 0 {
		return
	}
	for range time.Tick(s.interval) {
		if err := alive(); err != nil {
			s.log.Warn("liveness check failed; skipping watchdog ping", "error", err)
			continue
		}
		s.notify("WATCHDOG=1")
	}
}
