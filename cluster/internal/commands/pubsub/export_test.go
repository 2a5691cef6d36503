package pubsub

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
	"phonond/cluster/test/simnet"
	"phonond/redisproto"
	"phonond/scripts/harness/virtualtime"
)

const rtt = 60 * time.Millisecond

// testNode is a broker without clients.
type testNode struct {
	*Broker
	alive    context.Context // like the replicas of a stopping node, it outlasts the tasks
	crash    func()
	endCalls func()       // cancels the context of its RPCs
	sent     atomic.Int64 // bytes written to outgoing connections

	mu       sync.Mutex
	received []string // the channels of the messages from other nodes
}

// pair is a publisher's node and a subscriber's node, one rtt apart.
type pair struct {
	t        *testing.T
	net      *simnet.Network
	pub, sub *testNode
}

func withPair(t *testing.T, test func(*pair)) {
	virtualtime.Test(t, func(t *testing.T) {
		p := &pair{t: t, net: simnet.New()}
		p.net.Latency("pub", "sub", rtt)
		p.pub, p.sub = p.start("pub"), p.start("sub")
		defer func() {
			p.pub.crash()
			p.sub.crash()
		}()
		p.awaitFiltering()
		test(p)
	})
}

type leadsNothing struct{}

func (leadsNothing) Running() bool                { return true }
func (leadsNothing) All() map[string]*group.Group { return nil }

type countingConn struct {
	net.Conn
	written *atomic.Int64
}

func (c countingConn) Write(b []byte) (int, error) {
	c.written.Add(int64(len(b)))
	return c.Conn.Write(b)
}

func (p *pair) start(name string) *testNode {
	n, host, began := &testNode{}, p.net.Host(name, ""), time.Now()
	ln, err := host.Listen(name + ":7379")
	if err != nil {
		p.t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	n.alive = ctx
	running := new(tasks.Tasks)
	running.Ctx, running.Cancel = context.WithCancel(ctx)
	calls, endCalls := context.WithCancel(ctx)
	n.endCalls = endCalls
	peers := rpc.New(rpc.Config{
		Self: name, Ctx: calls, Log: slog.New(slog.DiscardHandler), Replicas: noReplicas{},
		Links: dialer(func(ctx context.Context, to string) (net.Conn, error) {
			c, err := host.Dial(ctx, to+":7379")
			return countingConn{c, &n.sent}, err
		}),
	})
	server := new(late.Value[*redisproto.Server])
	server.Set(new(redisproto.Server))
	n.Broker = New(Config{
		Peers:  peers,
		Groups: leadsNothing{},
		State:  new(metadata.State),
		Tasks:  running,
		Uptime: func() time.Duration { return time.Since(began) },
		Server: server,
	})
	n.SetNodes([]string{"pub", "sub"})
	n.Start()
	peers.RegisterNotify(func(in []byte) ([]byte, error) {
		if isNumbered(in) {
			return n.receiveStream(in)
		}
		messages, _ := decodeMessages(in) // receive returns the error
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, m := range messages {
			n.received = append(n.received, m.Channel)
		}
		return n.receive(in)
	})
	running.Go(func() { peers.Serve(ln) })
	n.crash = func() {
		p.net.Crash(name)
		cancel()
		peers.Close()
		running.Wait()
	}
	return n
}

func (n *testNode) got(channel string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Contains(n.received, channel)
}

func (n *testNode) subscribe(channel string, count int) (took time.Duration) {
	began := time.Now()
	n.SetSubscribers(redisproto.Topic{Name: channel}, count)
	n.Announce(context.Background())
	return time.Since(began)
}

func (n *testNode) publish(channel, payload string) int {
	return n.Publish(context.Background(), rpc.Origin{}, []redisproto.Message{{Channel: channel, Payload: payload}})[0]
}

// withholds publishes a message and reports whether the node sent nothing.
func (p *pair) withholds(channel string) bool {
	peer, lost := p.pub.peer("sub"), p.pub.lost.Load()
	synctest.Wait()
	inFlight := peer.inFlight.Load()
	p.pub.send(rpc.Origin{}, []redisproto.Message{{Channel: channel}})
	return peer.inFlight.Load() == inFlight && p.pub.lost.Load() == lost
}

func (p *pair) await(what string, ok func() bool) {
	p.t.Helper()
	for end := time.Now().Add(10 * time.Second); !ok(); time.Sleep(rtt / 4) {
		if time.Now().After(end) {
			p.t.Fatalf("timed out waiting for %s", what)
		}
	}
}

// awaitFiltering waits until the publisher's node holds a lease.
func (p *pair) awaitFiltering() {
	p.t.Helper()
	p.await("a lease", func() bool { return p.withholds("nobody") })
}

func TestOnlyANewSubscriptionWaitsForTheStart(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		began := time.Now()
		n := testNode{Broker: &Broker{
			cfg:   Config{Tasks: &tasks.Tasks{Ctx: t.Context()}, Uptime: func() time.Duration { return time.Since(began) }},
			local: newTable(),
		}}
		for _, step := range []struct {
			subscribers int
			want        time.Duration
		}{{1, startTimeout}, {2, startTimeout}, {1, 0}, {0, 0}} {
			if took := n.subscribe("a", step.subscribers); took != step.want {
				t.Errorf("the change to %d subscribers took %v, want %v", step.subscribers, took, step.want)
			}
		}
	})
}

func TestEndedSubscriptionsDoNotPileUpForSlowPeer(t *testing.T) {
	withPair(t, func(p *pair) {
		const nameBytes = 64 << 10
		for i := range 4 * maxEnded / nameBytes {
			topic := redisproto.Topic{Name: fmt.Sprintf("%0*d", nameBytes, i)}
			p.sub.SetSubscribers(topic, 1)
			p.sub.SetSubscribers(topic, 0)
		}
		p.sub.Broker.mu.Lock()
		unsent := len(p.sub.peer("pub").export.unsent)
		p.sub.Broker.mu.Unlock()
		if unsent*nameBytes > maxEnded {
			t.Errorf("%d ended subscriptions wait for the peer", unsent)
		}
		p.sub.subscribe("news", 1)
		if p.withholds("news") {
			t.Error("the peer withholds a message for a confirmed subscription")
		}
		p.awaitFiltering()
	})
}

// TestConfirmedSubscriptionSurvivesFaults injects each fault before, during and after an update, while the
// publisher's node holds a lease.
func TestConfirmedSubscriptionSurvivesFaults(t *testing.T) {
	faults := map[string]func(*pair){
		"partition":         func(p *pair) { p.net.Cut("pub", "sub") },
		"cut to publisher":  func(p *pair) { p.net.CutOneWay("sub", "pub") },
		"cut to subscriber": func(p *pair) { p.net.CutOneWay("pub", "sub") },
		"reset":             func(p *pair) { p.net.Reset("pub", "sub") },
		"reset and cut":     func(p *pair) { p.net.Cut("pub", "sub"); p.net.Reset("pub", "sub") },
		"slow link":         func(p *pair) { p.net.Delay("sub", "pub", 1500*time.Millisecond) },
		"publisher restart": func(p *pair) { p.pub.crash(); p.pub = p.start("pub") },
	}
	for name, fault := range faults {
		for _, at := range []time.Duration{0, rtt / 4, 3 * rtt / 4, 5 * rtt / 4} {
			t.Run(fmt.Sprint(name, " at ", at), func(t *testing.T) {
				withPair(t, func(p *pair) {
					p.sub.subscribe("gone", 1)
					p.sub.SetSubscribers(redisproto.Topic{Name: "gone"}, 0)
					took := make(chan time.Duration)
					go func() { took <- p.sub.subscribe("news", 2) }()
					time.Sleep(at)
					fault(p)
					if d := <-took; d > replyTimeout+leaseDuration {
						p.t.Errorf("the subscription took %v", d)
					}
					for range 30 {
						if p.withholds("news") {
							p.t.Fatal("a message was withheld from a confirmed subscriber")
						}
						time.Sleep(200 * time.Millisecond)
					}
					p.net.HealAll()
					p.net.Latency("pub", "sub", rtt)
					p.awaitFiltering()
					if news, gone := p.pub.publish("news", ""), p.pub.publish("gone", ""); news != 2 || gone != 0 {
						p.t.Errorf("counts after recovery = %d, %d; want 2, 0", news, gone)
					}
				})
			})
		}
	}
}

// TestRestartedNodeHonorsEarlierLease restarts a node that cannot tell the lease holder about it.
func TestRestartedNodeHonorsEarlierLease(t *testing.T) {
	withPair(t, func(p *pair) {
		p.sub.subscribe("gone", 1)
		p.sub.crash()
		p.sub = p.start("sub")
		p.sub.cfg.Peers.Close() // every RPC fails at once
		p.sub.subscribe("news", 1)
		if p.withholds("news") {
			p.t.Error("a message was withheld under the previous run's lease")
		}
	})
}

func TestStoppingNodeHonorsItsLease(t *testing.T) {
	withPair(t, func(p *pair) {
		p.sub.cfg.Tasks.Cancel()
		p.sub.endCalls()
		if took := p.sub.subscribe("news", 1); took > leaseDuration {
			p.t.Errorf("the subscription took %v, want at most %v", took, leaseDuration)
		}
		if p.withholds("news") {
			p.t.Error("a message was withheld from a confirmed subscriber")
		}
	})
}

func TestRestartedNodeGetsMessagesAfterRefusedDial(t *testing.T) {
	withPair(t, func(p *pair) {
		p.net.Latency("pub", "sub", 0)
		p.sub.crash()
		p.await("a refused dial", func() bool {
			p.pub.publish("news", "")
			synctest.Wait()
			return p.pub.cfg.Peers.Peer("sub").RedialDelay() > 0
		})
		p.sub = p.start("sub")
		p.sub.subscribe("news", 1)
		p.pub.publish("news", "")
		p.await("the message", func() bool { return p.sub.got("news") })
	})
}

// TestLeaseIsRefusedForUnacknowledgedChange covers a peer whose lease requests arrive while updates do not.
func TestLeaseIsRefusedForUnacknowledgedChange(t *testing.T) {
	withPair(t, func(p *pair) {
		request := appendStream(nil, "pub", p.pub.peer("sub").imported.stream)
		granted := func() bool {
			reply, err := p.sub.serveLease(request)
			return err == nil && string(reply) == leaseGranted
		}
		p.net.CutOneWay("sub", "pub")
		p.sub.subscribe("news", 1)
		if granted() {
			p.t.Error("a lease was granted for a table without the subscription")
		}
		if took := p.sub.subscribe("more", 1); took > 0 {
			p.t.Errorf("the second subscription waited %v for the silent node", took)
		}
		p.net.HealAll()
		p.await("a lease after the acknowledgement", granted)
	})
}

func TestUpdatesOutOfSequenceAreRejected(t *testing.T) {
	in := imported{wake: newSignal()}
	for i, step := range []struct {
		stream, seq uint64
		ok          bool
	}{{1, 1, false}, {1, 0, true}, {1, 1, true}, {1, 1, false}, {1, 3, false}, {3, 0, true}, {1, 1, false}, {3, 1, true}} {
		if err := in.apply(update{stream: step.stream, seq: step.seq, more: step.seq == 0}); (err == nil) != step.ok {
			t.Errorf("step %d: apply(%+v) = %v", i, step, err)
		}
	}
}

func TestFastPublisherIsSlowedDown(t *testing.T) {
	withPair(t, func(p *pair) {
		p.sub.subscribe("news", 1)
		payload := strings.Repeat("x", 256<<10)
		const n = 80 // exceeds the bytes that package rpc keeps in flight
		for range n {
			if count := p.pub.publish("news", payload); count != 1 {
				p.t.Fatalf("publish = %d, want 1", count)
			}
		}
		p.await("the acknowledgements", func() bool { return p.pub.peer("sub").inFlight.Load() == 0 })
		if lost := p.pub.lost.Load(); lost > 0 || len(p.sub.received) < n {
			p.t.Errorf("%d messages were lost and %d received", lost, len(p.sub.received))
		}
	})
}

// TestLargeTable checks that a change costs the same in a large table, which is resent in several updates.
func TestLargeTable(t *testing.T) {
	withPair(t, func(p *pair) {
		const n = 10_000
		channel := func(i int) string { return fmt.Sprintf("%01000d", i) }
		for i := range n {
			p.sub.SetSubscribers(redisproto.Topic{Name: channel(i)}, 1)
		}
		p.sub.Announce(context.Background())
		before := p.sub.sent.Load()
		p.sub.subscribe("news", 1)
		if p.sub.sent.Load()-before > 200 {
			p.t.Errorf("one subscription cost %d bytes", p.sub.sent.Load()-before)
		}
		p.pub.crash()
		p.pub = p.start("pub")
		p.awaitFiltering()
		for i := range n {
			if p.pub.Subscribers(scripts.Message{Channel: channel(i)}) != 1 {
				p.t.Fatalf("channel %d is missing", i)
			}
		}
	})
}

func TestIdleNodesWithoutSubscribersSendNothing(t *testing.T) {
	withPair(t, func(p *pair) {
		p.sub.subscribe("news", 1)
		p.sub.subscribe("news", 0)
		time.Sleep(5 * watchInterval)
		before := p.pub.sent.Load() + p.sub.sent.Load()
		time.Sleep(time.Minute)
		if sent := p.pub.sent.Load() + p.sub.sent.Load() - before; sent > 0 {
			p.t.Errorf("idle nodes sent %d bytes", sent)
		}
	})
}

// dialer provides links over which no other node is ever heard.
type dialer func(ctx context.Context, node string) (net.Conn, error)

func (d dialer) Dial(ctx context.Context, node string) (net.Conn, error) { return d(ctx, node) }
func (dialer) Down(string) bool                                          { return true }

// noReplicas is a running node without replicas.
type noReplicas struct{}

func (noReplicas) Running() bool                      { return true }
func (noReplicas) Replica(string) (rpc.Replica, bool) { return nil, false }
