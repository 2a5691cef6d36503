package redisproto

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"sync"
	"testing"
	"time"
)

// recordedConn is a connection with prerecorded input. Each Read returns at most one piece, then io.EOF. Write
// records the server's output.
type recordedConn struct {
	pieces [][]byte
	mu     sync.Mutex
	out    bytes.Buffer
	once   sync.Once
	closed chan struct{}
}

func (c *recordedConn) Read(p []byte) (int, error) {
	select {
	case <-c.closed:
		return 0, net.ErrClosed
	default:
	}
	for len(c.pieces) > 0 && len(c.pieces[0]) == 0 {
		c.pieces = c.pieces[1:]
	}
	if len(c.pieces) == 0 {
		return 0, io.EOF
	}
	n := copy(p, c.pieces[0])
	c.pieces[0] = c.pieces[0][n:]
	return n, nil
}

func (c *recordedConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.out.Write(p)
}

func (c *recordedConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return nil
}

func (c *recordedConn) LocalAddr() net.Addr              { return &net.UnixAddr{Net: "unix", Name: "here"} }
func (c *recordedConn) RemoteAddr() net.Addr             { return &net.UnixAddr{Net: "unix", Name: "there"} }
func (c *recordedConn) SetDeadline(time.Time) error      { return nil }
func (c *recordedConn) SetReadDeadline(time.Time) error  { return nil }
func (c *recordedConn) SetWriteDeadline(time.Time) error { return nil }

// oneConn is a listener that accepts a single connection.
type oneConn struct {
	conn   chan net.Conn
	once   sync.Once
	closed chan struct{}
}

func (l *oneConn) Accept() (net.Conn, error) {
	select {
	case c := <-l.conn:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *oneConn) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *oneConn) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: "here"} }

// firstID is the id after which a test server starts numbering clients, high enough that no fuzzed command hits
// an open connection by chance.
const firstID = 1000

// answers feeds pieces to a new server over one connection and returns all its output.
func answers(t *testing.T, cfg Config, passwords []string, pieces ...[]byte) string {
	t.Helper()
	m := newMemBackend()
	srv, err := New(cfg, m)
	if err != nil {
		t.Fatal(err)
	}
	srv.SetPasswords(passwords)
	srv.clients.last = firstID
	conn := &recordedConn{pieces: pieces, closed: make(chan struct{})}
	ln := &oneConn{conn: make(chan net.Conn, 1), closed: make(chan struct{})}
	ln.conn <- conn
	done := make(chan error, 1)
	go func() { done <- srv.Serve(ln) }()
	select {
	case <-conn.closed:
	case <-time.After(time.Minute):
		t.Fatalf("server did not close the connection; output:\n%q", conn.out.String())
	}
	if err := srv.Close(); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
	if n := srv.Stats().Panics.Load(); n != 0 {
		t.Fatalf("%d commands panicked", n)
	}
	return conn.out.String()
}

// timingFields matches the fields of CLIENT LIST that depend on timing.
var timingFields = regexp.MustCompile(`age=\d+ idle=\d+|oll=\d+ omem=\d+`)

// FuzzStream checks that replies do not depend on how the input is split into reads, with and without a
// password.
func FuzzStream(f *testing.F) {
	files, err := filepath.Glob("respcodec/testdata/commands/*.resp")
	if err != nil || len(files) == 0 {
		f.Fatalf("no corpus: %v", err)
	}
	for i, name := range files {
		in, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		f.Add([]byte(string(in)+cmd("GET", "k")+cmd("CLIENT", "INFO")), uint64(i), i%3 == 0)
	}
	for i, in := range streamInputs {
		f.Add([]byte(in), uint64(i), i%3 == 0)
		f.Add([]byte(cmd("AUTH", "sesame")+in), uint64(i), true)
	}
	cfg := DefaultConfig()
	cfg.MaxBulk, cfg.MaxQuery, cfg.MaxInline, cfg.MaxArgs = 20<<10, 64<<10, 256, 32 // limits that short inputs can reach
	f.Fuzz(func(t *testing.T, in []byte, seed uint64, password bool) {
		if bytes.Contains(bytes.ToLower(in), []byte("fill")) || bytes.Contains(bytes.ToLower(in), []byte("boom")) {
			return // FILL may have a reply of any size, and BOOM panics on purpose
		}
		var passwords []string
		if password {
			passwords = []string{"sesame"}
		}
		want := timingFields.ReplaceAllString(answers(t, cfg, passwords, bytes.Clone(in)), "")
		got := timingFields.ReplaceAllString(answers(t, cfg, passwords, split(bytes.Clone(in), seed)...), "")
		if got != want {
			t.Fatalf("input %q\nsplit as %q\n got %q\nwant %q", in, split(bytes.Clone(in), seed), got, want)
		}
	})
}

var streamInputs = []string{
	lines("PING", "SET k v", "GET k", "SELECT 3", "GET k", "CLIENT INFO", "HELLO 3", "GET k", "MSET a 1 b 2", "COUNT a b c", "RESET", "GET k"),
	cmd("SET", "k", "v") + cmd("CLIENT", "REPLY", "SKIP") + cmd("GET", "k") + cmd("GET", "k") + cmd("CLIENT", "REPLY", "OFF") + cmd("PING") + "*a\r\n",
	cmd("CLIENT", "SETNAME", "joe") + cmd("CLIENT", "LIST") + cmd("CLIENT", "KILL", "TYPE", "normal", "SKIPME", "no") + cmd("PING"),
	cmd("GET", "k") + cmd("ECHO", "x") + cmd("SET", "k") + cmd("nosuch", "a\r\nb") + cmd("CONFIG", "GET", "*max*") + cmd("QUIT") + cmd("PING"),
	cmd("HELLO", "3", "AUTH", "default", "sesame", "SETNAME", "j") + cmd("OBJECT", "ENCODING", "k") + cmd("COMMAND", "INFO", "get") + "PING\r\n",
	cmd("SET", "k", string(bytes.Repeat([]byte("x"), 5000))) + cmd("GET", "k") + cmd("GET", "k") + "*33\r\n",
}

// split divides the input into reads of random length, determined by seed.
func split(in []byte, seed uint64) [][]byte {
	rnd := rand.New(rand.NewPCG(seed, 1))
	var pieces [][]byte
	for len(in) > 0 {
		n := min(1+rnd.IntN(1+rnd.IntN(40)), len(in))
		pieces = append(pieces, in[:n:n])
		in = in[n:]
	}
	return pieces
}
