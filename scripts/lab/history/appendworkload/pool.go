package appendworkload

import (
	"math/rand/v2"
	"sync"
)

// client is one goroutine with one connection.
type client struct {
	w    *Workload
	node string
	conn Conn
	rng  *rand.Rand
	err  error // set if the connection has failed or must not be reused
	// session holds the last answered transaction for each tag. It is nil unless the connection has sent
	// READONLY.
	session map[string]*txn
}

// slotKind selects one of the per-node concurrency limits. They are separate so that clients blocked on an
// unreachable leader do not starve reads that a replica can serve.
type slotKind int

const (
	scenarioSlots slotKind = iota
	pollSlots
	probeSlots
	slotKinds
)

// maxClients is the maximum number of concurrent clients of one kind per node.
const maxClients = 12

// pool holds the idle connections to a node.
type pool struct {
	slots [slotKinds]chan struct{}

	mu   sync.Mutex
	idle []Conn
}

func newPool() *pool {
	p := &pool{}
	for i := range p.slots {
		p.slots[i] = make(chan struct{}, maxClients)
	}
	return p
}

// spawn starts a client on node, unless the run has ended, the node's limit is reached or the dial fails. The
// returned channel is closed when the client has finished or was not started.
func (w *Workload) spawn(node string, kind slotKind, run func(*client)) <-chan struct{} {
	p, done := w.pools[node], make(chan struct{})
	if w.ctx.Err() == nil {
		select {
		case p.slots[kind] <- struct{}{}:
			rng := w.newRand()
			w.running.Go(func() {
				w.withClient(node, rng, run)
				<-p.slots[kind]
				close(done)
			})
			return done
		default:
		}
	}
	close(done)
	return done
}

// withClient calls run with a pooled or new connection, if the node accepts one.
func (w *Workload) withClient(node string, rng *rand.Rand, run func(*client)) {
	p := w.pools[node]
	c := &client{w: w, node: node, conn: p.take(), rng: rng}
	if c.conn == nil {
		c.conn, c.err = w.o.Dial(node)
		if c.err != nil {
			return
		}
	}
	run(c)
	switch {
	case c.err != nil:
		c.conn.Close()
		p.closeIdle() // a broken connection suggests that the node has restarted
	case c.session != nil:
		c.conn.Close()
	default:
		p.put(c.conn)
	}
}

func (p *pool) take() (conn Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if n := len(p.idle); n > 0 {
		conn = p.idle[n-1]
		p.idle = p.idle[:n-1]
	}
	return conn
}

func (p *pool) put(conn Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, conn)
}

func (p *pool) closeIdle() {
	for conn := p.take(); conn != nil; conn = p.take() {
		conn.Close()
	}
}
