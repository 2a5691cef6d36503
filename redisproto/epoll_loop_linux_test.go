package redisproto

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// looped connects a client and waits until the event loop has adopted it.
func looped(t testing.TB, srv *Server, addr string) peer {
	t.Helper()
	return adopted(t, srv, dial(t, addr))
}

// adopted sends simple commands, and waits until the event loop has adopted the client.
func adopted(t testing.TB, srv *Server, p peer) peer {
	t.Helper()
	for range adoptAfter {
		p.exchange(cmd("PING"), "+PONG\r\n")
	}
	eventually(t, "the event loop to adopt the client", func() bool {
		c := clientOf(srv, p)
		return c != nil && c.inLoop.idle.Load()
	})
	return p
}

func clientOf(srv *Server, p peer) *Client {
	for _, c := range srv.clients.matching(&clientFilter{}) {
		if c.Addr() == p.LocalAddr().String() {
			return c
		}
	}
	return nil
}

// slowKeyBackend has two batch keys. Calls on the key "slow" block until free is closed.
type slowKeyBackend struct {
	*memBackend
	free chan struct{}
}

func (l slowKeyBackend) BatchKey(calls []command.Call) BatchKey {
	if string(calls[0].Args[1]) == "slow" {
		return BatchKey{Group: "slow"}
	}
	return BatchKey{Group: "fast"}
}

func (l slowKeyBackend) Do(ctx context.Context, calls []command.Call) []resp.Value {
	if l.BatchKey(calls).Group == "slow" {
		select {
		case <-l.free:
		case <-ctx.Done():
		}
	}
	return l.memBackend.Do(ctx, calls)
}

// Clients whose commands are stuck in the backend must not delay the others.
func TestEventLoopDoesNotWaitForSlowBatches(t *testing.T) {
	b := slowKeyBackend{newMemBackend(), make(chan struct{})}
	srv, addr := start(t, DefaultConfig(), b)
	var slow []peer
	for range 5 {
		p := looped(t, srv, addr)
		p.send(cmd("SET", "slow", "1"))
		slow = append(slow, p)
	}
	fast := looped(t, srv, addr)
	for range 100 {
		fast.exchange(cmd("SET", "k", "v")+cmd("GET", "k"), "+OK\r\n$1\r\nv\r\n")
	}
	close(b.free)
	for _, p := range slow {
		p.want("+OK\r\n")
	}
}

// Commands that arrive while the backend is busy share a batch.
func TestEventLoopBatchesCommandsAcrossClients(t *testing.T) {
	overPlainAndTLS(t, DefaultConfig(), testBatchesAcrossClients)
}

func testBatchesAcrossClients(t *testing.T, srv *Server, dial func(testing.TB) peer) {
	m := srv.backend.(*memBackend)
	var peers []peer
	for range 20 {
		peers = append(peers, adopted(t, srv, dial(t)))
	}
	eventually(t, "a batch with several clients", func() bool {
		for _, p := range peers {
			p.send(cmd("COUNT", "a"))
		}
		for _, p := range peers {
			p.want(":2\r\n")
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, calls := range m.calls {
			if calls > 1 {
				return true
			}
		}
		return false
	})
}

// Only calls that actually block need a goroutine.
func TestEventLoopServesBlockingCommandsThatDoNotWait(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	inLoop := func(p peer) func() bool { return func() bool { return clientOf(srv, p).inLoop.idle.Load() } }
	p := looped(t, srv, addr)
	p.exchange(cmd("RPUSH", "k", "v")+cmd("BLPOP", "k", "now"), ":1\r\n*2\r\n$1\r\nk\r\n$1\r\nv\r\n")
	// The client never left the loop: it sent too few commands to have been adopted again.
	eventually(t, "the client to be idle in the event loop", inLoop(p))
	p.exchange(cmd("BLPOP", "k", "now"), "*-1\r\n")
	eventually(t, "the client to be idle in the event loop", inLoop(p))

	fresh := dial(t, addr)
	for range adoptAfter {
		fresh.exchange(cmd("BLPOP", "k", "now"), "*-1\r\n")
	}
	eventually(t, "the event loop to adopt the client", inLoop(fresh))
	fresh.send(cmd("BLPOP", "k", "0"))
	p.exchange(cmd("RPUSH", "k", "w"), ":1\r\n")
	fresh.want("*2\r\n$1\r\nk\r\n$1\r\nw\r\n")
	if inLoop(fresh)() {
		t.Error("client is still in the event loop after blocking")
	}
}

// Each client does something that the event loop cannot serve, and then returns to simple commands.
func TestClientsMoveFromEventLoopToGoroutineAndBack(t *testing.T) {
	overPlainAndTLS(t, DefaultConfig(), testMovesToGoroutineAndBack)
}

func testMovesToGoroutineAndBack(t *testing.T, srv *Server, dial func(testing.TB) peer) {
	big := strings.Repeat("x", 200_000)
	for what, ask := range map[string][2]string{
		"a transaction":      {cmd("MULTI") + cmd("SET", "k", "v") + cmd("EXEC"), "+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n"},
		"part of one":        {cmd("MULTI"), "+OK\r\n"},
		"a large value":      {cmd("SET", "k", big), "+OK\r\n"},
		"a long pipeline":    {strings.Repeat(cmd("COUNT", "a"), 5000), strings.Repeat(":2\r\n", 5000)},
		"a large reply":      {cmd("FILL", "1000000"), "$1000000\r\n" + strings.Repeat("x", 1000000) + "\r\n"},
		"a waiting command":  {cmd("BLPOP", "none", "0.01"), "*-1\r\n"},
		"an unknown command": {cmd("NONE"), "-ERR unknown command 'NONE', with args beginning with: \r\n"},
		"a line":             {"count a b\r\n", ":3\r\n"},
		"another protocol":   {cmd("HELLO", "3")[:0] + cmd("CLIENT", "SETNAME", "x"), "+OK\r\n"},
		"a subscription": {
			cmd("SUBSCRIBE", "c") + cmd("UNSUBSCRIBE", "c"),
			"*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n*3\r\n$11\r\nunsubscribe\r\n$1\r\nc\r\n:0\r\n",
		},
		"replies turned off":  {cmd("CLIENT", "REPLY", "OFF") + cmd("PING") + cmd("CLIENT", "REPLY", "ON"), "+OK\r\n"},
		"a skipped reply":     {cmd("CLIENT", "REPLY", "SKIP") + cmd("PING") + cmd("ECHO", "a"), "$1\r\na\r\n"},
		"a command in pieces": {cmd("COUNT", "a", "b"), ":3\r\n"},
	} {
		t.Run(what, func(t *testing.T) {
			p := adopted(t, srv, dial(t))
			if what == "a command in pieces" {
				for _, b := range []byte(ask[0]) {
					before := srv.Stats().InputBytes.Load()
					p.send(string(b))
					eventually(t, "the server to read the byte", func() bool { return srv.Stats().InputBytes.Load() > before })
				}
				p.want(ask[1])
			} else {
				p.exchange(ask[0], ask[1])
			}
			if what == "part of one" {
				p.exchange(cmd("SET", "k", "v")+cmd("DISCARD"), "+QUEUED\r\n+OK\r\n")
			}
			for i := range 20 {
				p.exchange(cmd("SET", "k", fmt.Sprint(i%10))+cmd("GET", "k"), fmt.Sprintf("+OK\r\n$1\r\n%d\r\n", i%10))
			}
			eventually(t, "the event loop to re-adopt the client", func() bool { return clientOf(srv, p).inLoop.idle.Load() })
		})
	}
}

// A client requests a reply above its output limit and starts reading only once the server is waiting. The test
// runs with the client on its own goroutine and in the event loop.
func TestReplyLargerThanOutputLimitIsDelivered(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxOutput = 1 << 20
	srv, addr := start(t, cfg, newMemBackend())
	const size = 15 << 20
	for served, p := range map[string]peer{"a goroutine": dial(t, addr), "the loop": looped(t, srv, addr)} {
		p.send(cmd("FILL", strconv.Itoa(size)))
		eventually(t, "the node to wait for the client", func() bool { return srv.ClientBuffers() > 3<<18 })
		if n, err := io.CopyN(io.Discard, p, size); err != nil {
			t.Errorf("client served by %s received %d of %d bytes: %v", served, n, size, err)
		}
		p.Close()
		eventually(t, "the memory to be free", func() bool { return srv.ClientBuffers() < 1<<18 })
	}
}

func TestEventLoopRemovesClosedConnections(t *testing.T) {
	cfg := DefaultConfig()
	srv, addr := start(t, cfg, newMemBackend())
	for what, end := range map[string]func(p peer){
		"by the client": func(p peer) { p.Conn.Close() },
		"by half":       func(p peer) { p.Conn.(*net.TCPConn).CloseWrite() },
		"by half, with a PING": func(p peer) {
			p.send(cmd("PING"))
			p.Conn.(*net.TCPConn).CloseWrite()
			p.want("+PONG\r\n")
		},
		"by the server":  func(p peer) { clientOf(srv, p).Kill() },
		"with a command": func(p peer) { p.exchange(cmd("QUIT"), "+OK\r\n") },
		"by a reset":     func(p peer) { p.Conn.(*net.TCPConn).SetLinger(0); p.Conn.Close() },
		"by wrong bytes": func(p peer) { p.exchange("*x\r\n", "-ERR Protocol error: invalid multibulk length\r\n") },
		"by a time-out": func(p peer) {
			srv.transport.Limits.Idle.Store(int64(30 * time.Millisecond))
			p.exchange(cmd("PING"), "+PONG\r\n")
		},
		"by a defect":      func(p peer) { p.send(cmd("BOOM")); p.wantEnd() },
		"while it is busy": func(p peer) { p.send(strings.Repeat(cmd("COUNT"), 50)); p.Conn.Close() },
	} {
		p := looped(t, srv, addr)
		end(p)
		eventually(t, "the end "+what, func() bool { return srv.ClientCount() == 0 })
		srv.transport.Limits.Idle.Store(0)
	}
	if idle, panics := srv.Stats().IdleTimeouts.Load(), srv.Stats().Panics.Load(); idle != 1 || panics != 1 {
		t.Errorf("IdleTimeouts = %d and Panics = %d, want 1 each", idle, panics)
	}
}

// Clients mix simple commands with ones that need a goroutine, and must always get the right replies.
//
//test:long
func TestClientsSwitchBetweenEventLoopAndGoroutines(t *testing.T) {
	cfg := DefaultConfig()
	cfg.loops = 3
	overPlainAndTLS(t, cfg, testSwitchesBetweenEventLoopAndGoroutines)
}

func testSwitchesBetweenEventLoopAndGoroutines(t *testing.T, srv *Server, dial func(testing.TB) peer) {
	var clients sync.WaitGroup
	for n := range 16 {
		clients.Go(func() {
			rng := rand.New(rand.NewPCG(1, uint64(n)))
			p, key, last := dial(t), fmt.Sprint("k", n), ""
			for range 1500 {
				switch rng.IntN(40) {
				case 0:
					p.exchange(cmd("MULTI")+cmd("GET", key)+cmd("EXEC"), "+OK\r\n+QUEUED\r\n*1\r\n"+bulk(last))
				case 1:
					p.exchange(cmd("BLPOP", "none", "0.001"), "*-1\r\n")
				case 2:
					last = strings.Repeat("v", 1+rng.IntN(10_000))
					p.exchange(cmd("SET", key, last), "+OK\r\n")
				case 3:
					p.exchange(strings.Repeat(cmd("GET", key), 30), strings.Repeat(bulk(last), 30))
				default:
					last = fmt.Sprint(rng.IntN(1000))
					p.exchange(cmd("SET", key, last)+cmd("GET", key), "+OK\r\n"+bulk(last))
				}
			}
		})
	}
	clients.Wait()
	if n := srv.Stats().Commands.Load(); n < 16*1500 {
		t.Errorf("Commands = %d, want at least one per request", n)
	}
}

func bulk(s string) string {
	if s == "" {
		return "$-1\r\n"
	}
	return fmt.Sprintf("$%d\r\n%s\r\n", len(s), s)
}

func TestEventLoopServesTheTrustedPort(t *testing.T) {
	srv, addr := startTrusted(t, DefaultConfig())
	p := looped(t, srv, addr)
	p.exchange(cmd("SET", "k", "v"), "+OK\r\n")
	srv.SetTrust(Trust{})
	p.wantEnd()
}

// stingyBackend treats FILL as large: it answers one at a time, and none in a shared batch.
type stingyBackend struct{ *memBackend }

func (s stingyBackend) Do(ctx context.Context, calls []command.Call) []resp.Value {
	replies := make([]resp.Value, len(calls))
	if calls[0].Spec.Name != "fill" {
		return s.memBackend.Do(ctx, calls)
	}
	if hold := replybudget.From(ctx); hold.Next(1).Large == 1 && hold.Charge(1<<20) == nil {
		copy(replies, s.memBackend.Do(ctx, calls[:1]))
	}
	return replies
}

func TestEventLoopLeavesUnexecutedCallsToTheClient(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Replies = replybudget.New(func() replybudget.Limits { return replybudget.LimitsFor(1) }, nil)
	srv, addr := start(t, cfg, stingyBackend{newMemBackend()})
	p := looped(t, srv, addr)
	p.exchange(cmd("FILL", "1")+cmd("PING")+cmd("FILL", "2")+cmd("PING"), "$1\r\nx\r\n+PONG\r\n$2\r\nxx\r\n+PONG\r\n")
	if u := cfg.Replies.Usage(); u.Taken == 0 || u.Held() != 0 {
		t.Errorf("usage = %+v, want all that was taken returned", u)
	}
}
