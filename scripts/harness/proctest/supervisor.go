package proctest

import (
	"context"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// Supervisor implements systemd's side of the sd_notify protocol for one node, including the watchdog.
type Supervisor struct {
	limit time.Duration
	conn  *net.UnixConn

	mu       sync.Mutex
	received []string
	last     time.Time
	changed  chan struct{} // closed and replaced on each notification, to wake waiters
}

// NewSupervisor returns a supervisor with the given watchdog timeout. Its socket is created in dir.
func NewSupervisor(dir, node string, limit time.Duration) (*Supervisor, error) {
	path := filepath.Join(dir, node+".notify")
	conn, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: path, Net: "unixgram"})
	if err != nil {
		return nil, err
	}
	s := &Supervisor{limit: limit, conn: conn, changed: make(chan struct{})}
	go s.listen()
	return s, nil
}

// Enter returns the [Host.Enter] prefix that points a node to this supervisor.
func (s *Supervisor) Enter() []string {
	return []string{"env", "NOTIFY_SOCKET=" + s.conn.LocalAddr().String(), fmt.Sprintf("WATCHDOG_USEC=%d", s.limit.Microseconds())}
}

// Close stops listening.
func (s *Supervisor) Close() error { return s.conn.Close() }

func (s *Supervisor) listen() {
	b := make([]byte, 4096)
	for {
		n, err := s.conn.Read(b)
		if err != nil {
			return
		}
		s.mu.Lock()
		s.received = append(s.received, strings.Split(string(b[:n]), "\n")...)
		s.last = time.Now()
		close(s.changed)
		s.changed = make(chan struct{})
		s.mu.Unlock()
	}
}

// AwaitMessage waits for a notification such as READY=1. It consumes that notification and all earlier ones.
func (s *Supervisor) AwaitMessage(ctx context.Context, line string) error {
	for {
		s.mu.Lock()
		for i, received := range s.received {
			if received == line {
				s.received = s.received[i+1:]
				s.mu.Unlock()
				return nil
			}
		}
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// AwaitWatchdog waits until the watchdog would fire: the node has sent nothing for the timeout.
func (s *Supervisor) AwaitWatchdog(ctx context.Context) error {
	for {
		s.mu.Lock()
		left := time.Until(s.last.Add(s.limit))
		s.mu.Unlock()
		if left <= 0 {
			return nil
		}
		select {
		case <-time.After(left):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
