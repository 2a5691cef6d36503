package redisproto

import (
	"bufio"
	"crypto/tls"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// The pipeline arrives while the backend is busy. It is several times the read buffer, and over TLS it is 40 records.
func TestPipelineThatHasArrivedIsOneBatch(t *testing.T) {
	overPlainAndTLS(t, DefaultConfig(), func(t *testing.T, srv *Server, dial func(testing.TB) peer) {
		m := srv.backend.(*memBackend)
		p := dial(t)
		p.exchange(cmd("PING"), "+PONG\r\n")
		m.mu.Lock()
		p.send(cmd("COUNT"))
		eventually(t, "the first command", func() bool { return clientOf(srv, p).lastCmd.Load().Name == "count" })
		for range 40 {
			p.send(cmd("SET", "k", strings.Repeat("v", 900)))
		}
		fd := clientOf(srv, p).wire.Descriptor()
		eventually(t, "the pipeline to arrive", func() bool {
			unread, _ := unix.IoctlGetInt(fd, unix.TIOCINQ)
			return unsent(t, p) == 0 && unread > 0
		})
		m.mu.Unlock()
		p.want(":1\r\n" + strings.Repeat("+OK\r\n", 40))
		m.mu.Lock()
		defer m.mu.Unlock()
		if !slices.Equal(m.calls, []int{1, 40}) {
			t.Errorf("the backend got batches of %v calls, want 1 and 40", m.calls)
		}
	})
}

// unsent returns how many of a client's bytes the server's kernel has not acknowledged.
func unsent(t *testing.T, p peer) int {
	conn := p.Conn
	if secure, ok := conn.(*tls.Conn); ok {
		conn = secure.NetConn()
	}
	raw, err := conn.(syscall.Conn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var n int
	raw.Control(func(fd uintptr) { n, err = unix.IoctlGetInt(int(fd), unix.TIOCOUTQ) })
	if err != nil {
		t.Fatal(err)
	}
	return n
}

// heldConn collects what is written to it while hold is set.
type heldConn struct {
	net.Conn
	hold bool
	held []byte
}

func (h *heldConn) Write(b []byte) (int, error) {
	if !h.hold {
		return h.Conn.Write(b)
	}
	h.held = append(h.held, b...)
	return len(b), nil
}

// take returns the collected bytes.
func (h *heldConn) take() (b []byte) {
	b, h.held = h.held, nil
	return b
}

// dialHeld returns a TLS client in the event loop, whose records the test sends itself.
func dialHeld(t *testing.T) (srv *Server, p peer, records *heldConn, raw peer) {
	server, client := certificate(t)
	srv, addr := startTLS(t, DefaultConfig(), server)
	raw = dial(t, addr)
	records = &heldConn{Conn: raw.Conn}
	client.ServerName, client.DynamicRecordSizingDisabled = "127.0.0.1", true
	conn := tls.Client(records, client)
	p = adopted(t, srv, peer{conn, bufio.NewReader(conn), t})
	records.hold = true
	return srv, p, records, raw
}

// A command is answered as soon as its records are complete, whatever follows it. If the server left input inside
// crypto/tls, no further packet would make it look there.
func TestTLSRecordsMayBeSplitAndJoinedAnywhere(t *testing.T) {
	srv, p, records, raw := dialHeld(t)
	rng := rand.New(rand.NewPCG(1, 2))
	for round := range 400 {
		var ends []int // where each command's last record ends
		for range 1 + rng.IntN(6) {
			size := []int{10, 10, 1000, maxLoopRead, 20_000}[rng.IntN(1+round%5)]
			command := cmd("SET", "k", strings.Repeat("v", 1+rng.IntN(size)))
			at := rng.IntN(len(command))
			p.send(command[:at])
			p.send(command[at:])
			ends = append(ends, len(records.held))
		}
		stream := records.take()
		for sent := 0; sent < len(stream); {
			n := min(len(stream)-sent, 1+rng.IntN(len(stream)))
			raw.send(string(stream[sent : sent+n]))
			for sent += n; len(ends) > 0 && ends[0] <= sent; ends = ends[1:] {
				p.want("+OK\r\n")
			}
		}
		if round%2 == 0 {
			records.hold = false
			adopted(t, srv, p)
			records.hold = true
		}
	}
}

func TestEventLoopClosesEndedTLSConnections(t *testing.T) {
	t.Run("close_notify with a command", func(t *testing.T) {
		srv, p, records, raw := dialHeld(t)
		p.send(cmd("COUNT"))
		p.Conn.(*tls.Conn).CloseWrite()
		raw.SetDeadline(time.Now().Add(time.Minute)) // CloseWrite has let the write deadline expire
		raw.send(string(records.take()))
		p.want(":1\r\n")
		p.wantEnd()
		eventually(t, "the client to be removed", func() bool { return srv.ClientCount() == 0 })
	})
	t.Run("a corrupt record", func(t *testing.T) {
		srv, p, records, raw := dialHeld(t)
		p.send(cmd("SET", "k", "v"))
		record := records.take()
		record[len(record)-1] ^= 1
		raw.send(string(record))
		eventually(t, "the client to be removed", func() bool { return srv.ClientCount() == 0 })
		if n := srv.Stats().Commands.Load(); n != adoptAfter {
			t.Errorf("the server ran %d commands, want only the %d before the corrupt record", n, adoptAfter)
		}
	})
}
