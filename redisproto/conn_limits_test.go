package redisproto

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestOversizedCommandsAreProtocolErrors(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxBulk, cfg.MaxArgs, cfg.MaxQuery, cfg.MaxInline = 2000, 100, 8000, 500
	srv, addr := start(t, cfg, newMemBackend())
	x := func(n int) string { return strings.Repeat("x", n) }
	words := strings.Fields(strings.Repeat("count ", 100))
	tests := []struct{ name, send, want string }{
		{"largest bulk", cmd("COUNT", x(2000)), ":2\r\n"},
		{"bulk too large", "*2\r\n$5\r\nCOUNT\r\n$2001\r\n", "-ERR Protocol error: invalid bulk length: proto-max-bulk-len is 2000\r\n"},
		{"most arguments", cmd(words...), ":100\r\n"},
		{"too many arguments", "*101\r\n", "-ERR Protocol error: invalid multibulk length\r\n"},
		{"largest query", cmd("COUNT", x(2000), x(2000), x(2000), x(1900)), ":5\r\n"},
		{"query too large", cmd("COUNT", x(2000), x(2000), x(2000)) + cmd("COUNT", x(2000), x(2000), x(2000), x(2000)),
			":4\r\n-ERR Protocol error: too big query: client-query-buffer-limit is 8000\r\n"},
		{"longest line", "count " + x(494) + "\n", ":2\r\n"},
		{"line too long", "count " + x(495) + "\n", "-ERR Protocol error: too big inline request\r\n"},
		{"line without end", x(501), "-ERR Protocol error: too big inline request\r\n"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			p := dial(t, addr)
			p.exchange(tt.send, tt.want)
			if strings.Contains(tt.want, "-ERR") {
				p.wantEnd()
			} else {
				p.exchange(cmd("PING"), "+PONG\r\n")
			}
		})
	}
	if n := srv.Stats().QueryLimit.Load(); n != 1 {
		t.Errorf("QueryLimit = %d, want 1", n)
	}
	if n := srv.Stats().ProtocolErrors.Load(); n != 5 {
		t.Errorf("ProtocolErrors = %d, want 5", n)
	}
}

// Like most clients, the test's client writes the whole oversized value before it reads the reply.
func TestClientReadsErrorAfterSendingOversizedValue(t *testing.T) {
	_, addr := start(t, DefaultConfig(), newMemBackend())
	p := dial(t, addr)
	p.send(cmd("SET", "k", strings.Repeat("x", 40<<20)))
	p.want("-ERR Protocol error: invalid bulk length: proto-max-bulk-len is 16777216\r\n")
	p.wantEnd()
}

func TestHTTPAndTLSOnPlainPortAreClosed(t *testing.T) {
	var log logBuffer
	cfg := DefaultConfig()
	cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	m := newMemBackend()
	srv, addr := start(t, cfg, m)
	for i, in := range []string{
		"POST /x HTTP/1.1\r\nHost: a\r\n\r\nSET evil 1\r\n", "GET / HTTP/1.1\r\nX: y\r\nSET evil 1\r\n", "Host: a\r\nSET evil 1\r\n",
		"DELETE /x HTTP/1.0\r\n\r\nSET evil 1\r\n", "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03SET evil 1\r\n",
	} {
		p := dial(t, addr)
		p.send(in)
		rest, err := io.ReadAll(p)
		if len(rest) > 0 || err != nil && !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("input %q got %q, %v; want the connection closed without a reply", in, rest, err)
		}
		if n := srv.Stats().ProtocolErrors.Load(); n != int64(i+1) {
			t.Errorf("after input %q: ProtocolErrors = %d, want one more", in, n)
		}
	}
	if len(m.data) > 0 {
		t.Errorf("commands in an HTTP or TLS request were executed: %v", m.data)
	}
	if n := strings.Count(log.String(), "does not speak"); n != 1 {
		t.Errorf("%d warnings, want one a minute:\n%s", n, log.String())
	}
	p := dial(t, addr) // the command before the HTTP header is answered
	p.exchange(cmd("PING")+"host: x\r\n", "+PONG\r\n")
}

func TestMaxClientsRejectsNewConnections(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxClients = 2
	srv, addr := start(t, cfg, newMemBackend())
	a, b := dial(t, addr), dial(t, addr)
	a.exchange(cmd("PING"), "+PONG\r\n")
	b.exchange(cmd("PING"), "+PONG\r\n")
	c := dial(t, addr)
	c.want("-ERR max number of clients reached\r\n")
	c.wantEnd()
	if n := srv.Stats().Rejected.Load(); n != 1 {
		t.Errorf("Rejected = %d, want 1", n)
	}
	a.exchange(cmd("QUIT"), "+OK\r\n")
	a.wantEnd()
	a.Conn.Close()
	eventually(t, "a free client slot", func() bool { return srv.ClientCount() == 1 })
	d := dial(t, addr)
	d.exchange(cmd("PING"), "+PONG\r\n")
}

// remoteListener is a listener whose peers appear to have the address ip.
type remoteListener struct {
	net.Listener
	ip string
}

type remoteConn struct {
	*net.TCPConn
	ip string
}

func (remoteConn) LocalAddr() net.Addr    { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 6379} }
func (c remoteConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.ip), Port: 4711} }

func (l remoteListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return remoteConn{conn.(*net.TCPConn), l.ip}, nil
}

func TestClientIsRefusedByItsAddress(t *testing.T) {
	const unprotected, plaintext = "-DENIED This server runs in protected mode", "-DENIED This port has no TLS"
	for _, tt := range []struct {
		name, ip, password string
		configure          func(*Config)
		want               string
	}{
		{name: "without a password", ip: "10.1.2.3", want: unprotected},
		{name: "from this machine", ip: "127.0.0.1", want: "+PONG\r\n"},
		{name: "with a password", ip: "10.1.2.3", password: "sesame", want: "-NOAUTH "},
		{name: "not protected", ip: "10.1.2.3", configure: func(c *Config) { c.Protected = false }, want: "+PONG\r\n"},
		{name: "from a VPN", ip: "100.64.0.1", password: "sesame", want: "-NOAUTH "},
		{name: "from a private IPv6 address", ip: "fd00::1", password: "sesame", want: "-NOAUTH "},
		{name: "from a public address", ip: "192.0.2.7", password: "sesame", want: plaintext},
		{name: "from the node's own public address", ip: "192.0.2.1", password: "sesame", want: "-NOAUTH "},
		{name: "from a public IPv6 address", ip: "2001:db8::1", password: "sesame", want: plaintext},
		{
			name: "from a public address that is allowed", ip: "192.0.2.7", password: "sesame",
			configure: func(c *Config) { c.PublicPlaintext = true }, want: "-NOAUTH ",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cfg := DefaultConfig()
			if tt.configure != nil {
				tt.configure(&cfg)
			}
			ln, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			startOn(t, cfg, newMemBackend(), remoteListener{ln, tt.ip}).SetPasswords(strings.Fields(tt.password))
			p := dial(t, ln.Addr().String())
			p.exchange(cmd("PING"), tt.want)
			if strings.HasPrefix(tt.want, "-DENIED") {
				if _, err := io.ReadAll(p); err != nil {
					t.Errorf("the connection is not closed: %v", err)
				}
			}
		})
	}
}

func TestIdleClientsAreClosed(t *testing.T) {
	cfg := DefaultConfig()
	cfg.IdleTimeout = 300 * time.Millisecond
	srv, addr := start(t, cfg, newMemBackend())
	began := time.Now()
	dial(t, addr).wantEnd()
	if d := time.Since(began); d < cfg.IdleTimeout {
		t.Errorf("the connection was closed after %v", d)
	}
	if n := srv.Stats().IdleTimeouts.Load(); n != 1 {
		t.Errorf("statistics count %d connections, which does not match the test's clients", n)
	}
}

func TestLongKeysAreRejected(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxKey = 64
	m := newMemBackend()
	srv, addr := start(t, cfg, m)
	p := dial(t, addr)
	ok, long := strings.Repeat("k", 64), strings.Repeat("k", 65)
	const refused = "-ERR key is too long, the limit is 64 bytes\r\n"
	p.exchange(cmd("SET", ok, long)+cmd("GET", ok)+cmd("SET", long, "v")+cmd("MSET", "a", "b", long, "c")+cmd("MSET", "a", long)+cmd("COUNT", long)+
		cmd("EVAL", long, "1", ok)+cmd("EVAL", "x", "1", long),
		"+OK\r\n$65\r\n"+long+"\r\n"+refused+refused+"+OK\r\n:2\r\n+eval\r\n"+refused)
	if n := srv.Stats().KeyLimit.Load(); n != 3 {
		t.Errorf("statistics count %d rejections, which does not match the error replies", n)
	}
}

func TestStringTooLongErrorsAreCountedInStats(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	p := dial(t, addr)
	const refused = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n"
	p.exchange(cmd("FILL", "1000000000")+cmd("FILL", "1")+cmd("MULTI")+cmd("FILL", "1000000000")+cmd("EXEC"),
		refused+"$1\r\nx\r\n+OK\r\n+QUEUED\r\n*1\r\n"+refused)
	if n := srv.Stats().ValueLimit.Load(); n != 2 {
		t.Errorf("statistics count %d rejections, which does not match the error replies", n)
	}
}

// A client may send all of a long pipeline before it reads the first reply.
func TestSlowReaderDoesNotStopItsPipeline(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	p := dial(t, addr)
	const n, size = 200, 100_000 // 20 MB of replies, more than socket buffers hold
	p.send(strings.Repeat(cmd("FILL", fmt.Sprint(size)), n) + cmd("SET", "done", "1"))
	q := dial(t, addr)
	eventually(t, "the last command", func() bool {
		q.send(cmd("GET", "done"))
		line, err := q.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		if line == "$1\r\n" {
			q.want("1\r\n")
			return true
		}
		return false
	})
	reply := fmt.Sprintf("$%d\r\n%s\r\n", size, strings.Repeat("x", size))
	for range n {
		p.want(reply)
	}
	p.want("+OK\r\n")
	p.exchange(cmd("QUIT"), "+OK\r\n")
	p.wantEnd()
	if n := srv.Stats().OutputLimit.Load(); n != 0 {
		t.Errorf("OutputLimit = %d, want 0", n)
	}
}

// The client reads each chunk of a long reply only once the reply queue is full.
func TestSlowReaderReceivesWholeLongReply(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxOutput = 1 << 20
	ln := &oneConn{conn: make(chan net.Conn, 1), closed: make(chan struct{})}
	srv := startOn(t, cfg, newMemBackend(), ln)
	here, there := net.Pipe() // a pipe has no buffer, unlike a socket
	defer here.Close()
	ln.conn <- there
	const size = 3<<20 + 1000
	if _, err := io.WriteString(here, cmd("FILL", strconv.Itoa(size))); err != nil {
		t.Fatal(err)
	}
	part := make([]byte, 64<<10)
	for left := size; left > 0; {
		eventually(t, "the queue to be full", func() bool { return srv.ClientBuffers() >= min(int64(left), 1<<20)-int64(2*len(part)) })
		n, err := here.Read(part)
		left -= n
		if err != nil {
			t.Fatalf("read reply with %d bytes outstanding: %v", left, err)
		}
	}
}

// Like redis-py, the client reads only after its last write. Neither direction fits into the sockets' buffers.
func TestPipelineAboveTheOutputLimitWaitsForItsClient(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxOutput = 1 << 20
	srv, addr := start(t, cfg, newMemBackend())
	p := dial(t, addr)
	const n = 2000
	text := strings.Repeat("x", 10_000)
	p.send(strings.Repeat(cmd("ECHO", text)+cmd("FILL", "10000"), n))
	for range 2 * n {
		p.want("$10000\r\n" + text + "\r\n")
	}
	eventually(t, "the buffers to be freed", func() bool { return srv.ClientBuffers() < 128<<10 })
}

func TestSubscriberThatNeverReadsIsClosed(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxPubSubOutput = 1 << 20
	srv, addr := start(t, cfg, newMemBackend())
	p := dial(t, addr)
	p.send(cmd("SUBSCRIBE", "c"))
	go io.WriteString(p.Conn, strings.Repeat(cmd("PING", strings.Repeat("x", 500_000)), 40))
	eventually(t, "the connection to be closed", func() bool { return srv.Stats().OutputLimit.Load() == 1 && srv.ClientCount() == 0 })
}

func TestWriteTimeoutClosesStalledReader(t *testing.T) {
	cfg := DefaultConfig()
	cfg.WriteTimeout = 100 * time.Millisecond
	srv, addr := start(t, cfg, newMemBackend())
	p := dial(t, addr)
	p.exchange(cmd("PING"), "+PONG\r\n")
	p.send(strings.Repeat(cmd("FILL", "1000000"), 20))
	eventually(t, "the connection to be closed", func() bool { return srv.ClientCount() == 0 })
	if n := srv.Stats().OutputLimit.Load(); n != 0 {
		t.Errorf("connection closed by the output limit, want the write timeout")
	}
	if n := srv.Stats().WriteTimeouts.Load(); n != 1 {
		t.Errorf("statistics count %d connections, which does not match the test's clients", n)
	}
}

// An unauthenticated client that does not read its error replies has a much lower output limit.
func TestUnauthenticatedOutputIsBounded(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	srv.SetPasswords([]string{"sesame"})
	p := dial(t, addr)
	p.exchange(cmd("PING"), "-NOAUTH Authentication required.\r\n")
	flood := []byte(strings.Repeat(cmd("PING"), 4000))
	for {
		if _, err := p.Conn.Write(flood); err != nil {
			break
		}
	}
	eventually(t, "the connection to be closed", func() bool { return srv.ClientCount() == 0 })
	if n := srv.Stats().OutputLimit.Load(); n != 1 {
		t.Errorf("statistics count %d connections, which does not match the test's clients", n)
	}
}

// A client that never reads holds most of MaxBuffers, and is evicted when another needs memory.
func TestClientWithLargestBuffersIsEvictedFirst(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxBuffers = 16 << 20
	srv, addr := start(t, cfg, newMemBackend())
	mute := dial(t, addr)
	for asked := int64(0); srv.ClientBuffers() < 11<<20; {
		mute.send(strings.Repeat(cmd("FILL", "60000"), 10))
		asked += 600_000
		eventually(t, "the replies", func() bool { return srv.Stats().OutputBytes.Load()+srv.ClientBuffers() >= asked })
	}
	p := dial(t, addr)
	p.exchange(cmd("SET", "k", strings.Repeat("x", 6_000_000)), "+OK\r\n")
	if n := srv.Stats().Evicted.Load(); n != 1 {
		t.Errorf("Evicted = %d, want 1", n)
	}
}

// A client that sent QUIT frees its buffers only as it reads its last replies. A client that needs memory must
// not wait for those reads while a larger client could be evicted.
func TestClientEvictionDoesNotWaitForSlowReaderThatSentQuit(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxBuffers = 16 << 20
	srv, addr := start(t, cfg, newMemBackend())
	hold := func(bytes int64) peer { // connects a client with this many bytes of unread replies
		p := dial(t, addr)
		for before, asked := srv.ClientBuffers(), srv.Stats().OutputBytes.Load()+srv.ClientBuffers(); srv.ClientBuffers() < before+bytes; {
			p.send(strings.Repeat(cmd("FILL", "60000"), 10))
			asked += 600_000
			eventually(t, "the replies", func() bool { return srv.Stats().OutputBytes.Load()+srv.ClientBuffers() >= asked })
		}
		return p
	}
	hold(8 << 20)
	leaving := hold(2 << 20)
	leaving.send(cmd("QUIT"))
	eventually(t, "the second client to disconnect", func() bool { return srv.ClientCount() == 1 })
	p := dial(t, addr)
	p.exchange(cmd("SET", "k", strings.Repeat("x", 7_000_000)), "+OK\r\n")
}

// Many clients, each within its own limits, must not exhaust memory with unread replies or incomplete commands.
func TestBuffersOfAllClientsAreBounded(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxBuffers = 8 << 20
	srv, addr := start(t, cfg, newMemBackend())
	well := dial(t, addr)
	for range 10 {
		p := dial(t, addr)
		go io.WriteString(p.Conn, strings.Repeat(cmd("FILL", "1000000"), 20)) // this client never reads its replies
		q := dial(t, addr)
		go io.WriteString(q.Conn, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$16000000\r\n"+strings.Repeat("x", 15_000_000))
	}
	eventually(t, "most clients to be evicted", func() bool {
		// The memory of a client being evicted may be handed to others before it is freed.
		if held := srv.ClientBuffers(); held > 2*8<<20+20*2*128<<10 { // each client may always use 128 KiB each way
			t.Fatalf("client buffers hold %d bytes, more than twice MaxBuffers", held)
		}
		well.exchange(cmd("SET", "k", "v")+cmd("GET", "k"), "+OK\r\n$1\r\nv\r\n")
		return srv.Stats().Evicted.Load() >= 10
	})
	for _, c := range srv.clients.matching(&clientFilter{}) {
		if c.Addr() != well.LocalAddr().String() {
			c.Kill()
		}
	}
	eventually(t, "the other clients to disconnect", func() bool { return srv.ClientCount() == 1 && srv.ClientBuffers() < 128<<10 })
}

// The buffer of a large command is released without waiting for the next command.
func TestLargeCommandBufferIsReleased(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	p := dial(t, addr)
	p.exchange(cmd("PING"), "+PONG\r\n")
	used := func() uint64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := used()
	p.exchange(cmd("COUNT", strings.Repeat("x", 15<<20)), ":2\r\n")
	eventually(t, "the buffer to be freed", func() bool { return used() < before+2<<20 })
	p.exchange(cmd("COUNT", "a")+"count\r\n", ":2\r\n:1\r\n")
	p.exchange(cmd("COUNT", strings.Repeat("x", 1<<20))+cmd("COUNT", strings.Repeat("x", 1<<20)), ":2\r\n:2\r\n")
	p.exchange("count\r\n", ":1\r\n")
	if n := srv.Stats().ProtocolErrors.Load(); n != 0 {
		t.Fatalf("ProtocolErrors = %d, want 0", n)
	}
}
