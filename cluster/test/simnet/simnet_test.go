package simnet

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

const ms = time.Millisecond

// pair is a network of two hosts in two regions with a 100 ms round trip, and a connection between them.
type pair struct {
	net    *Network
	us, eu *Host
	ln     net.Listener
	dialer net.Conn // the connection's end at host us-1
	server net.Conn // the connection's end at host eu-1
}

func newPair(t *testing.T) *pair {
	t.Helper()
	p := &pair{net: New()}
	p.us, p.eu = p.net.Host("us-1", "us"), p.net.Host("eu-1", "eu")
	p.net.Latency("us", "eu", 100*ms)
	var err error
	p.ln, err = p.eu.Listen(":7379")
	if err != nil {
		t.Fatal(err)
	}
	p.dialer, err = p.us.Dial(t.Context(), "eu-1:7379")
	if err != nil {
		t.Fatal(err)
	}
	p.server, err = p.ln.Accept()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.dialer.Close()
		p.server.Close()
		p.ln.Close()
	})
	return p
}

func send(t *testing.T, c net.Conn, text string) {
	t.Helper()
	if _, err := c.Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
}

// receive reads len(want) bytes, and checks their content and how long they took.
func receive(t *testing.T, c net.Conn, want string, after time.Duration) {
	t.Helper()
	start, buf := time.Now(), make([]byte, len(want))
	_, err := io.ReadFull(c, buf)
	if took := time.Since(start); err != nil || string(buf) != want || took != after {
		t.Fatalf("read %q after %v, %v; want %q after %v", buf, took, err, want, after)
	}
}

func isTimeout(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout()
}

func TestLatencyDelaysDialAndData(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		start := time.Now()
		p := newPair(t)
		if took := time.Since(start); took != 100*ms {
			t.Fatalf("Dial took %v, want one round trip", took)
		}
		send(t, p.dialer, "ping")
		receive(t, p.server, "ping", 50*ms)
		p.net.Delay("eu-1", "us-1", time.Second) // delay only the replies between these two hosts
		send(t, p.server, "pong")
		receive(t, p.dialer, "pong", time.Second)
		send(t, p.dialer, "ping")
		receive(t, p.server, "ping", 50*ms)
	})
}

func TestPartitionHoldsStreamDataUntilHealed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		send(t, p.dialer, "under way")
		p.net.Cut("us", "eu")
		send(t, p.dialer, ", then waiting")
		p.server.SetReadDeadline(time.Now().Add(time.Hour))
		if _, err := p.server.Read(make([]byte, 1)); !isTimeout(err) || !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatalf("read over a cut link: %v", err)
		}
		p.server.SetReadDeadline(time.Time{})
		p.net.Heal("us", "eu")
		receive(t, p.server, "under way, then waiting", 50*ms)
	})
}

func TestUndoEndsOnlyItsOwnFault(t *testing.T) {
	faults := map[string]func(*Network, string, string) func(){
		"Cut":        (*Network).Cut,
		"CutOneWay":  (*Network).CutOneWay,
		"Refuse":     (*Network).Refuse,
		"DropLarge":  (*Network).DropLarge,
		"BlockDials": (*Network).BlockDials,
	}
	for firstName, first := range faults {
		for secondName, second := range faults {
			t.Run(firstName+"/"+secondName, func(t *testing.T) {
				virtualtime.Test(t, func(t *testing.T) {
					p := newPair(t)
					undoHealed := first(p.net, "us", "eu")
					p.net.HealAll()
					undoFirst, undoSecond := first(p.net, "us", "eu"), second(p.net, "us", "eu")
					undoHealed()
					undoFirst()
					if p.transferLarge(t) == nil {
						t.Fatal("the link works before its second fault has ended")
					}
					undoSecond()
					if err := p.transferLarge(t); err != nil {
						t.Fatalf("transfer after both faults have ended: %v", err)
					}
				})
			})
		}
	}
}

// transferLarge sends more than the MTU from us-1 to eu-1, over a new connection.
func (p *pair) transferLarge(t *testing.T) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	dialer, err := p.us.Dial(ctx, "eu-1:7379")
	if err != nil {
		return err
	}
	defer dialer.Close()
	server, err := p.ln.Accept()
	if err != nil {
		return err
	}
	defer server.Close()
	send(t, dialer, strings.Repeat("x", mtu+1))
	server.SetReadDeadline(time.Now().Add(time.Second))
	_, err = io.ReadFull(server, make([]byte, mtu+1))
	return err
}

func TestOneWayPartitionBlocksOneDirectionAndDials(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.net.CutOneWay("us-1", "eu-1")
		send(t, p.server, "still")
		receive(t, p.dialer, "still", 50*ms)
		send(t, p.dialer, "not")
		p.server.SetReadDeadline(time.Now().Add(time.Hour))
		if _, err := p.server.Read(make([]byte, 1)); !isTimeout(err) {
			t.Fatalf("read over the cut direction: %v", err)
		}
		for _, h := range []*Host{p.us, p.eu} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if _, err := h.Dial(ctx, "eu-1:7379"); (err == nil) != (h == p.eu) {
				t.Fatalf("dial from %s: %v", h.Name(), err)
			}
			cancel()
		}
	})
}

func TestWriteBlocksDuringPartitionWhenWindowIsFull(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.net.Isolate("us-1")
		p.dialer.SetWriteDeadline(time.Now().Add(time.Minute))
		n, err := p.dialer.Write(make([]byte, window+1))
		if n != window || !isTimeout(err) {
			t.Fatalf("wrote %d, %v", n, err)
		}
		p.net.HealAll()
		receive(t, p.server, strings.Repeat("\x00", window), 50*ms)
	})
}

func TestDialBlocksDuringPartition(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.net.Isolate("eu")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		start := time.Now()
		if _, err := p.us.Dial(ctx, "eu-1:7379"); !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != time.Minute {
			t.Fatalf("dial over a cut link: %v after %v", err, time.Since(start))
		}
		start = time.Now()
		if _, err := p.us.Dial(t.Context(), "eu-1:7379"); !errors.Is(err, syscall.ETIMEDOUT) || time.Since(start) != connectTimeout {
			t.Fatalf("dial without deadline: %v after %v", err, time.Since(start))
		}
		time.AfterFunc(time.Second, p.net.HealAll)
		start = time.Now()
		c, err := p.us.Dial(t.Context(), "eu-1:7379")
		if err != nil || time.Since(start) != time.Second+100*ms {
			t.Fatalf("dial across a heal: %v after %v", err, time.Since(start))
		}
		c.Close()
	})
}

func TestDialReportsConnectionErrors(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		for addr, want := range map[string]error{
			"eu-1:1":        syscall.ECONNREFUSED,
			"10.9.9.9:7379": syscall.EHOSTUNREACH,
		} {
			if _, err := p.us.Dial(t.Context(), addr); !errors.Is(err, want) {
				t.Errorf("dial %s: %v, want %v", addr, err, want)
			}
		}
		var dns *net.DNSError
		if _, err := p.us.Dial(t.Context(), "nowhere:1"); !errors.As(err, &dns) {
			t.Errorf("dial of an unknown name: %v", err)
		}
		if _, err := p.eu.Listen("us-1:1"); !errors.Is(err, syscall.EADDRNOTAVAIL) {
			t.Errorf("listen on another host's address: %v", err)
		}
		if _, err := p.eu.Listen(":7379"); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("listen twice: %v", err)
		}
	})
}

func TestPeerReadsDataBeforeEOF(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		send(t, p.dialer, "bye")
		p.dialer.Close()
		if _, err := p.server.Write([]byte("too early to know")); err != nil {
			t.Fatal(err)
		}
		receive(t, p.server, "bye", 50*ms)
		if _, err := p.server.Read(make([]byte, 1)); err != io.EOF {
			t.Fatalf("read after the peer closed = %v, want EOF", err)
		}
		if _, err := p.server.Write([]byte("x")); !errors.Is(err, syscall.EPIPE) {
			t.Fatalf("write to a closed peer: %v", err)
		}
		if _, err := p.dialer.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
			t.Fatalf("read of a closed connection: %v", err)
		}
	})
}

func TestCrashResetsConnectionsAndRefusesDialsUntilRestart(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		send(t, p.server, "lost with the host")
		p.net.Crash("eu-1")
		if _, err := p.server.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
			t.Fatalf("the crashed host can read: %v", err)
		}
		if _, err := p.ln.Accept(); !errors.Is(err, net.ErrClosed) {
			t.Fatalf("the crashed host can accept: %v", err)
		}
		time.Sleep(50 * ms)
		if _, err := p.dialer.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Fatalf("read by the peer = %v, want ECONNRESET", err)
		}
		if _, err := p.us.Dial(t.Context(), "eu-1:7379"); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Fatalf("dial of a crashed host: %v", err)
		}
		if _, err := p.eu.Dial(t.Context(), "us-1:7379"); !errors.Is(err, syscall.ENETDOWN) {
			t.Fatalf("dial by a crashed host: %v", err)
		}

		back := p.net.Host("eu-1", "eu")
		if back == p.eu || back.IP() != p.eu.IP() {
			t.Fatalf("the host came back as %v at %v", back, back.IP())
		}
		ln, err := back.Listen(":7379")
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		c, err := p.us.Dial(t.Context(), back.IP().String()+":7379")
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
	})
}

func TestMovedHostHasANewAddress(t *testing.T) {
	n := New()
	before := n.Host("a", "r").IP()
	n.Crash("a")
	n.Move("a")
	if found, err := n.Host("b", "r").Lookup(t.Context(), "a"); err == nil {
		t.Fatalf("Lookup of a moved host before its restart = %v, want an error", found)
	}
	if after := n.Host("a", "r").IP(); after == before || !after.IsValid() {
		t.Fatalf("address changed from %v to %v, want a new valid one", before, after)
	}
}

func TestPartitionDelaysResetFromCrashedHost(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.net.Cut("us-1", "eu-1")
		p.net.Crash("eu-1")
		p.dialer.SetReadDeadline(time.Now().Add(time.Hour))
		if _, err := p.dialer.Read(make([]byte, 1)); !isTimeout(err) {
			t.Fatalf("the reset came over a cut link: %v", err)
		}
		p.dialer.SetReadDeadline(time.Time{})
		p.net.HealAll()
		if _, err := p.dialer.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Fatalf("read after the heal = %v, want ECONNRESET", err)
		}
	})
}

func TestUnacceptedConnectionsAreResetWithTheListener(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		c, err := p.us.Dial(t.Context(), "eu-1:7379")
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		p.ln.Close()
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Fatalf("read = %v, want ECONNRESET", err)
		}
	})
}

func TestGossipTransportDeliversPacketsUnlessPartitioned(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		us, err := p.us.Gossip(7946)
		if err != nil {
			t.Fatal(err)
		}
		defer us.Shutdown()
		eu, err := p.eu.Gossip(7946)
		if err != nil {
			t.Fatal(err)
		}
		defer eu.Shutdown()
		to := p.eu.IP().String() + ":7946"
		post := func(text string) {
			t.Helper()
			if _, err := us.WriteTo([]byte(text), to); err != nil {
				t.Fatal(err)
			}
		}

		start := time.Now()
		post("first")
		got := <-eu.PacketCh()
		if string(got.Buf) != "first" || time.Since(start) != 50*ms || got.From.String() != "us-1:7946" {
			t.Fatalf("packet %q from %v after %v", got.Buf, got.From, time.Since(start))
		}
		post("lost under way")
		p.net.Cut("us", "eu")
		post("lost at once")
		time.Sleep(time.Second)
		p.net.HealAll()
		post("last")
		if got := <-eu.PacketCh(); string(got.Buf) != "last" {
			t.Fatalf("packet %q came over a cut link", got.Buf)
		}

		c, err := us.DialTimeout(to, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		accepted := <-eu.StreamCh()
		defer accepted.Close()
		send(t, c, "state")
		receive(t, accepted, "state", 50*ms)
		us.Shutdown()
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, net.ErrClosed) {
			t.Fatalf("a stream outlived its transport: %v", err)
		}
	})
}

// After a reset, both ends of a stream get an error, and new streams can be opened.
func TestResetBreaksStreams(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		send(t, p.dialer, "lost")
		p.net.Reset("us-1", "eu")
		for _, end := range []net.Conn{p.dialer, p.server} {
			if _, err := end.Read(make([]byte, 8)); !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("read after the reset: %v", err)
			}
			if _, err := end.Write([]byte("x")); err == nil {
				t.Error("a write after the reset succeeded")
			}
		}
		c, err := p.us.Dial(t.Context(), "eu-1:7379")
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
	})
}

// With jitter, each write has a different delay, but none overtakes another.
func TestJitterKeepsStreamsInOrder(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.net.SetNoise(Noise{Rand: rand.New(rand.NewPCG(1, 2)), Jitter: 300 * ms})
		start := time.Now()
		for i := range 10 {
			send(t, p.dialer, string(rune('0'+i)))
		}
		b := make([]byte, 10)
		if _, err := io.ReadFull(p.server, b); err != nil || string(b) != "0123456789" {
			t.Errorf("read %q, %v, want the digits in order", b, err)
		}
		if took := time.Since(start); took <= 50*ms || took >= 350*ms {
			t.Errorf("delivery took %v, want between 50ms and 350ms", took)
		}
	})
}

func TestHangStreamsHoldsSomeStreamsUntilHealed(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := newPair(t)
		p.net.HangStreams("us", "eu", rand.New(rand.NewPCG(1, 1)))
		const streams = 20
		var hung []net.Conn
		for range streams {
			dialer, err := p.us.Dial(t.Context(), "eu-1:7379")
			if err != nil {
				t.Fatal(err)
			}
			defer dialer.Close()
			server, err := p.ln.Accept()
			if err != nil {
				t.Fatal(err)
			}
			defer server.Close()
			send(t, server, "x")
			dialer.SetReadDeadline(time.Now().Add(time.Minute))
			if _, err := dialer.Read(make([]byte, 1)); isTimeout(err) {
				dialer.SetReadDeadline(time.Time{})
				hung = append(hung, dialer)
			}
		}
		if len(hung) == 0 || len(hung) == streams {
			t.Fatalf("%d of %d streams hang, want some", len(hung), streams)
		}
		p.net.Heal("us", "eu")
		time.Sleep(50 * ms)
		for _, c := range hung {
			receive(t, c, "x", 0)
		}
	})
}
