package gossip

import (
	"context"
	"log"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"phonond/cluster/internal/connlimit"
)

// transport is memberlist's UDP and TCP transport, with two changes. It bounds the incoming connections, which anyone
// can open. And Shutdown also closes outgoing ones, or an unresponsive host could delay it by half a minute.
type transport struct {
	*memberlist.NetTransport
	ctx    context.Context // cancelled by Shutdown
	cancel context.CancelFunc

	incoming connlimit.Set
	streams  chan net.Conn // the admitted connections, for memberlist
	closed   chan struct{} // closed once the port is
	admitter sync.WaitGroup
	shutdown sync.Once

	mu    sync.Mutex
	conns map[net.Conn]struct{}
}

const (
	// maxIncoming limits the incoming connections. A peer opens one every few seconds, for a single exchange.
	maxIncoming = 32
	// minIncomingAge is how long one is safe from eviction. It is short, so that a peer does not wait long behind idle
	// connections in the listen backlog.
	minIncomingAge = 25 * time.Millisecond
)

// portAttempts is how often newTransport tries to find a free port. The system picks a port that is
// free for TCP, but it may be in use for UDP.
const portAttempts = 10

func newTransport(host string, port int, log *log.Logger) (*transport, error) {
	attempts := 1
	if port == 0 {
		attempts = portAttempts
	}
	var inner *memberlist.NetTransport
	var err error
	for range attempts {
		inner, err = memberlist.NewNetTransport(&memberlist.NetTransportConfig{
			BindAddrs: []string{host},
			BindPort:  port,
			Logger:    log,
		})
		if err == nil {
			break
		}
	}
	if err != nil {
		return nil, err
	}
	t := &transport{
		NetTransport: inner,
		incoming:     connlimit.Set{Max: maxIncoming, MinAge: minIncomingAge},
		streams:      make(chan net.Conn),
		closed:       make(chan struct{}),
		conns:        make(map[net.Conn]struct{}),
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.admitter.Go(t.admit)
	return t, nil
}

// admit passes the accepted connections on. It runs until the port is closed, because the library's accept loop blocks
// while nothing receives from it.
func (t *transport) admit() {
	for {
		select {
		case c := <-t.NetTransport.StreamCh():
			t.incoming.Add(c)
			in := &accepted{Conn: c, set: &t.incoming}
			select {
			case t.streams <- in:
			case <-t.ctx.Done():
				in.Close()
			}
		case <-t.closed:
			return
		}
	}
}

func (t *transport) StreamCh() <-chan net.Conn { return t.streams }

func (t *transport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	return t.DialAddressTimeout(memberlist.Address{Addr: addr}, timeout)
}

func (t *transport) DialAddressTimeout(addr memberlist.Address, timeout time.Duration) (net.Conn, error) {
	dialer := net.Dialer{Timeout: timeout}
	c, err := dialer.DialContext(t.ctx, "tcp", addr.Addr)
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ctx.Err() != nil {
		c.Close()
		return nil, net.ErrClosed
	}
	t.conns[c] = struct{}{}
	return &dialled{Conn: c, transport: t}, nil
}

func (t *transport) Shutdown() error {
	t.cancel()
	t.mu.Lock()
	for c := range t.conns {
		c.Close()
	}
	t.mu.Unlock()
	err := t.NetTransport.Shutdown()
	t.shutdown.Do(func() { close(t.closed) })
	t.admitter.Wait()
	return err
}

type accepted struct {
	net.Conn
	set *connlimit.Set
}

func (a *accepted) Close() error {
	a.set.Remove(a.Conn)
	return a.Conn.Close()
}

type dialled struct {
	net.Conn
	transport *transport
}

func (d *dialled) Close() error {
	d.transport.mu.Lock()
	delete(d.transport.conns, d.Conn)
	d.transport.mu.Unlock()
	return d.Conn.Close()
}

var _ memberlist.NodeAwareTransport = (*transport)(nil)
