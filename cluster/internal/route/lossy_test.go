package route

import (
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"phonond/cluster/internal/peer/rpc"
)

// lossy is a seeded source of connection failures.
type lossy struct {
	mu      sync.Mutex
	rnd     *rand.Rand
	delayed sync.WaitGroup
}

// withLossyNetwork runs test once per seed, on a network that loses replies and delivers requests late and
// twice.
func withLossyNetwork(t *testing.T, seeds, salt uint64, test func(t *testing.T, r *harness, l *lossy)) {
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			bubble(t, func(r *harness) {
				l := &lossy{rnd: rand.New(rand.NewPCG(seed, salt))}
				defer l.delayed.Wait()
				r.wrap = func(_ string, c net.Conn) net.Conn { return &lossyConn{c, l} }
				test(t, r, l)
				r.close()
				clear(r.nodes)
			})
		})
	}
}

func (l *lossy) roll(n int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.rnd.IntN(n)
}

// end waits for the last delayed requests and makes new connections reliable.
func (l *lossy) end(r *harness) {
	time.Sleep(20 * time.Second)
	r.wrap = nil
}

// lossyConn breaks at random, either before a reply arrives or after a request is written. Such a request is
// still delivered, possibly much later.
type lossyConn struct {
	net.Conn
	*lossy
}

func (c *lossyConn) Write(b []byte) (int, error) {
	if c.roll(10) > 0 {
		return c.Conn.Write(b)
	}
	late := append([]byte{}, b...)
	after := time.Duration(c.roll(4000)) * time.Millisecond
	c.delayed.Go(func() {
		time.Sleep(after)
		c.Conn.Write(late)
		time.Sleep(10 * time.Millisecond)
		c.Conn.Close()
	})
	return 0, net.ErrClosed
}

func (c *lossyConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err == nil && c.roll(10) == 0 {
		return 0, net.ErrClosed
	}
	return n, err
}

// Close closes the connection only after a delay, so that a delayed request can still be delivered.
func (c *lossyConn) Close() error {
	c.delayed.Go(func() {
		time.Sleep(5 * time.Second)
		c.Conn.Close()
	})
	return nil
}

// Connections break, and data from a broken one may arrive long after its replacement is in use.
func TestNotificationsStayOrderedAndUniqueOnLossyNetwork(t *testing.T) {
	withLossyNetwork(t, 10, 4, func(t *testing.T, r *harness, l *lossy) {
		r.start("e", "x")
		confirmed, received := map[int]bool{}, make(chan string, 600)
		r.nodes["e"].peers.RegisterNotify(func(in []byte) ([]byte, error) { received <- string(in); return nil, nil })
		for i := range 300 {
			done := make(chan error, 1)
			r.nodes["x"].peers.Notify("e", rpc.Origin{}, fmt.Append(nil, i), func(_ []byte, err error) { done <- err })
			confirmed[i] = <-done == nil
			time.Sleep(50 * time.Millisecond)
		}
		l.end(r)
		last, came := -1, map[int]bool{}
		for len(received) > 0 {
			var i int
			fmt.Sscan(<-received, &i)
			if i <= last {
				t.Fatalf("notification %d arrived after %d", i, last)
			}
			last, came[i] = i, true
		}
		lost := 0
		for i := range 300 {
			if confirmed[i] && !came[i] {
				t.Errorf("notification %d was acknowledged but not received", i)
			}
			if !came[i] {
				lost++
			}
		}
		if lost > 200 {
			t.Errorf("%d of 300 notifications were lost, want at most 200", lost)
		}
	})
}
