//go:build linux && !race

package allocations

import (
	"io"
	"net"
	"slices"
	"sync"

	"phonond/cluster/test/simnet/pipe"
)

// traffic records the writes to the simulated network. That allocates for each, which a real socket does not.
type traffic struct {
	mu    sync.Mutex
	sizes []int
}

// reset forgets the writes so far, and makes room for the next, so that recording them allocates nothing.
func (t *traffic) reset() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.sizes = slices.Grow(t.sizes[:0], 1<<16)
}

// cost returns what the network has allocated for the writes, by repeating them.
func (t *traffic) cost() cost {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(t.sizes) == 0 {
		return cost{}
	}
	buf := make([]byte, slices.Max(t.sizes))
	p := pipe.New(len(buf))
	return costOf(func() {
		for _, size := range t.sizes {
			p.Write(buf[:size], 0)
			io.ReadFull(p, buf[:size])
		}
	})
}

type recordedConn struct {
	net.Conn
	traffic *traffic
}

func (c recordedConn) Write(b []byte) (int, error) {
	c.traffic.mu.Lock()
	c.traffic.sizes = append(c.traffic.sizes, len(b))
	c.traffic.mu.Unlock()
	return c.Conn.Write(b)
}

type recordedListener struct {
	net.Listener
	traffic *traffic
}

func (l recordedListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return recordedConn{c, l.traffic}, nil
}
