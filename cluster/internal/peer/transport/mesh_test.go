package transport_test

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/test/simnet"
	"phonond/scripts/harness/virtualtime"
)

// mesh is a cluster of the nodes a, b, near and far, which all run an echo service. The tests fail the link from a
// to b, for which near is the faster relay.
type mesh struct {
	*simnet.Network
	t     *testing.T
	mux   map[string]*transport.Mux
	hosts map[string]*testHost
	// serving counts the connections that the echo service of b has open.
	serving atomic.Int64
}

var meshNodes = map[string]string{"a": "us", "b": "us", "near": "us", "far": "us"}

// testHost is a simulated host that counts its dials, and can be paused.
type testHost struct {
	*simnet.Host
	dials   atomic.Int64
	resumes atomic.Int64 // in Unix nanoseconds: until then, accepted connections get no answer
	blocked atomic.Value // an address to which new connections hang
}

func (h *testHost) Dial(ctx context.Context, addr string) (net.Conn, error) {
	h.dials.Add(1)
	if h.blocked.Load() == addr {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return h.Host.Dial(ctx, addr)
}

func (h *testHost) Listen(addr string) (net.Listener, error) {
	ln, err := h.Host.Listen(addr)
	return testListener{ln, h}, err
}

type testListener struct {
	net.Listener
	host *testHost
}

func (l testListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return testConn{c, l.host}, err
}

type testConn struct {
	net.Conn
	host *testHost
}

func (c testConn) Write(b []byte) (int, error) {
	time.Sleep(time.Until(time.Unix(0, c.host.resumes.Load())))
	return c.Conn.Write(b)
}

// withMesh runs a test with and without TLS. adjust may be nil.
func withMesh(t *testing.T, adjust func(*transport.Config), test func(t *testing.T, m *mesh)) {
	for _, mode := range []string{"plain", "tls"} {
		t.Run(mode, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				m, ca := &mesh{Network: simnet.New(), t: t, mux: map[string]*transport.Mux{}, hosts: map[string]*testHost{}}, newAuthority(t)
				m.Latency("us", "us", 20*time.Millisecond)
				m.Latency("far", "us", 100*time.Millisecond)
				for node := range meshNodes {
					m.hosts[node] = &testHost{Host: m.Host(node, "us")}
					m.mux[node] = start(t, m.Network, node, func(c *transport.Config) {
						c.Network, c.Relay, c.Self.ClusterName = m.hosts[node], true, "prod"
						if mode == "tls" {
							c.TLS = ca.config(t, c.Self.URI().String())
						}
						if adjust != nil {
							adjust(c)
						}
					})
					m.mux[node].SetMembers(meshNodes)
				}
				go m.serveEcho(m.mux["b"].Handle(transport.Link, ""))
				test(t, m)
			})
		})
	}
}

func (m *mesh) serveEcho(ln net.Listener) {
	for c, err := ln.Accept(); err == nil; c, err = ln.Accept() {
		m.serving.Add(1)
		go func() {
			defer m.serving.Add(-1)
			defer c.Close()
			_, _ = io.Copy(c, c)
		}()
	}
}

func (m *mesh) dial() (net.Conn, error) {
	return m.mux["a"].DialNode(m.t.Context(), "b", transport.Link, "")
}

// link returns what a reports about its link to b.
func (m *mesh) link() (l transport.FailedLink, failed bool) {
	for _, l := range m.mux["a"].FailedLinks() {
		if l.Peer == "b" {
			return l, true
		}
	}
	return l, false
}

func (m *mesh) await(what string, limit time.Duration, ok func() bool) {
	m.t.Helper()
	for end := time.Now().Add(limit); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			m.t.Fatalf("%s: not within %v; the failed links are %+v", what, limit, m.mux["a"].FailedLinks())
		}
	}
}

// talker keeps exchanging small and large messages from a to b. It sets no deadlines, and redials after an error or
// when its connection is superseded.
type talker struct{ replies, broken atomic.Int64 }

func (m *mesh) talk(bytes int) *talker {
	k, buf := new(talker), make([]byte, bytes)
	var done sync.WaitGroup
	m.t.Cleanup(func() {
		m.mux["a"].Close()
		done.Wait()
	})
	done.Go(func() {
		for ; m.t.Context().Err() == nil; time.Sleep(100 * time.Millisecond) {
			c, err := m.dial()
			if err != nil {
				continue
			}
			for ; err == nil && !c.(transport.Rerouted).Superseded(); time.Sleep(100 * time.Millisecond) {
				if _, err = c.Write(buf); err == nil {
					_, err = io.ReadFull(c, buf)
				}
				if err == nil {
					k.replies.Add(1)
				} else {
					k.broken.Add(1)
				}
			}
			c.Close()
		}
	})
	m.awaitReplies(k, time.Second)
	return k
}

func (m *mesh) awaitReplies(k *talker, limit time.Duration) {
	m.t.Helper()
	want := k.replies.Load() + 2 // one may be in flight
	m.await("replies", limit, func() bool { return k.replies.Load() >= want })
}

func (m *mesh) expectVia(relay string) {
	m.t.Helper()
	if l, failed := m.link(); !failed || l.Via != relay {
		m.t.Fatalf("the failed links are %+v, want b via %q", m.mux["a"].FailedLinks(), relay)
	}
}
