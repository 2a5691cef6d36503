package transport_test

import (
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"phonond/cluster/identity"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/test/simnet"
	"phonond/scripts/harness/virtualtime"
)

func TestHandshakeChecksClusterNodeAndService(t *testing.T) {
	type dial struct {
		to      string
		service transport.Service
		group   string
	}
	good := dial{"b", transport.Raft, "us"}
	for name, test := range map[string]struct {
		caller func(*transport.Config) // configures node a, which dials
		callee func(*transport.Config) // configures node b, which accepts
		dial   dial
		want   error // expected dial error; nil if node b accepts
	}{
		"nothing wrong": {dial: good},
		"wrong cluster": {
			caller: func(c *transport.Config) { c.Self.Cluster[0]++ },
			dial:   good,
			want:   transport.ErrWrongCluster,
		},
		"caller has no cluster": {
			caller: func(c *transport.Config) { c.Self.Cluster = identity.ClusterID{} },
			dial:   good,
			want:   transport.ErrWrongCluster,
		},
		"callee has no cluster": {
			callee: func(c *transport.Config) { c.Self.Cluster = identity.ClusterID{} },
			dial:   good,
			want:   transport.ErrWrongCluster,
		},
		"neither has a cluster":        {caller: noCluster, callee: noCluster, dial: good, want: transport.ErrWrongCluster},
		"hello, caller has no cluster": {caller: noCluster, dial: dial{"", transport.Hello, ""}},
		"hello, callee has no cluster": {callee: noCluster, dial: dial{"b", transport.Hello, ""}},
		"hello, neither has a cluster": {caller: noCluster, callee: noCluster, dial: dial{"b", transport.Hello, ""}},
		"hello, wrong cluster": {caller: func(c *transport.Config) { c.Self.Cluster[0]++ },
			dial: dial{"", transport.Hello, ""}, want: transport.ErrWrongCluster},
		"wrong node":        {dial: dial{"c", transport.Raft, "us"}, want: transport.ErrWrongNode},
		"hello, wrong node": {dial: dial{"c", transport.Hello, ""}, want: transport.ErrWrongNode},
		"unknown group":     {dial: dial{"b", transport.Raft, "eu"}, want: transport.ErrUnknownService},
		"unknown service":   {dial: dial{"b", transport.Link, "us"}, want: transport.ErrUnknownService},
		"per-peer limit":    {callee: func(c *transport.Config) { c.Limits.PerPeer = -1 }, dial: good, want: transport.ErrBusy},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				n := simnet.New()
				a := start(t, n, "a", test.caller)
				b := start(t, n, "b", test.callee)
				var reached bool // whether the connection reached a service
				var services sync.WaitGroup
				for _, ln := range []net.Listener{b.Handle(transport.Raft, "us"), b.Handle(transport.Hello, "")} {
					services.Go(func() {
						for {
							c, err := ln.Accept()
							if err != nil {
								return
							}
							reached = true
							c.Close()
						}
					})
				}
				c, err := a.Dial(t.Context(), "b:7379", test.dial.to, test.dial.service, test.dial.group)
				if c != nil {
					defer c.Close()
				}
				synctest.Wait()
				b.Close()
				services.Wait()
				if !errors.Is(err, test.want) || reached != (test.want == nil) {
					t.Fatalf("error %v, want %v; the service was reached: %v", err, test.want, reached)
				}
				var rejection *transport.RejectedError
				if test.want != nil && (!errors.Is(err, transport.ErrRefused) || !errors.As(err, &rejection) || rejection.Text == "") {
					t.Fatalf("%v is not a RejectedError", err)
				}
			})
		})
	}
}

func noCluster(c *transport.Config) { c.Self.Cluster = identity.ClusterID{} }

func TestMalformedPreambleIsRejectedImmediately(t *testing.T) {
	for name, bytes := range map[string]string{
		"another protocol": "GET / HTTP/1.1\r\nHost: b\r\n\r\n",
		"another version":  "PHND\x02" + strings.Repeat("\x01", 100),
		"long name":        "PHND\x01\x01" + strings.Repeat("\x00", 24) + "\xff",
		"no caller":        "PHND\x01\x01" + strings.Repeat("\x00", 28),
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				n := simnet.New()
				start(t, n, "b", nil).Handle(transport.Raft, "us")
				c, err := n.Host("stranger", "us").Dial(t.Context(), "b:7379")
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				begin := time.Now()
				_, _ = io.WriteString(c, bytes)
				answer, err := io.ReadAll(c)
				if len(answer) < 11 || answer[0] != 1 || err != nil || time.Since(begin) != 0 {
					t.Fatalf("reply = %q, %v after %v; want an immediate ErrBadPreamble", answer, err, time.Since(begin))
				}
			})
		})
	}
}

// The host of the idle connections may be the peer's own, as behind a proxy.
func TestIdleConnectionsAreBoundedAndDoNotShutPeersOut(t *testing.T) {
	const limit, flood = 20, 100
	for _, from := range []string{"stranger", "a"} {
		virtualtime.Test(t, func(t *testing.T) {
			n := simnet.New()
			a, b := start(t, n, "a", nil), start(t, n, "b", func(c *transport.Config) { c.Limits.Handshakes = limit })
			go echo(b.Handle(transport.Link, ""))
			var open atomic.Int32
			for range flood {
				c, err := n.Host(from, "us").Dial(t.Context(), "b:7379")
				if err != nil {
					t.Fatal(err)
				}
				defer c.Close()
				open.Add(1)
				go func() {
					_, _ = c.Read(make([]byte, 1))
					open.Add(-1)
				}()
			}
			began := time.Now()
			c, err := a.DialNode(t.Context(), "b", transport.Link, "")
			if err != nil || time.Since(began) > time.Second {
				t.Fatalf("dial behind idle connections from %s: %v after %v", from, err, time.Since(began))
			}
			defer c.Close()
			check(t, c, "hi")
			synctest.Wait()
			if got := open.Load(); got > limit {
				t.Errorf("%d idle connections are open, want at most %d", got, limit)
			}
		})
	}
}

func TestStalledHandshakesTimeOutAndFreeTheirSlots(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		limit := func(c *transport.Config) { c.Limits.Handshakes = 20 }
		a, b := start(t, n, "a", nil), start(t, n, "b", limit)
		go echo(b.Handle(transport.Link, ""))
		stranger := n.Host("stranger", "us")
		var slow []net.Conn
		for range 20 {
			c, err := stranger.Dial(t.Context(), "b:7379")
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			_, _ = io.WriteString(c, "PHN")
			slow = append(slow, c)
		}
		synctest.Wait()
		begin := time.Now()
		for _, c := range slow {
			if _, err := c.Read(make([]byte, 1)); err != io.EOF {
				t.Fatal(err)
			}
		}
		if took := time.Since(begin); took != 5*time.Second {
			t.Fatalf("stalled handshake was closed after %v, want 5s", took)
		}
		c, err := a.DialNode(t.Context(), "b", transport.Link, "")
		if err != nil {
			t.Fatal(err)
		}
		check(t, c, "hi")
		c.Close()
	})
}

func TestPerNodeConnectionLimitCountsOnlyOpenConnections(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		n := simnet.New()
		a := start(t, n, "a", nil)
		b := start(t, n, "b", func(c *transport.Config) { c.Limits.PerPeer = 2 })
		go echo(b.Handle(transport.Link, ""))
		var open []net.Conn
		for range 2 {
			c, err := a.DialNode(t.Context(), "b", transport.Link, "")
			if err != nil {
				t.Fatal(err)
			}
			open = append(open, c)
		}
		if _, err := a.DialNode(t.Context(), "b", transport.Link, ""); !errors.Is(err, transport.ErrBusy) {
			t.Fatal(err)
		}
		open[0].Close()
		synctest.Wait()
		c, err := a.DialNode(t.Context(), "b", transport.Link, "")
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
		open[1].Close()
	})
}
