package redisproto

import (
	"context"
	"fmt"
	"io"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/respclient"
)

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// tinyNode starts a server whose quotas have their lower bounds.
func tinyNode(t *testing.T) (*Server, string) {
	cfg := DefaultConfig()
	cfg.Memory = func() int64 { return 1 }
	return start(t, cfg, newMemBackend())
}

func (p peer) read() resp.Value {
	p.t.Helper()
	v, err := respclient.Read(p.Reader)
	if err != nil {
		p.t.Fatal(err)
	}
	return v
}

// untilRefused sends the commands that next returns, each with the given number of replies, up to the first error.
func (p peer) untilRefused(replies int, next func(i int) []string) (accepted int, refusal string) {
	p.t.Helper()
	for i := range 500 {
		p.send(cmd(next(i)...))
		for range replies {
			if v := p.read(); v.IsError() {
				return i, v.Str
			}
		}
	}
	p.t.Fatal("no command was refused")
	return 0, ""
}

// names returns a command with n arguments of the given length, which no other i shares.
func names(command, prefix string, i, n, length int) []string {
	args := []string{command}
	for j := range n {
		args = append(args, fmt.Sprintf("%s%0*d", prefix, length, i*n+j))
	}
	return args
}

func TestClientsCannotGrowTheirStateBeyondItsQuota(t *testing.T) {
	const clients, many = 3, 200
	big := strings.Repeat("x", 1<<20)
	for name, tt := range map[string]struct {
		limit   int64
		first   string
		replies int
		next    func(i int) []string
	}{
		"short channels": {minSubscriptions, "", many, func(i int) []string { return names("SUBSCRIBE", "", i, many, 8) }},
		"long channels":  {minSubscriptions, "", 1, func(i int) []string { return names("SSUBSCRIBE", "", i, 1, 100_000) }},
		"patterns":       {minSubscriptions, "", 10, func(i int) []string { return names("PSUBSCRIBE", "*[ab]*", i, 10, 100) }},
		"prefixes": {minSubscriptions, "", 1, func(i int) []string {
			return []string{"CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", fmt.Sprint(i, big[:100_000])}
		}},
		"transactions": {minTransactions, "MULTI", 1, func(int) []string { return []string{"SET", "k", big} }},
		"watched keys": {minTransactions, "", 1, func(i int) []string { return names("WATCH", "", i, 10, 60_000) }},
	} {
		t.Run(name, func(t *testing.T) {
			srv, addr := tinyNode(t)
			before := liveHeap()
			var greedy []peer
			for n := range clients {
				p := dial(t, addr)
				greedy = append(greedy, p)
				if tt.first != "" {
					p.exchange(cmd(tt.first), "+OK\r\n")
				}
				want := "ERR this node's memory for "
				if n == 0 {
					want = "ERR this connection's "
				}
				accepted, got := p.untilRefused(tt.replies, func(i int) []string { return tt.next(1000*n + i) })
				if !strings.HasPrefix(got, want) {
					t.Errorf("client %d got %q, want %q", n, got, want)
				}
				if tt.first == "MULTI" { // the refusal has freed the queue
					p.exchange(lines("DISCARD", "MULTI"), "+OK\r\n+OK\r\n")
					for i := range accepted {
						p.exchange(cmd(tt.next(i)...), "+QUEUED\r\n")
					}
				}
			}
			srv.Deliver([]Message{{Channel: fmt.Sprintf("c%0100d", 0)}})
			if grown := liveHeap() - before - srv.ClientBuffers(); grown > tt.limit {
				t.Errorf("the clients hold %d bytes, want at most %d", grown, tt.limit)
			}

			other := dial(t, addr)
			other.exchange(cmd("MULTI")+cmd("SET", "a", big[:30_000])+cmd("EXEC"), "+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n")
			other.exchange(cmd("SUBSCRIBE", big[:10_000]), confirm(big[:10_000], 1))
			for _, p := range append(greedy, other) {
				p.Conn.Close()
			}
			eventually(t, "empty quotas", func() bool { return srv.subscribed.used.Load() == 0 && srv.queued.used.Load() == 0 })
		})
	}
}

func TestQuotasAreReleasedWhileConnected(t *testing.T) {
	srv, addr := tinyNode(t)
	p := dial(t, addr)
	for _, commands := range []string{
		lines("SUBSCRIBE a a b", "PSUBSCRIBE a*", "SUBSCRIBE a", "UNSUBSCRIBE", "PUNSUBSCRIBE a*"),
		lines("SUBSCRIBE a", "RESET"),
		cmd("SUBSCRIBE", "a", strings.Repeat("x", minSubscriptions/2)),
		lines("CLIENT TRACKING ON BCAST PREFIX a", "CLIENT TRACKING ON BCAST PREFIX b", "CLIENT TRACKING OFF"),
		lines("WATCH a", "MULTI", "SET a 1", "EXEC"),
		lines("WATCH a", "MULTI", "SET a 1", "DISCARD"),
		lines("WATCH a", "UNWATCH", "WATCH elsewhere"),
	} {
		p.send(commands + cmd("ECHO", "end"))
		for p.read().Str != "end" {
		}
		if subscribed, queued := srv.subscribed.used.Load(), srv.queued.used.Load(); subscribed != 0 || queued != 0 {
			t.Fatalf("after %.80q, the client holds %d and %d bytes", commands, subscribed, queued)
		}
	}
}

func TestSubscriptionIsChargedForItsCopiesOnOtherNodes(t *testing.T) {
	cfg := DefaultConfig()
	cfg.Memory = func() int64 { return 1 }
	cfg.Nodes = func() int { return 5 }
	_, addr := start(t, cfg, newMemBackend())
	p := dial(t, addr)
	p.send(cmd("SUBSCRIBE", strings.Repeat("x", minSubscriptions/2/5)))
	if !p.read().IsError() {
		t.Error("accepted a name whose five copies exceed the connection's limit")
	}
}

func TestFullQuotaLeavesEachClientSomeMemory(t *testing.T) {
	q := quota{limit: func() int64 { return 1 << 20 }}
	for !q.take(0, smallBytes).IsError() {
	}
	if used := q.used.Load(); used != 1<<20 || q.take(0, assuredBytes).IsError() || !q.take(assuredBytes, 1).IsError() {
		t.Errorf("with %d bytes in use, a client must get exactly assuredBytes", used)
	}
}

func TestCompactMapReturnsMemory(t *testing.T) {
	var m compactMap[int, int]
	before := liveHeap()
	const n = 100_000
	for i := range n {
		m.set(i, i)
	}
	for i := range m.m {
		if i > 0 {
			m.delete(i)
		}
	}
	if grown := liveHeap() - before; len(m.m) != 1 || grown > n {
		t.Errorf("%d elements take %d bytes, want 1 and little", len(m.m), grown)
	}
}

func TestTrackedKeysAreLimitedInBytes(t *testing.T) {
	srv, _ := tinyNode(t)
	before := liveHeap()
	for i := range 100_000 {
		srv.trackingTable.remember(1, [][]byte{fmt.Appendf(nil, "%0200d", i)})
	}
	if grown := liveHeap() - before; grown > minTracked*5/4 { // the map has spare capacity
		t.Errorf("the table takes %d bytes, want about %d", grown, minTracked)
	}
}

func TestACLLogDoesNotKeepLongNames(t *testing.T) {
	var d denials
	d.max.Store(maxDenials)
	before := liveHeap()
	for i := range 20 {
		long := fmt.Sprint(i, strings.Repeat("x", 1<<20))
		d.note(denial{object: long, user: long})
	}
	if grown := liveHeap() - before; grown > 1<<20 || len(d.latest) != 20 {
		t.Errorf("%d entries take %d bytes", len(d.latest), grown)
	}
}

func TestMonitorAbridgesLongCommands(t *testing.T) {
	_, addr := start(t, DefaultConfig(), newMemBackend())
	monitor, p := dial(t, addr), dial(t, addr)
	monitor.exchange(cmd("MONITOR"), "+OK\r\n")
	p.send(cmd("SET", "k", strings.Repeat("x", maxMonitored+100), "NX"))
	if line, want := monitor.read().Str, `xx... (106 more bytes)" "... (1 more arguments)"`; !strings.HasSuffix(line, want) {
		t.Errorf("the line ends with %q, want %q", line[len(line)-len(want):], want)
	}
}

func TestHeldMessagesCountAsClientBuffers(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	p := dial(t, addr)
	p.exchange(cmd("SUBSCRIBE", "a"), confirm("a", 1))
	box := &mailbox{wire: srv.clients.get(1).wire}
	box.hold()
	const size = 1 << 20
	f := newFrame(resp.Str(strings.Repeat("x", size)))
	box.send(f)
	if held := srv.ClientBuffers(); held < size {
		t.Errorf("client buffers = %d with a held message of %d bytes", held, size)
	}
	box.close()
	box.send(f)
	if held := srv.ClientBuffers(); held >= size {
		t.Errorf("client buffers = %d after the mailbox has closed", held)
	}
}

func TestMessageIsNotEncodedForDisconnectedSubscriber(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxPubSubOutput = 64 << 10
	srv, addr := start(t, cfg, newMemBackend())
	p := dial(t, addr)
	const patterns, size = 200, 1 << 20
	for i := range patterns {
		p.send(cmd("PSUBSCRIBE", fmt.Sprintf("[a%d]", i)))
		p.read()
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	srv.Deliver([]Message{{Channel: "a", Payload: strings.Repeat("x", size)}})
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 20*size {
		t.Errorf("one message allocated %d bytes", allocated)
	}
}

func TestCostlyPatternsAndChannelsAreRefused(t *testing.T) {
	_, addr := start(t, DefaultConfig(), newMemBackend())
	p := dial(t, addr)
	costly := "*" + strings.Repeat("?", 30_000) + "*"
	for _, args := range [][]string{
		{"PSUBSCRIBE", "a", costly}, {"PUBSUB", "CHANNELS", costly}, {"CONFIG", "GET", costly},
		{"COMMAND", "LIST", "FILTERBY", "PATTERN", costly}, {"PUBLISH", strings.Repeat("x", 100_000), "m"},
	} {
		p.send(cmd(args...))
		if got := p.read().Str; !strings.HasSuffix(got, "use a shorter one") {
			t.Errorf("%s = %.80q, want a refusal", args[0], got)
		}
	}
}

// slowPublisher is a backend whose Publish waits for large messages until proceed is closed.
type slowPublisher struct {
	*memBackend
	waiting atomic.Int64
	proceed chan struct{}
}

func (b *slowPublisher) Publish(ctx context.Context, messages []Message) []int {
	if len(messages[0].Payload) >= largeMessage {
		b.waiting.Add(1)
		<-b.proceed
	}
	return b.memBackend.Publish(ctx, messages)
}

func TestLargeMessagesTakeTurnsAndSmallOnesPass(t *testing.T) {
	b := &slowPublisher{memBackend: newMemBackend(), proceed: make(chan struct{})}
	srv, addr := start(t, DefaultConfig(), b)
	large := cmd("PUBLISH", "a", strings.Repeat("x", largeMessage))
	var publishers []peer
	for range 10 {
		p := dial(t, addr)
		p.send(large)
		publishers = append(publishers, p)
	}
	eventually(t, "all messages to arrive", func() bool {
		return srv.stats.InputBytes.Load() == int64(len(publishers)*len(large)) && b.waiting.Load() >= maxPublishing
	})
	dial(t, addr).exchange(cmd("PUBLISH", "a", "small"), ":0\r\n")
	if n := b.waiting.Load(); n != maxPublishing {
		t.Errorf("%d large messages are being published at once, want %d", n, maxPublishing)
	}
	close(b.proceed)
	for _, p := range publishers {
		p.want(":0\r\n")
	}
}

// slowQueries is a backend whose QueryNodes waits until proceed is closed.
type slowQueries struct{ slowPublisher }

func (b *slowQueries) QueryNodes(ctx context.Context, query [][]byte) ([]resp.Value, []string, resp.Value) {
	b.waiting.Add(1)
	<-b.proceed
	return b.memBackend.QueryNodes(ctx, query)
}

func TestListingsOfAllNodesTakeTurns(t *testing.T) {
	b := &slowQueries{slowPublisher{memBackend: newMemBackend(), proceed: make(chan struct{})}}
	srv, addr := start(t, DefaultConfig(), b)
	var clients []peer
	listings := []string{"PUBSUB CHANNELS\r\n", "CLIENT LIST    \r\n"}
	for i := range 4 * maxListings {
		p := dial(t, addr)
		p.send(listings[i%2])
		clients = append(clients, p)
	}
	eventually(t, "all commands to arrive", func() bool {
		return srv.stats.InputBytes.Load() == int64(len(clients)*len(listings[0])) && b.waiting.Load() >= maxListings
	})
	if n := b.waiting.Load(); n != maxListings {
		t.Errorf("%d listings run at once, want %d", n, maxListings)
	}
	close(b.proceed)
	for _, p := range clients {
		if v := p.read(); v.IsError() {
			t.Error(v.Str)
		}
	}
}

func TestLocalRepliesDoNotPileUpBehindAPendingCall(t *testing.T) {
	srv, _ := start(t, DefaultConfig(), newMemBackend())
	conn, other := net.Pipe()
	go io.Copy(io.Discard, other)
	c := newClient(srv, 1, conn, nil)
	defer c.Kill()
	c.forgetUser()
	c.run([][]byte{[]byte("GET"), []byte("k")})
	if c.batch.len() != 1 {
		t.Fatal("GET is not pending")
	}
	for range 10 {
		c.run([][]byte{[]byte("ECHO"), make([]byte, maxCallBytes/4)})
	}
	if n := len(c.batch.locals); n > 4 {
		t.Errorf("%d replies are held back, want at most 4", n)
	}
}
