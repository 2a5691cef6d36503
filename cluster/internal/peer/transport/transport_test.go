package transport_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/test/simnet"
	"phonond/scripts/harness/virtualtime"
)

var cluster = identity.ClusterID{1}

// start creates a Mux on a simulated host named after the node. It belongs to cluster 1 unless adjust changes
// that.
func start(t *testing.T, n *simnet.Network, node string, adjust func(*transport.Config)) *transport.Mux {
	t.Helper()
	host := n.Host(node, "us")
	cfg := transport.Config{
		Network: host,
		Addr:    node + ":7379",
		Self:    identity.Node{Cluster: cluster, Region: "us", Node: node},
		Log:     slog.New(slog.DiscardHandler),
		Resolve: func(node string) (string, bool) { return node + ":7379", node != "nobody" },
	}
	if adjust != nil {
		adjust(&cfg)
	}
	m, err := transport.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { m.Close() })
	return m
}

// echo runs an echo server on ln.
func echo(ln net.Listener) {
	for {
		c, err := ln.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			_, _ = io.Copy(c, c)
		}()
	}
}

// check sends text to an echo server and expects it back.
func check(t *testing.T, c net.Conn, text string) {
	t.Helper()
	buf := make([]byte, len(text))
	if _, err := io.WriteString(c, text); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(c, buf); err != nil || string(buf) != text {
		t.Fatalf("sent %q, echo returned %q, %v", text, buf, err)
	}
}

func TestServicesAndGroupsShareThePort(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		n.Latency("us", "us", 0)
		a, b := start(t, n, "a", nil), start(t, n, "b", nil)
		type call struct {
			service transport.Service
			group   string
		}
		calls := []call{{transport.Raft, "us"}, {transport.Raft, "eu"}, {transport.Link, ""}, {transport.Hello, ""}}
		for _, call := range calls {
			ln := b.Handle(call.service, call.group)
			go func() {
				c, err := ln.Accept()
				if err != nil {
					return
				}
				defer c.Close()
				p, ok := transport.Peer(transport.WithProgress(c, time.Minute))
				fmt.Fprintf(c, "%v %s %v: %s in %s, epoch %d\n", call.service, call.group, ok, p.From, p.Region, p.Epoch)
			}()
		}
		for _, call := range calls {
			c, err := a.DialNode(t.Context(), "b", call.service, call.group)
			if err != nil {
				t.Fatal(err)
			}
			if _, ok := transport.Peer(c); ok {
				t.Error("Peer returned a preamble for a dialled connection")
			}
			got, err := io.ReadAll(c)
			want := fmt.Sprintf("%v %s true: a in us, epoch 0\n", call.service, call.group)
			if string(got) != want || err != nil {
				t.Errorf("%q, %v; want %q", got, err, want)
			}
			c.Close()
		}
	})
}

func TestMuxAcceptsConnectionsAfterSetCluster(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		a, b := start(t, n, "a", nil), start(t, n, "b", noCluster)
		go echo(b.Handle(transport.Link, ""))
		if _, err := a.DialNode(t.Context(), "b", transport.Link, ""); !errors.Is(err, transport.ErrWrongCluster) {
			t.Fatal(err)
		}
		b.SetCluster(cluster)
		c, err := a.DialNode(t.Context(), "b", transport.Link, "")
		if err != nil {
			t.Fatal(err)
		}
		check(t, c, "hi")
		c.Close()
	})
}

func TestDialFailsForUnknownUnreachableOrSilentNode(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		a, b := start(t, n, "a", nil), start(t, n, "b", nil)
		b.Handle(transport.Link, "")
		if _, err := a.DialNode(t.Context(), "nobody", transport.Link, ""); !errors.Is(err, transport.ErrNoAddress) {
			t.Errorf("dial to an unknown node = %v, want ErrNoAddress", err)
		}
		if _, err := a.Dial(t.Context(), "b:7379", "", transport.Link, ""); err == nil || errors.Is(err, transport.ErrRefused) {
			t.Errorf("dial without a node id = %v, want a local error", err)
		}
		n.Cut("a", "b")
		begin := time.Now()
		if _, err := a.DialNode(t.Context(), "b", transport.Link, ""); !errors.Is(err, context.DeadlineExceeded) || time.Since(begin) != 10*time.Second {
			t.Errorf("dial across a partition = %v after %v, want a timeout after 10s", err, time.Since(begin))
		}
		n.HealAll()
		// The handshake reply never arrives, so the dialler must time out.
		n.Delay("b", "a", time.Hour)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		if _, err := a.DialNode(ctx, "b", transport.Link, ""); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("dial to a silent node = %v, want a timeout", err)
		}
		a.Close()
		if _, err := a.DialNode(t.Context(), "b", transport.Link, ""); !errors.Is(err, transport.ErrClosed) || !errors.Is(err, net.ErrClosed) {
			t.Errorf("dial on a closed mux = %v, want ErrClosed", err)
		}
	})
}

func TestUnacceptedConnectionIsClosedAfterTimeout(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		a, b := start(t, n, "a", nil), start(t, n, "b", nil)
		b.Handle(transport.Link, "") // register a listener that never calls Accept
		c, err := a.DialNode(t.Context(), "b", transport.Link, "")
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		begin := time.Now()
		if _, err := c.Read(make([]byte, 1)); err != io.EOF || time.Since(begin) != 5*time.Second {
			t.Fatalf("Read = %v after %v, want EOF after 5s", err, time.Since(begin))
		}
	})
}

// Close must stop every goroutine of the Mux; synctest fails the test if one leaks.
func TestMuxCloseClosesAllConnectionsAndListeners(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		a, b := start(t, n, "a", nil), start(t, n, "b", nil)
		taken, untaken := b.Handle(transport.Link, ""), b.Handle(transport.Raft, "us")
		go echo(taken)
		for _, call := range []transport.Service{transport.Link, transport.Raft} {
			group := map[transport.Service]string{transport.Raft: "us"}[call]
			c, err := a.DialNode(t.Context(), "b", call, group)
			if err != nil {
				t.Fatal(err)
			}
			defer func() {
				if _, err := c.Read(make([]byte, 1)); err == nil {
					t.Errorf("a connection of %v outlived its mux", call)
				}
				c.Close()
			}()
		}
		half, err := n.Host("stranger", "us").Dial(t.Context(), "b:7379")
		if err != nil {
			t.Fatal(err)
		}
		defer half.Close()
		synctest.Wait()
		begin := time.Now()
		if err := b.Close(); err != nil || time.Since(begin) != 0 {
			t.Fatalf("close: %v after %v", err, time.Since(begin))
		}
		for _, ln := range []net.Listener{taken, untaken, b.Handle(transport.Hello, "")} {
			if _, err := ln.Accept(); !errors.Is(err, net.ErrClosed) {
				t.Errorf("accept after close: %v", err)
			}
			if err := ln.Close(); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestListenerCloseUnregistersAndClosesItsConnections(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		a, b := start(t, n, "a", nil), start(t, n, "b", nil)
		for range 2 { // the second pass reopens the closed group
			ln := b.Handle(transport.Raft, "us")
			go echo(ln)
			c, err := a.DialNode(t.Context(), "b", transport.Raft, "us")
			if err != nil {
				t.Fatal(err)
			}
			check(t, c, "hi")
			ln.Close()
			if _, err := c.Read(make([]byte, 1)); err == nil {
				t.Fatal("the connection outlived its listener")
			}
			c.Close()
			if _, err := a.DialNode(t.Context(), "b", transport.Raft, "us"); !errors.Is(err, transport.ErrUnknownService) {
				t.Fatal(err)
			}
		}
	})
}

func TestAcceptLoopBacksOffAfterErrors(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		a := start(t, n, "a", nil)
		b := start(t, n, "b", func(c *transport.Config) { c.Network = failing{c.Network, 4} })
		go echo(b.Handle(transport.Link, ""))
		begin := time.Now()
		c, err := a.DialNode(t.Context(), "b", transport.Link, "")
		if err != nil {
			t.Fatal(err)
		}
		check(t, c, "hi")
		c.Close()
		if took := time.Since(begin); took != (5+10+20+40)*time.Millisecond {
			t.Fatalf("accept backoff took %v, want 75ms", took)
		}
	})
}

// failing is a network whose listeners fail the first few Accept calls.
type failing struct {
	transport.Network
	failures int
}

func (f failing) Listen(addr string) (net.Listener, error) {
	ln, err := f.Network.Listen(addr)
	return &failingListener{ln, f.failures}, err
}

type failingListener struct {
	net.Listener
	failures int
}

func (l *failingListener) Accept() (net.Conn, error) {
	if l.failures > 0 {
		l.failures--
		return nil, errors.New("too many open files")
	}
	return l.Listener.Accept()
}

func TestMuxServesConcurrentDialsOverTCP(t *testing.T) {
	real := func(c *transport.Config) { c.Network, c.Addr = transport.TCP(), "127.0.0.1:0" }
	n := simnet.New()
	b := start(t, n, "b", real)
	a := start(t, n, "a", func(c *transport.Config) {
		real(c)
		c.Resolve = func(string) (string, bool) { return b.Addr().String(), true }
	})
	for _, group := range []string{"us", "eu"} {
		go echo(b.Handle(transport.Raft, group))
	}
	var callers sync.WaitGroup
	for i := range 40 {
		callers.Go(func() {
			group := []string{"us", "eu"}[i%2]
			c, err := a.DialNode(context.Background(), "b", transport.Raft, group)
			if err != nil {
				t.Error(err)
				return
			}
			defer c.Close()
			text, buf := strings.Repeat("x", 10000+i), make([]byte, 10000+i)
			go io.WriteString(c, text)
			if _, err := io.ReadFull(c, buf); err != nil || string(buf) != text {
				t.Errorf("echo of %d bytes: %v", len(text), err)
			}
		})
	}
	callers.Wait()
}
