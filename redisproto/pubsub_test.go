package redisproto

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/respclient"
)

func TestPubSubRepliesMatchRedis(t *testing.T) {
	_, mine := start(t, DefaultConfig(), newMemBackend())
	// Every command sequence ends with RESET, because a subscriber may not send the ECHO that marks the end of
	// the test's input.
	end := func(commands ...string) string { return lines(append(commands, "RESET")...) }
	compare(t, mine, realRedis(t), []string{
		end("SUBSCRIBE", "SUBSCRIBE a", "GET a", "CLIENT ID", "MULTI", "EXEC", "nosuch", "get", "PING", "PING hi",
			"PING a b", "SUBSCRIBE a b b", "UNSUBSCRIBE b",
			"UNSUBSCRIBE", "UNSUBSCRIBE", "UNSUBSCRIBE zz yy", "GET a"),
		end("PSUBSCRIBE a* b", "PSUBSCRIBE a*", "SUBSCRIBE x", "PUNSUBSCRIBE b nosuch a*", "PUNSUBSCRIBE", "UNSUBSCRIBE x", "PUNSUBSCRIBE"),
		end("SSUBSCRIBE a b", "SSUBSCRIBE a", "GET a", "SUNSUBSCRIBE b a", "SUNSUBSCRIBE", "SUBSCRIBE x", "SSUBSCRIBE y", "SUNSUBSCRIBE y", "UNSUBSCRIBE"),
		end("HELLO 3", "SUBSCRIBE a", "PSUBSCRIBE a*", "SSUBSCRIBE a", "GET a", "PUBLISH a m", "SPUBLISH a m", "PUBLISH b m", "PING", "PING x", "HELLO 2",
			"PUBLISH a m", "PING", "UNSUBSCRIBE", "PUNSUBSCRIBE", "SUNSUBSCRIBE", "PING"),
		end("HELLO 3", "SUBSCRIBE a", "CLIENT REPLY OFF", "PUBLISH a m", "UNSUBSCRIBE a", "CLIENT REPLY ON"),
		end("HELLO 3", "CLIENT REPLY SKIP", "SUBSCRIBE a b", "CLIENT REPLY SKIP", "PUBLISH a x", "PING"),
		end("CLIENT REPLY OFF", "SUBSCRIBE a", "RESET", "PING"),
		end("SUBSCRIBE a", "RESET", "GET a", "PUBLISH a x", "MULTI", "GET a", "DISCARD"), end("SUBSCRIBE a", "QUIT"),
		end("MULTI", "SUBSCRIBE a b", "PING", "EXEC", "GET a", "UNSUBSCRIBE b a", "GET a"),
		end("MULTI", "SSUBSCRIBE a", "UNSUBSCRIBE", "PUBLISH a b", "PUBSUB NUMSUB a", "MONITOR", "EXEC", "GET a"),
		end("MULTI", "SUBSCRIBE a", "PUBLISH nobody b", "UNSUBSCRIBE a", "GET nosuch", "EXEC", "GET a"),
		end("PUBSUB", "PUBSUB FOO", "PUBSUB CHANNELS", "PUBSUB CHANNELS a b", "PUBSUB NUMSUB", "PUBSUB NUMSUB a b", "PUBSUB NUMPAT", "PUBSUB NUMPAT x",
			"PUBSUB SHARDCHANNELS", "PUBSUB SHARDCHANNELS a b", "PUBSUB SHARDNUMSUB", "PUBSUB SHARDNUMSUB a", "PUBSUB HELP x"),
		end("HELLO 3", "SUBSCRIBE a b", "PSUBSCRIBE a* z", "PSUBSCRIBE a*", "SSUBSCRIBE s", "PUBSUB CHANNELS b*", "PUBSUB NUMSUB a a x", "PUBSUB NUMPAT",
			"PUBSUB SHARDCHANNELS", "PUBSUB SHARDNUMSUB s a", "PUBSUB CHANNELS s"),
		end("PUBLISH", "PUBLISH a", "PUBLISH a b c", "SPUBLISH a b", "PUBLISH a b", "SET a 1", "PUBLISH a b", "GET a",
			"CLIENT REPLY SKIP", "PUBLISH a b", "PING"),
	})
}

func message(channel, text string) string {
	return fmt.Sprintf("*3\r\n$7\r\nmessage\r\n$%d\r\n%s\r\n$%d\r\n%s\r\n", len(channel), channel, len(text), text)
}

func confirm(channel string, n int) string {
	return fmt.Sprintf("*3\r\n$9\r\nsubscribe\r\n$%d\r\n%s\r\n:%d\r\n", len(channel), channel, n)
}

// Two servers share one backend, like the nodes of a cluster.
func TestPublishReachesSubscribersOnAllNodes(t *testing.T) {
	m := newMemBackend()
	_, here := start(t, DefaultConfig(), m)
	_, there := start(t, DefaultConfig(), m)
	near, far, p := dial(t, here), dial(t, there), dial(t, here)
	near.exchange(cmd("SUBSCRIBE", "a"), confirm("a", 1))
	far.exchange(cmd("SUBSCRIBE", "b", "a"), confirm("b", 1)+confirm("a", 2))
	far.exchange(cmd("PSUBSCRIBE", "[ab]", "a*"), "*3\r\n$10\r\npsubscribe\r\n$4\r\n[ab]\r\n:3\r\n*3\r\n$10\r\npsubscribe\r\n$2\r\na*\r\n:4\r\n")
	p.exchange(lines("PUBLISH a 1", "PING", "PUBLISH b 2", "SET k v", "PUBLISH c 3", "PUBSUB CHANNELS", "PUBSUB NUMSUB a c b", "PUBSUB NUMPAT"),
		":4\r\n+PONG\r\n:2\r\n+OK\r\n:0\r\n*2\r\n$1\r\na\r\n$1\r\nb\r\n*6\r\n$1\r\na\r\n:2\r\n$1\r\nc\r\n:0\r\n$1\r\nb\r\n:1\r\n:2\r\n")
	if got := fmt.Sprint(m.publishes); got != "[2 1]" {
		t.Errorf("Publish batch sizes = %v, want [2 1]", got)
	}
	near.want(message("a", "1"))
	far.want(message("a", "1"))
	far.Conn.Close()
	eventually(t, "the far client to disconnect", func() bool {
		p.send(cmd("PUBLISH", "a", "2"))
		line, _ := p.ReadString('\n')
		return line == ":1\r\n"
	})
	if line := clientLine(t, p, 1); !strings.Contains(line, " flags=P db=0 sub=1 psub=0 ssub=0 ") {
		t.Errorf("CLIENT LIST = %s, want flags=P and sub=1", line)
	}
	p.exchange(cmd("CLIENT", "KILL", "TYPE", "pubsub"), ":1\r\n")
}

// Messages are published while the client sends commands. Each must arrive intact, outside any reply, and after
// the subscription's confirmation.
func TestMessagesAreOrderedAndNotInterleavedWithReplies(t *testing.T) {
	m := newMemBackend()
	srv, addr := start(t, DefaultConfig(), m)
	server, config := certificate(t)
	tlsSrv, tlsAddr := startTLS(t, DefaultConfig(), server)
	const n = 400
	for name, tt := range map[string]struct {
		srv  *Server
		dial func() peer
	}{
		"plain": {srv, func() peer { return dial(t, addr) }},
		"TLS": {tlsSrv, func() peer {
			conn := tls.Client(dial(t, tlsAddr).Conn, withName(config))
			return peer{conn, bufio.NewReader(conn), t}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			p := tt.dial()
			p.send(cmd("HELLO", "3"))
			if _, err := respclient.Read(p.Reader); err != nil {
				t.Fatal(err)
			}
			var wg sync.WaitGroup
			stop := make(chan struct{})
			unread := make(chan struct{}, 1000) // semaphore that keeps unread messages within the output limit
			for publisher := range 2 {
				wg.Go(func() {
					for i := 0; ; i++ {
						select {
						case <-stop:
							return
						default:
						}
						if tt.srv.Deliver([]Message{{Channel: "c", Payload: fmt.Sprint(publisher, " ", i)}})[0] == 0 {
							i-- // the client has not subscribed yet: publish this message again
							continue
						}
						select {
						case unread <- struct{}{}:
						case <-stop:
						}
					}
				})
			}
			ahead := make(chan struct{}, 50) // semaphore that keeps unread replies within the output limit
			wg.Go(func() {
				for range n {
					ahead <- struct{}{}
					p.send(cmd("SUBSCRIBE", "c") + cmd("MULTI") + cmd("FILL", "1000") + cmd("FILL", "70000") +
						cmd("EXEC") + cmd("FILL", "100000") + cmd("UNSUBSCRIBE", "c"))
				}
			})
			next := map[string]int{}
			on := false
			for done := 0; done < n; {
				v, err := respclient.Read(p.Reader)
				if err != nil {
					t.Fatal(err)
				}
				switch {
				case v.Kind == resp.Push && v.Elems[0].Str == "subscribe":
					on = true
				case v.Kind == resp.Push && v.Elems[0].Str == "unsubscribe":
					on = false
					done++
					<-ahead
				case v.Kind == resp.Push:
					var publisher string
					var i int
					fmt.Sscan(v.Elems[2].Str, &publisher, &i)
					if !on || i < next[publisher] {
						t.Fatalf("message %v, subscribed: %v, expected %d", v.Elems[2].Str, on, next[publisher])
					}
					next[publisher] = i + 1
					<-unread
				case v.IsError():
					t.Fatal(v.Str)
				case v.Kind == resp.Array && len(v.Elems) != 2:
					t.Fatalf("EXEC returned %d replies, want 2", len(v.Elems))
				}
			}
			close(stop)
			wg.Wait()
		})
	}
}

func TestSlowSubscribersAreClosed(t *testing.T) {
	for name, limit := range map[string]func(*Config){
		"hard": func(c *Config) { c.MaxPubSubOutput, c.SoftPubSubOutput = 1<<20, 0 },
		"soft": func(c *Config) { c.SoftPubSubOutput, c.SoftPubSubTimeout = 1<<18, time.Millisecond },
	} {
		t.Run(name, func(t *testing.T) {
			cfg := DefaultConfig()
			limit(&cfg)
			srv, addr := start(t, cfg, newMemBackend())
			p := dial(t, addr)
			p.exchange(cmd("SUBSCRIBE", "a"), confirm("a", 1))
			text := strings.Repeat("x", 100_000)
			eventually(t, "the client to be closed", func() bool {
				for range 10 {
					srv.Deliver([]Message{{Channel: "a", Payload: text}})
				}
				return srv.ClientCount() == 0
			})
			if n := srv.Stats().OutputLimit.Load(); n != 1 {
				t.Errorf("OutputLimit = %d, want 1", n)
			}
		})
	}
}

func TestIdleTimeoutExemptsSubscribers(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	p := dial(t, addr)
	p.exchange(startIdleTimeout+cmd("SUBSCRIBE", "a"), "+OK\r\n"+confirm("a", 1))
	dial(t, addr).wantEnd()
	srv.Deliver([]Message{{Channel: "a", Payload: "x"}})
	p.want(message("a", "x"))
	p.exchange(cmd("UNSUBSCRIBE"), "*3\r\n$11\r\nunsubscribe\r\n$1\r\na\r\n:0\r\n")
	p.wantEnd()
}

// TestPubSubMessagesReachBlockedClients checks that a blocked client receives the messages of its
// subscriptions.
func TestPubSubMessagesReachBlockedClients(t *testing.T) {
	m := newMemBackend()
	srv, addr := start(t, DefaultConfig(), m)
	p := subscriber(t, addr)
	p.send(cmd("BLPOP", "q", "0"))
	eventually(t, "the client to wait", func() bool { return m.waits() == 1 })
	for range 100 {
		p.send(cmd("PING")) // PING is answered only after BLPOP is served
		srv.Deliver([]Message{{Channel: "a", Payload: "x"}})
		p.want(pushed("a", "x"))
	}
}

func TestShutdownClosesSubscribers(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	p := dial(t, addr)
	p.exchange(cmd("SUBSCRIBE", "a"), confirm("a", 1))
	if err := srv.Shutdown(context.Background()); err != nil {
		t.Error(err)
	}
	p.wantEnd()
	if n := srv.Deliver([]Message{{Channel: "a"}})[0]; n != 0 {
		t.Errorf("%d clients got a message after Shutdown, want 0", n)
	}
}

// A message published while the backend executes a subscriber's command must follow that command's reply.
func TestPubSubMessagesFollowRepliesToEarlierCommands(t *testing.T) {
	m := newMemBackend()
	m.block, m.inside = make(chan struct{}), make(chan struct{}, 1)
	srv, addr := start(t, DefaultConfig(), m)
	p := subscriber(t, addr)
	p.send(cmd("PING") + cmd("SET", "k", "v") + cmd("PING"))
	<-m.inside
	srv.Deliver([]Message{{Channel: "a", Payload: "x"}})
	close(m.block)
	p.want("+PONG\r\n+OK\r\n+PONG\r\n" + pushed("a", "x"))
}

// subscriber returns a RESP3 client subscribed to the channel "a".
func subscriber(t *testing.T, addr string) peer {
	t.Helper()
	p := dial(t, addr)
	p.send(cmd("HELLO", "3"))
	if _, err := respclient.Read(p.Reader); err != nil {
		t.Fatal(err)
	}
	p.exchange(cmd("SUBSCRIBE", "a"), strings.Replace(confirm("a", 1), "*", ">", 1))
	return p
}

// pushed encodes a message in RESP3.
func pushed(channel, text string) string { return strings.Replace(message(channel, text), "*", ">", 1) }

// echoingPublisher is a backend in which another client publishes just before each PUBLISH.
type echoingPublisher struct{ *memBackend }

func (b echoingPublisher) Publish(ctx context.Context, messages []Message) []int {
	b.servers[0].Deliver([]Message{{Channel: "a", Payload: "other"}})
	return b.memBackend.Publish(ctx, messages)
}

func TestPublisherReceivesOnlyItsOwnMessageBeforePublishReply(t *testing.T) {
	_, addr := start(t, DefaultConfig(), echoingPublisher{newMemBackend()})
	subscriber(t, addr).exchange(cmd("PUBLISH", "a", "own"), pushed("a", "own")+":1\r\n"+pushed("a", "other"))
}

// A message follows the reply to any command sent before it was published, even one the server had not read.
func TestPubSubMessagesFollowRepliesToCommandsStillInSocket(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	p := subscriber(t, addr)
	for range 1000 {
		p.send(cmd("SET", "k", "v"))
		srv.Deliver([]Message{{Channel: "a", Payload: "x"}})
		p.want("+OK\r\n" + pushed("a", "x"))
	}
}

func TestPartialCommandDoesNotDelayPubSubMessages(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	p := subscriber(t, addr)
	for range 100 {
		p.send("*1\r\n$4\r\n")
		srv.Deliver([]Message{{Channel: "a", Payload: "x"}})
		p.want(pushed("a", "x"))
		p.exchange("PING\r\n", "+PONG\r\n")
	}
}
