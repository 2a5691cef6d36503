package transport_test

import (
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/test/simnet"
	"phonond/scripts/harness/virtualtime"
)

// A snapshot gets no answer until its end, and may itself congest the link so much that probes time out.
func TestUploadThatMakesProgressIsNotClosed(t *testing.T) {
	withMesh(t, nil, func(t *testing.T, m *mesh) {
		const chunk, chunks = 16 << 10, 300
		ln, received := m.mux["b"].Handle(transport.Raft, "g"), make(chan struct{})
		go func() {
			defer close(received)
			c, err := ln.Accept()
			for buf := make([]byte, chunk); err == nil; time.Sleep(100 * time.Millisecond) {
				_, err = io.ReadFull(c, buf)
			}
		}()
		c, err := m.mux["a"].DialNode(t.Context(), "b", transport.Raft, "g")
		if err != nil {
			t.Fatal(err)
		}
		defer func() { c.Close(); <-received }()
		m.Latency("a", "b", 1600*time.Millisecond)
		go m.dial() // so that the route changes meanwhile
		for i, buf := 0, make([]byte, chunk); i < chunks; i++ {
			if _, err := c.Write(buf); err != nil {
				t.Fatalf("chunk %d: %v", i, err)
			}
		}
		m.expectVia("near")
	})
}

// idleTunnel fails the link from a to b, and returns a connection through the relay.
func (m *mesh) idleTunnel() net.Conn {
	m.Cut("a", "b")
	c, err := m.dial()
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { c.Close() })
	return c
}

func TestOnlyRelayIsKeptWhileItsTunnelsWork(t *testing.T) {
	withMesh(t, func(c *transport.Config) { c.Relay = c.Self.Node != "far" }, func(t *testing.T, m *mesh) {
		c := m.idleTunnel()
		m.talk(10)
		m.hosts["a"].blocked.Store("near:7379")
		go m.dial()
		for range 20 {
			time.Sleep(time.Second)
			m.expectVia("near")
		}
		check(t, c, "still open")
	})
}

func TestTunnelsSurviveAPauseOfThePeer(t *testing.T) {
	withMesh(t, nil, func(t *testing.T, m *mesh) {
		c := m.idleTunnel()
		m.talk(10)
		time.Sleep(2 * time.Second)
		check(t, c, "before")
		m.hosts["b"].resumes.Store(time.Now().Add(6 * time.Second).UnixNano())
		m.await("no path to work", 7*time.Second, func() bool { l, _ := m.link(); return l.Via == "" })
		m.await("the relay to return", 5*time.Second, func() bool { l, _ := m.link(); return l.Via == "near" })
		time.Sleep(time.Second)
		check(t, c, "still open")
	})
}

func TestEveryMemberIsTriedAsARelay(t *testing.T) {
	members := map[string]string{"a": "us", "b": "eu"}
	for i := range 15 {
		members[fmt.Sprintf("n%02d", i)] = []string{"us", "eu"}[i/8]
	}
	for _, relay := range []string{"n00", "n05", "n07", "n12", "n14"} {
		virtualtime.Test(t, func(t *testing.T) {
			m := &mesh{Network: simnet.New(), t: t, mux: map[string]*transport.Mux{}}
			for node := range members {
				m.mux[node] = start(t, m.Network, node, func(c *transport.Config) { c.Relay = node == "a" || node == relay })
				m.mux[node].SetMembers(members)
			}
			m.Cut("a", "b")
			go m.dial()
			m.await("the relay "+relay, time.Minute, func() bool { l, _ := m.link(); return l.Via == relay })
		})
	}
}
