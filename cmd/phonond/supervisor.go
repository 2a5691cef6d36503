package main

import (
	"log/slog"
	"net"
	"os"
	"strconv"
	"strings"
	"time"
)

// supervisor sends messages to the program that has started phonond, by the notify protocol of systemd: lines for the
// Unix socket that NOTIFY_SOCKET names. Without that variable it sends nothing.
type supervisor struct {
	socket string
	// interval is the interval of the watchdog messages, 0 for none.
	interval time.Duration
	log      *slog.Logger
}

// watchdogPings is the number of watchdog messages in the time after which the supervisor assumes that the process hangs.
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
	// A name that begins with @ is in the abstract name space. Package net supports that form.
	conn, err := net.Dial("unixgram", s.socket)
	if err == nil {
		defer conn.Close()
		_, err = conn.Write([]byte(strings.Join(lines, "\n")))
	}
	if err != nil {
		s.log.Warn("cannot send a message to the supervisor at NOTIFY_SOCKET", "message", lines, "error", err)
	}
}

// watch sends a watchdog message whenever alive returns nil. If alive hangs or goes on failing, the messages stop, and
// the supervisor restarts the process. watch never returns.
func (s supervisor) watch(alive func() error) {
	if s.socket == "" || s.interval == 0 {
		return
	}
	for range time.Tick(s.interval) {
		if err := alive(); err != nil {
			s.log.Warn("the node does not answer itself", "error", err)
			continue
		}
		s.notify("WATCHDOG=1")
	}
}
