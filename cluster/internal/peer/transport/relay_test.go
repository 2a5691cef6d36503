package transport_test

import (
	"errors"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/cluster/internal/peer/transport"
)

func TestFailedLinkIsRelayedByTheFastestNode(t *testing.T) {
	for name, fail := range map[string]func(*mesh){
		"drop":          func(m *mesh) { m.Cut("a", "b") },
		"lose requests": func(m *mesh) { m.CutOneWay("a", "b") },
		"lose replies":  func(m *mesh) { m.CutOneWay("b", "a") },
		"reset":         func(m *mesh) { m.Refuse("a", "b") },
	} {
		t.Run(name, func(t *testing.T) {
			withMesh(t, nil, func(t *testing.T, m *mesh) {
				k := m.talk(10)
				fail(m)
				m.awaitReplies(k, 3500*time.Millisecond)
				m.expectVia("near")
				m.await("b to close its end of the old connection", time.Second, func() bool { return m.serving.Load() == 1 })
				m.await("b to learn of the failure", 3*time.Second, func() bool { return len(m.mux["b"].FailedLinks()) == 1 })
				time.Sleep(time.Minute)
				if l, _ := m.link(); l.DropsLarge || l.For < time.Minute || k.broken.Load() != 1 {
					t.Errorf("link = %+v, with %d broken connections", l, k.broken.Load())
				}
				c, err := m.mux["a"].Dial(t.Context(), "b:7379", "", transport.Hello, "")
				if !errors.Is(err, transport.ErrUnknownService) {
					t.Errorf("a hello by address = %v, %v; want b's own rejection", c, err)
				}
			})
		})
	}
}

func TestDialInProgressMovesToTheRelay(t *testing.T) {
	withMesh(t, nil, func(t *testing.T, m *mesh) {
		m.Cut("a", "b")
		c, err := m.dial()
		if err != nil {
			t.Fatal(err)
		}
		check(t, c, strings.Repeat("x", 100<<10))
		c.Close()
	})
}

func TestFailedRelayIsReplaced(t *testing.T) {
	for name, fail := range map[string]func(*mesh){
		"crash":      func(m *mesh) { m.Crash("near") },
		"first hop":  func(m *mesh) { m.Cut("a", "near") },
		"second hop": func(m *mesh) { m.Cut("near", "b") }, // near reaches b through far, but must not offer that
		"mtu":        func(m *mesh) { m.DropLarge("near", "b") },
	} {
		t.Run(name, func(t *testing.T) {
			withMesh(t, nil, func(t *testing.T, m *mesh) {
				k := m.talk(2000)
				m.Cut("a", "b")
				m.awaitReplies(k, 4*time.Second)
				fail(m)
				m.awaitReplies(k, 7*time.Second)
				time.Sleep(15 * time.Second)
				m.expectVia("far")

				m.HealAll()
				m.Isolate("far")
				m.awaitReplies(k, 5*time.Second)
				if l, failed := m.link(); failed {
					t.Errorf("link = %+v, although it works and its relay does not", l)
				}
			})
		})
	}
}

func TestFlappingLinkStaysRelayed(t *testing.T) {
	withMesh(t, nil, func(t *testing.T, m *mesh) {
		k := m.talk(10)
		for range 6 {
			m.Cut("a", "b")
			time.Sleep(8 * time.Second)
			m.Heal("a", "b")
			time.Sleep(15 * time.Second)
		}
		m.expectVia("near")
		m.await("the direct link", 15*time.Second, func() bool { _, failed := m.link(); return !failed })
		m.awaitReplies(k, time.Second)
		m.Crash("near")
		m.awaitReplies(k, 300*time.Millisecond)
		if n := k.broken.Load(); n != 2 {
			t.Errorf("%d connections broke, want 2: the second failure doubles the delay", n)
		}
	})
}

//test:long
func TestWorkingConnectionsAreNotClosed(t *testing.T) {
	for name, disturb := range map[string]func(*mesh){
		"paused peer": func(m *mesh) {
			for d := 100 * time.Millisecond; d < 8*time.Second; d += 370 * time.Millisecond {
				m.hosts["b"].resumes.Store(time.Now().Add(d).UnixNano())
				time.Sleep(d + 5*time.Second)
			}
		},
		"slow peer":               func(m *mesh) { m.Latency("b", "us", 5*time.Second); m.Latency("far", "b", 5*time.Second) },
		"congested link":          func(m *mesh) { m.Latency("a", "b", 1600*time.Millisecond) },
		"new connections dropped": func(m *mesh) { m.hosts["a"].blocked.Store("b:7379"); go m.dial() },
		"partition": func(m *mesh) {
			for d := 100 * time.Millisecond; d < 8*time.Second; d += 370 * time.Millisecond {
				m.Isolate("b")
				time.Sleep(d)
				m.HealAll()
				time.Sleep(5 * time.Second)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withMesh(t, nil, func(t *testing.T, m *mesh) {
				k := m.talk(10)
				disturb(m)
				time.Sleep(15 * time.Second)
				m.awaitReplies(k, 15*time.Second)
				if l, _ := m.link(); k.broken.Load() > 0 || l.DropsLarge {
					t.Errorf("%d connections broke; link = %+v", k.broken.Load(), l)
				}
			})
		})
	}
}

func TestHealthyLinksAreNotProbed(t *testing.T) {
	withMesh(t, nil, func(t *testing.T, m *mesh) {
		m.talk(10)
		time.Sleep(time.Minute)
		for node, h := range m.hosts {
			if n := h.dials.Load(); n > 1 || n > 0 && node != "a" {
				t.Errorf("%s has dialled %d times", node, n)
			}
		}
	})
}

// Followers campaign early if a dial to their leader is refused.
func TestDeadPeerRefusesAtOnceAndCausesFewDials(t *testing.T) {
	withMesh(t, nil, func(t *testing.T, m *mesh) {
		k := m.talk(10)
		m.Cut("a", "b")
		m.awaitReplies(k, 4*time.Second)
		m.Crash("b")
		began := time.Now()
		if _, err := m.dial(); !errors.Is(err, syscall.ECONNREFUSED) || time.Since(began) > 100*time.Millisecond {
			t.Errorf("a relayed dial = %v after %v", err, time.Since(began))
		}
		time.Sleep(20 * time.Second)
		m.expectVia("")
		before := m.hosts["far"].dials.Load()
		time.Sleep(time.Minute)
		if n := m.hosts["far"].dials.Load() - before; n > 5*15 { // every 4 s: three paths of its own, and one for each other node
			t.Errorf("far has dialled %d times in a minute", n)
		}
	})
}

func TestPeerIsNotDownWhileARelayReachesItsPort(t *testing.T) {
	withMesh(t, nil, func(t *testing.T, m *mesh) {
		resumes := time.Now().Add(time.Minute)
		m.hosts["b"].resumes.Store(resumes.UnixNano())
		m.Refuse("a", "b")
		down := func() bool { return m.mux["a"].Down("b") }
		m.await("the probes to fail", 5*time.Second, func() bool { _, failed := m.link(); return down() || failed })
		if down() {
			t.Error("a paused peer behind a firewall counts as down")
		}
		m.Crash("b")
		m.await("the crashed peer to count as down", 2*time.Second, down)
		time.Sleep(time.Until(resumes)) // the paused writes must end before the test does
	})
}

func TestLinkThatDropsLargePacketsCountsAsFailed(t *testing.T) {
	for _, ends := range [][2]string{{"a", "b"}, {"b", "a"}} {
		withMesh(t, nil, func(t *testing.T, m *mesh) {
			m.talk(10)
			large := m.talk(2000)
			m.DropLarge(ends[0], ends[1])
			m.awaitReplies(large, 6*time.Second)
			time.Sleep(20 * time.Second)
			if l, _ := m.link(); !l.DropsLarge || l.Via != "near" {
				t.Fatalf("link = %+v", l)
			}

			m.DropLarge("us", "b")
			time.Sleep(20 * time.Second)
			if _, err := m.dial(); !errors.Is(err, transport.ErrDropsLarge) || m.serving.Load() > 2 {
				t.Errorf("without a relay, a dial = %v", err)
			}
			m.Isolate("b")
			m.await("the diagnosis to be withdrawn", 15*time.Second, func() bool { l, _ := m.link(); return !l.DropsLarge })
			m.HealAll()
			m.awaitReplies(large, 5*time.Second)
		})
	}
}

func TestRelayIsRefused(t *testing.T) {
	off := func(node string) func(*transport.Config) {
		return func(c *transport.Config) { c.Relay = c.Self.Node != node }
	}
	without := func(gone string) map[string]string {
		members := map[string]string{"a": "us", "b": "us", "near": "us", "far": "us"}
		delete(members, gone)
		return members
	}
	for name, c := range map[string]struct {
		adjust  func(*transport.Config)
		members map[string]string // as known to near
		via     string
	}{
		"off in the dialler":       {off("a"), meshNodes, ""},
		"off in the relay":         {off("near"), meshNodes, "far"},
		"dialler is no member":     {nil, without("a"), "far"},
		"destination is no member": {nil, without("b"), "far"},
	} {
		t.Run(name, func(t *testing.T) {
			withMesh(t, c.adjust, func(t *testing.T, m *mesh) {
				m.mux["near"].SetMembers(c.members)
				m.talk(10)
				m.Cut("a", "b")
				time.Sleep(6 * time.Second)
				m.expectVia(c.via)
			})
		})
	}
}

func TestTunnelsAreLimitedAndReleased(t *testing.T) {
	withMesh(t, func(c *transport.Config) {
		c.Limits.Tunnels = 3
		c.Relay = c.Self.Node != "far"
	}, func(t *testing.T, m *mesh) {
		m.Cut("a", "b")
		if c, err := m.dial(); err == nil {
			c.Close()
		}
		for range 3 {
			time.Sleep(20 * time.Second)
			var open []net.Conn
			for c, err := m.dial(); err == nil && len(open) < 10; c, err = m.dial() {
				open = append(open, c)
			}
			if len(open) != 3 {
				t.Errorf("%d tunnels were opened, want 3", len(open))
			}
			for _, c := range open {
				c.Close()
			}
		}
	})
}

// A relay whose address book is wrong must not connect the dialler to another node.
func TestRelayedConnectionChecksItsDestination(t *testing.T) {
	withMesh(t, func(c *transport.Config) {
		if resolve := c.Resolve; c.Self.Node == "near" {
			c.Resolve = func(node string) (string, bool) { return resolve(strings.Replace(node, "b", "near", 1)) }
		}
	}, func(t *testing.T, m *mesh) {
		k := m.talk(10)
		m.Cut("a", "b")
		m.awaitReplies(k, 5*time.Second)
		m.expectVia("far")
	})
}

func TestIdleTunnelIsClosedAfterTheLinkReturns(t *testing.T) {
	withMesh(t, nil, func(t *testing.T, m *mesh) {
		m.Cut("a", "b")
		c, err := m.dial()
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		time.Sleep(time.Minute)
		check(t, c, "an idle tunnel stays open while it is needed")
		m.HealAll()
		m.await("the tunnel to be closed", 20*time.Second, func() bool { return m.serving.Load() == 0 })
		if !c.(transport.Rerouted).Abandoned() {
			t.Error("a pool could not tell that the connection is closed")
		}
	})
}
