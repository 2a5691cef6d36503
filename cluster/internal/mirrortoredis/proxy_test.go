package mirrortoredis

import (
	"bytes"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
)

// gate is a proxy between a node and its target. While closed, it delays what the node sends, simulating a
// paused node or a partition.
type gate struct {
	net.Listener
	mu     sync.Mutex
	open   sync.Cond
	closed bool
	word   []byte // forwarding this word triggers the callback during, once: see interrupt
	during func()
	ends   []string // the local addresses of the connections to the target
}

func newGate(t *testing.T, target string) *gate {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := &gate{Listener: l}
	g.open.L = &g.mu
	t.Cleanup(func() { l.Close(); g.set(false) })
	go func() {
		for {
			from, err := l.Accept()
			if err != nil {
				return
			}
			go g.forward(from, target)
		}
	}()
	return g
}

func (g *gate) addr() string { return g.Listener.Addr().String() }

func (g *gate) set(closed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = closed
	g.open.Broadcast()
}

// stopAt closes the gate just before word would be forwarded, and then closes the returned channel.
func (g *gate) stopAt(word string) <-chan struct{} {
	stopped := make(chan struct{})
	g.interrupt(word, func() {
		g.closed = true
		close(stopped)
		for g.closed {
			g.open.Wait()
		}
	})
	return stopped
}

// interrupt calls f, with g.mu held, when word first arrives. Everything before word has been forwarded by
// then.
func (g *gate) interrupt(word string, f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.word, g.during = []byte(word), f
}

// forwarded reports whether a MONITOR line shows a command that came through the gate.
func (g *gate) forwarded(line string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.ContainsFunc(g.ends, func(end string) bool { return strings.Contains(line, " "+end+"] ") })
}

func (g *gate) forward(from net.Conn, target string) {
	defer from.Close()
	to, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	g.mu.Lock()
	g.ends = append(g.ends, to.LocalAddr().String())
	g.mu.Unlock()
	go func() {
		_, _ = io.Copy(from, to)
		from.Close()
	}()
	b := make([]byte, 64<<10)
	for {
		n, err := from.Read(b)
		g.mu.Lock()
		for g.closed {
			g.open.Wait()
		}
		sent := 0
		if i := bytes.Index(b[:n], g.word); g.during != nil && i >= 0 {
			_, _ = to.Write(b[:i])
			g.during()
			sent, g.during = i, nil
		}
		g.mu.Unlock()
		if _, writeErr := to.Write(b[sent:n]); err != nil || writeErr != nil {
			to.Close() // close only after forwarding everything that was read
			return
		}
	}
}
