package redisproto

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/respclient"
)

// memBackend is a backend that keeps strings and lists in maps.
type memBackend struct {
	mu     sync.Mutex
	data   map[string]string
	calls  []int         // the number of calls in each Do
	execs  []int         // the number of calls in each Exec
	block  chan struct{} // if not nil, Do waits until it is closed or ctx ends
	inside chan struct{} // Do sends on this channel before it waits for block to be closed

	versions  map[string]uint64
	lists     map[string][]string
	pushed    chan struct{}     // closed when an element is next pushed to a list
	waiting   int               // the number of clients in Wait
	undone    int               // the number of calls of Undo
	replicas  int               // the result of Replicas
	trackErr  resp.Value        // the error reply that Track returns
	servers   []*Server         // the servers that share this backend, one per simulated node
	users     map[string]string // ACL rules by user name
	publishes []int             // the number of messages in each Publish
}

func newMemBackend() *memBackend {
	return &memBackend{data: map[string]string{}, versions: map[string]uint64{}, lists: map[string][]string{}, pushed: make(chan struct{})}
}

func (m *memBackend) Specs() []*command.Spec {
	return []*command.Spec{
		{Name: "get", Arity: 2, Flags: command.ReadOnly | command.Fast, FirstKey: 1, LastKey: 1, KeyStep: 1,
			Group: "string", Since: "1.0.0", Syntax: "key", Summary: "Returns a string."},
		{
			Name:     "set",
			Arity:    -3,
			Flags:    command.Write | command.DenyOOM,
			FirstKey: 1,
			LastKey:  1,
			KeyStep:  1,
			Group:    "string",
			AccessBy: setAccess,
		},
		{
			Name:     "mset",
			Arity:    -3,
			Flags:    command.Write | command.DenyOOM,
			FirstKey: 1,
			LastKey:  -1,
			KeyStep:  2,
			Group:    "string",
			Access:   "OW update",
		},
		{
			Name:      "eval",
			Arity:     -3,
			Flags:     command.NoScript | command.Stale,
			NumKeys:   2,
			Group:     "scripting",
			Scripting: command.RunText,
			Access:    "RW access update",
		},
		{
			Name:     "rpush",
			Arity:    -3,
			Flags:    command.Write | command.DenyOOM | command.Fast,
			FirstKey: 1,
			LastKey:  1,
			KeyStep:  1,
			Group:    "list",
		},
		{
			Name:     "blpop",
			Arity:    -3,
			Flags:    command.Write | command.NoScript | command.Blocking,
			FirstKey: 1,
			LastKey:  -2,
			KeyStep:  1,
			Group:    "list",
		},
		{Name: "keys", Arity: 2, Flags: command.ReadOnly | command.EveryKey, Group: "generic"},
		{Name: "scan", Arity: -2, Flags: command.ReadOnly | command.EveryKey, Group: "generic", Join: command.Pages},
		{Name: "flushall", Arity: -1, Flags: command.Write | command.EveryKey | command.NeedsEveryKey, Group: "server"},
		{Name: "count", Arity: -1, Group: "string"},
		{Name: "fill", Arity: 2, Group: "string"},
		{Name: "boom", Arity: 1, Group: "string"},
		{Name: "expire-internally", Arity: 1, Flags: command.Internal},
		{Name: "object", Arity: -2, Group: "generic", Subcommands: []*command.Spec{
			{
				Name:     "object|encoding",
				Arity:    3,
				Flags:    command.ReadOnly,
				FirstKey: 2,
				LastKey:  2,
				KeyStep:  1,
				Group:    "generic",
				Access:   "RO",
			},
		}},
	}
}

func setAccess(args [][]byte) string {
	if strings.EqualFold(string(args[len(args)-1]), "GET") {
		return "RW access update"
	}
	return "OW update"
}

func (m *memBackend) BatchKey([]command.Call) BatchKey { return BatchKey{Group: "all"} }

func (m *memBackend) Do(ctx context.Context, calls []command.Call) []resp.Value {
	if m.block != nil {
		select {
		case m.inside <- struct{}{}:
		default:
		}
		select {
		case <-m.block:
		case <-ctx.Done():
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.calls = append(m.calls, len(calls))
	replies := make([]resp.Value, len(calls))
	for i, call := range calls {
		replies[i] = m.one(call)
	}
	return replies
}

func (m *memBackend) one(call command.Call) resp.Value {
	switch call.Spec.Name {
	case "keys":
		return resp.Strs("a1", "b", "a2")
	case "scan":
		return resp.List(resp.Str("0"), resp.Strs("a1", "b", "a2"))
	case "get":
		if v, ok := m.data[slot(call.DB, call.Args[1])]; ok {
			return resp.Str(v)
		}
		return resp.Null
	case "set":
		if len(call.Args) > 3 {
			return resp.ErrSyntax
		}
		m.data[slot(call.DB, call.Args[1])] = string(call.Args[2])
		m.versions[slot(call.DB, call.Args[1])]++
		m.changed(call, call.Args[1])
		return resp.OK
	case "mset":
		for i := 1; i+1 < len(call.Args); i += 2 {
			m.data[slot(call.DB, call.Args[i])] = string(call.Args[i+1])
			m.changed(call, call.Args[i])
		}
		return resp.OK
	case "flushall":
		clear(m.data)
		for _, s := range m.servers {
			s.InvalidateAll()
		}
		return resp.OK
	case "rpush":
		list := slot(call.DB, call.Args[1])
		for _, arg := range call.Args[2:] {
			m.lists[list] = append(m.lists[list], string(arg))
		}
		m.versions[list]++
		close(m.pushed)
		m.pushed = make(chan struct{})
		return resp.Int(len(m.lists[list]))
	case "blpop":
		if _, errReply := m.Timeout(call); errReply.IsError() {
			return errReply
		}
		for _, key := range call.Args[1 : len(call.Args)-1] {
			if list := slot(call.DB, key); len(m.lists[list]) > 0 {
				first := m.lists[list][0]
				m.lists[list] = m.lists[list][1:]
				return resp.Strs(string(key), first)
			}
		}
		return resp.NullArray
	case "count":
		return resp.Int(len(call.Args))
	case "fill":
		n := 0
		fmt.Sscan(string(call.Args[1]), &n)
		if n > 512<<20 {
			return resp.ErrStringTooLong
		}
		return resp.Str(strings.Repeat("x", n))
	case "boom":
		panic("boom")
	}
	return resp.Status(call.Spec.Name)
}

// start runs a server on a loopback port until the test ends, and then checks for leaked goroutines.
func start(t testing.TB, cfg Config, backend Backend) (*Server, string) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return startOn(t, cfg, backend, ln), ln.Addr().String()
}

func startOn(t testing.TB, cfg Config, backend Backend, ln net.Listener) *Server {
	t.Helper()
	before := runtime.NumGoroutine()
	srv, err := New(cfg, backend)
	if err != nil {
		t.Fatal(err)
	}
	backend.(interface{ host(*Server) }).host(srv)
	done := make(chan error, 1)
	go func() { done <- srv.Serve(ln) }()
	t.Cleanup(func() {
		if err := srv.Close(); err != nil {
			t.Errorf("Close: %v", err)
		}
		if err := <-done; err != nil && !errors.Is(err, ErrServerClosed) { // a test can end before Serve has begun
			t.Errorf("Serve: %v", err)
		}
		if n := srv.ClientCount(); n != 0 {
			t.Errorf("%d clients remain after Close, want 0", n)
		}
		eventually(t, "all goroutines to end", func() bool { return runtime.NumGoroutine() <= before })
	})
	return srv
}

// eventually waits until ok returns true.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for end := time.Now().Add(time.Minute); !ok(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			buf := make([]byte, 1<<16)
			t.Fatalf("timed out waiting for %s\n%s", what, buf[:runtime.Stack(buf, true)])
		}
	}
}

// peer is the client's end of a connection.
type peer struct {
	net.Conn
	*bufio.Reader
	t testing.TB
}

func (p peer) Read(b []byte) (int, error) { return p.Reader.Read(b) }

func dial(t testing.TB, addr string) peer {
	t.Helper()
	network := "tcp"
	if strings.HasPrefix(addr, "/") {
		network = "unix"
	}
	conn, err := net.Dial(network, addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(time.Minute))
	return peer{conn, bufio.NewReader(conn), t}
}

func (p peer) send(text string) {
	p.t.Helper()
	if _, err := io.WriteString(p.Conn, text); err != nil {
		p.t.Fatalf("send: %v", err)
	}
}

// want reads exactly the given bytes.
func (p peer) want(text string) {
	p.t.Helper()
	got := make([]byte, len(text))
	n, err := io.ReadFull(p.Reader, got)
	if err != nil || string(got) != text {
		p.t.Fatalf("got %q (%v), want %q", got[:n], err, text)
	}
}

// wantEnd checks that the server sends nothing more and closes the connection.
func (p peer) wantEnd() {
	p.t.Helper()
	rest, err := io.ReadAll(p.Reader)
	if err != nil || len(rest) > 0 {
		p.t.Fatalf("got %q (%v), want EOF", rest, err)
	}
}

func (p peer) exchange(text, reply string) {
	p.t.Helper()
	p.send(text)
	p.want(reply)
}

// cmd encodes a command as client libraries send it.
func cmd(args ...string) string {
	return string(respclient.AppendCommand(nil, args...))
}

// logBuffer is a goroutine-safe buffer for log output.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(b)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

// startIdleTimeout sets an idle timeout of one second. Send it in one pipeline with the command under test: a timeout
// that runs from the start would close the connection whenever the test stalls.
var startIdleTimeout = cmd("CONFIG", "SET", "timeout", "1")
