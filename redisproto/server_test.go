package redisproto

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// failingListener is a listener whose Accept fails with EMFILE as many times as its field left says.
type failingListener struct {
	net.Listener
	left atomic.Int64
}

func (f *failingListener) Accept() (net.Conn, error) {
	if f.left.Add(-1) >= 0 {
		return nil, &net.OpError{Op: "accept", Err: syscall.EMFILE}
	}
	return f.Listener.Accept()
}

func TestAcceptRetriesWithBackoff(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	f := &failingListener{Listener: ln}
	f.left.Store(4)
	began := time.Now()
	srv := startOn(t, DefaultConfig(), newMemBackend(), f)
	p := dial(t, ln.Addr().String())
	p.exchange(cmd("PING"), "+PONG\r\n")
	if d := time.Since(began); d < (1+2+4+8)*acceptPause {
		t.Errorf("four failed accepts took only %v, want exponential backoff", d)
	}
	if n := srv.Stats().AcceptErrors.Load(); n != 4 {
		t.Errorf("AcceptErrors = %d, want 4", n)
	}
}

func TestClientKillClosesConnections(t *testing.T) {
	m := newMemBackend()
	m.block, m.inside = make(chan struct{}), make(chan struct{}, 1)
	_, addr := start(t, DefaultConfig(), m)
	a, b, c := dial(t, addr), dial(t, addr), dial(t, addr)
	a.exchange(cmd("CLIENT", "ID"), ":1\r\n")
	b.exchange(cmd("CLIENT", "ID"), ":2\r\n")
	c.exchange(cmd("CLIENT", "ID"), ":3\r\n")
	b.send(cmd("GET", "k")) // blocks in the backend forever
	<-m.inside
	a.exchange(cmd("CLIENT", "KILL", "ID", "2"), ":1\r\n")
	b.wantEnd()
	a.exchange(cmd("CLIENT", "KILL", c.LocalAddr().String()), "+OK\r\n")
	c.wantEnd()
	a.exchange(cmd("CLIENT", "KILL", "TYPE", "normal"), ":0\r\n") // CLIENT KILL skips the calling client by default
	a.exchange(cmd("CLIENT", "KILL", "ADDR", a.LocalAddr().String(), "LADDR", addr, "SKIPME", "no")+cmd("PING"), ":1\r\n")
	a.wantEnd()
}

func TestShutdownFinishesInFlightCommands(t *testing.T) {
	m := newMemBackend()
	m.block, m.inside = make(chan struct{}), make(chan struct{}, 10)
	srv, addr := start(t, DefaultConfig(), m)
	busy, idle := dial(t, addr), dial(t, addr)
	idle.exchange(cmd("PING"), "+PONG\r\n")
	busy.send(cmd("SET", "a", "1"))
	<-m.inside
	busy.send(cmd("GET", "a") + cmd("PING")) // sent before the shutdown, but not yet read by the server
	done := make(chan error, 1)
	go func() { done <- srv.Shutdown(context.Background()) }()
	idle.wantEnd()
	if _, err := net.Dial("tcp", addr); err == nil {
		t.Error("dial succeeded after Shutdown")
	}
	close(m.block)
	busy.want("+OK\r\n")
	rest, err := io.ReadAll(busy)
	if err != nil && !errors.Is(err, syscall.ECONNRESET) {
		t.Error(err)
	}
	if text := string(rest); text != "" && text != "$1\r\n1\r\n+PONG\r\n" {
		t.Errorf("half of a pipeline was answered: %q", text)
	}
	if err := <-done; err != nil {
		t.Errorf("Shutdown: %v", err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if err := srv.Serve(ln); !errors.Is(err, ErrServerClosed) {
		t.Errorf("Serve after Shutdown: %v", err)
	}
}

func TestShutdownCancelsCommandsAtDeadline(t *testing.T) {
	m := newMemBackend()
	m.block, m.inside = make(chan struct{}), make(chan struct{}, 1)
	srv, addr := start(t, DefaultConfig(), m)
	p := dial(t, addr)
	p.send(cmd("GET", "k"))
	<-m.inside
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Millisecond)
	defer cancel()
	if err := srv.Shutdown(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("Shutdown: %v", err)
	}
	if n := srv.ClientCount(); n != 0 {
		t.Errorf("%d clients remain after Shutdown, want 0", n)
	}
}

func TestServeFailsIfListenerIsClosedExternally(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv, err := New(DefaultConfig(), newMemBackend())
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- srv.Serve(ln) }()
	p := dial(t, ln.Addr().String())
	p.exchange(cmd("PING"), "+PONG\r\n")
	ln.Close()
	if err := <-done; !errors.Is(err, net.ErrClosed) {
		t.Errorf("Serve: %v", err)
	}
	if err := srv.Close(); err != nil {
		t.Errorf("Close: %v", err)
	}
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	for name, spoil := range map[string]func(*Config){
		"databases": func(c *Config) { c.Databases = 0 },
		"clients":   func(c *Config) { c.MaxClients = -1 },
		"bulk":      func(c *Config) { c.MaxBulk = 1 << 40 },
		"idle":      func(c *Config) { c.IdleTimeout = -1 },
		"write":     func(c *Config) { c.WriteTimeout = 0 },
		"logger":    func(c *Config) { c.Logger = nil },
		"handshake": func(c *Config) { c.HandshakeTimeout = 0 },
	} {
		cfg := DefaultConfig()
		spoil(&cfg)
		if _, err := New(cfg, newMemBackend()); !errors.Is(err, ErrBadConfig) {
			t.Errorf("New with invalid %s = %v, want ErrBadConfig", name, err)
		}
	}
}

func TestNewPanicsOnInvalidCommandTable(t *testing.T) {
	run := func(*Client, [][]byte) resp.Value { return resp.OK }
	for _, rows := range [][]Command{
		{{Spec: command.Spec{Name: "get", Arity: 2}, Run: run}},
		{{Spec: command.Spec{Name: "ping", Arity: 2}, Run: run}},
		{{Spec: command.Spec{Name: "empty", Arity: 2}}},
		{{Spec: command.Spec{Name: "a", Arity: -2}, Subs: []Command{
			{Spec: command.Spec{Name: "a|b", Arity: 2}, Run: run}, {Spec: command.Spec{Name: "a|b", Arity: 2}, Run: run}}}},
	} {
		func() {
			defer func() {
				if recover() == nil {
					t.Errorf("New accepted invalid command %s, want a panic", rows[0].Name)
				}
			}()
			cfg := DefaultConfig()
			cfg.Commands = rows
			New(cfg, newMemBackend())
		}()
	}
}

// Many clients connect, list and kill each other, and disconnect while statistics are read.
func TestConcurrentClientsAreCountedAndRemoved(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	var wg sync.WaitGroup
	for i := range 20 {
		wg.Go(func() {
			for j := range 10 {
				conn, err := net.Dial("tcp", addr)
				if err != nil {
					t.Error(err)
					return
				}
				script := cmd("CLIENT", "SETNAME", fmt.Sprint("c", i)) + cmd("SET", "k", "v") + cmd("SELECT", "3") + cmd("CLIENT", "LIST") + cmd("INFO")
				if j%5 == 4 {
					script += cmd("CLIENT", "KILL", "ID", fmt.Sprint(i*10+j))
				}
				io.WriteString(conn, script+cmd("QUIT"))
				io.Copy(io.Discard, conn)
				conn.Close()
			}
		})
	}
	for range 50 {
		srv.InfoClients()
		srv.InfoStats()
		runtime.Gosched()
	}
	wg.Wait()
	if n := srv.Stats().Connections.Load(); n != 200 {
		t.Errorf("statistics count %d connections, which does not match the test's clients", n)
	}
	eventually(t, "all clients to disconnect", func() bool { return srv.ClientCount() == 0 })
}
