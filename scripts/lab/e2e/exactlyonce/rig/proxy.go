//go:build unix

package rig

import (
	"bufio"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/respclient"
)

// Message is a request on its way to a node, or the reply to it on its way back.
type Message struct {
	Args    []string    // the request's arguments, with the command name in upper case
	Reply   *resp.Value // the node's reply; nil if the message is a request
	Relayed time.Time   // for a reply, when its request went to the node
	Link    *Link
}

// Hooks let a workload watch and pause a worker's messages.
type Hooks struct {
	// Inspect sees each message before it is relayed. If it returns a function, the message and those behind it wait
	// until that has returned.
	Inspect func(Message) (pause func())
	// Drain, if set, selects the requests that run to their end although the worker has disconnected, and whose replies
	// Inspect still sees. A node may drop the other requests of such a connection.
	Drain func(Message) bool
}

// Proxy relays the connections of one worker to the nodes, one message at a time.
type Proxy struct {
	listener net.Listener
	nodes    []string
	hooks    Hooks

	Latency atomic.Int64 // the time.Duration by which replies are delayed
	// RoundTrips counts the requests that arrive on a connection on which all earlier ones are answered. So a pipeline
	// counts once, or more often if its replies overtake the rest of it.
	RoundTrips atomic.Int64
	ReplyBytes atomic.Int64 // counts all that the nodes send

	mu          sync.Mutex
	links       map[*Link]struct{}
	partitioned bool
	running     sync.WaitGroup
}

// Link is a worker's connection, and the connection to a node to which it is relayed.
type Link struct {
	worker, node net.Conn
	drain        func(Message) bool // see [Hooks]
	severed      atomic.Bool        // no further request is relayed
	unanswered   atomic.Int64       // requests whose reply the worker has not been sent

	mu         sync.Mutex
	pending    []Message // requests that the node has not answered
	subscribed bool      // the connection is in Pub/Sub mode, so replies no longer match requests
	drained    bool      // the last request has been relayed
}

// Disconnect closes the connection on the worker's side only, so a paused request is still delivered.
func (l *Link) Disconnect() { l.worker.Close() }

// Sever closes the connection, so a paused request is lost.
func (l *Link) Sever() {
	l.severed.Store(true)
	l.worker.Close()
}

// drainTimeout bounds the wait for replies to the writes of a worker that has disconnected. It exceeds a node's
// request timeout.
const drainTimeout = 20 * time.Second

// StartProxy starts a proxy on loopback.
func StartProxy(nodes []string, hooks Hooks) (*Proxy, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &Proxy{listener: listener, nodes: nodes, hooks: hooks, links: map[*Link]struct{}{}}
	p.running.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			p.running.Go(func() { p.serve(conn) })
		}
	})
	return p, nil
}

// Addr returns the address for the worker.
func (p *Proxy) Addr() string { return p.listener.Addr().String() }

// Close stops the proxy. It returns once all pauses are over, and the requests to drain are answered.
func (p *Proxy) Close() {
	p.listener.Close()
	p.Partition(true)
	p.running.Wait()
}

// Cut severs the connections to a node, or to all nodes if it is "". Messages that are paused on them are lost.
func (p *Proxy) Cut(node string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.links {
		if node == "" || l.node.RemoteAddr().String() == node {
			l.Sever()
		}
	}
}

// Partition starts or heals a partition, during which all connections are closed and new ones rejected.
func (p *Proxy) Partition(on bool) {
	p.mu.Lock()
	p.partitioned = on
	p.mu.Unlock()
	if on {
		p.Cut("")
	}
}

// serve relays a connection to a random node that is up.
func (p *Proxy) serve(conn net.Conn) {
	defer conn.Close()
	l := &Link{worker: conn, drain: p.hooks.Drain}
	for _, i := range rand.Perm(len(p.nodes)) {
		if node, err := net.DialTimeout("tcp", p.nodes[i], 5*time.Second); err == nil {
			l.node = node
			break
		}
	}
	if l.node == nil {
		return
	}
	defer l.node.Close()
	p.mu.Lock()
	refused := p.partitioned
	p.links[l] = struct{}{}
	p.mu.Unlock()
	if !refused {
		p.running.Go(func() { p.relayRequests(l) })
		p.relayReplies(l)
	}
	p.mu.Lock()
	delete(p.links, l)
	p.mu.Unlock()
}

func (p *Proxy) relayRequests(l *Link) {
	out := bufio.NewWriterSize(l.node, bufferSize)
	flush := func() { out.Flush() } // ignore the error: relayReplies detects a broken connection
	for in := newFrames(l.worker, flush); ; {
		v, raw, err := in.next()
		if err != nil || len(v.Elems) == 0 {
			break
		}
		m := Message{Link: l}
		for _, arg := range v.Elems {
			m.Args = append(m.Args, arg.Str)
		}
		m.Args[0] = strings.ToUpper(m.Args[0])
		if pause := p.hooks.Inspect(m); pause != nil {
			flush()
			pause()
		}
		if l.severed.Load() {
			break
		}
		if l.unanswered.Add(1) == 1 {
			p.RoundTrips.Add(1)
		}
		m.Relayed = time.Now()
		l.mu.Lock()
		l.pending = append(l.pending, m)
		l.mu.Unlock()
		out.Write(raw)
	}
	flush()
	l.node.SetDeadline(time.Now().Add(drainTimeout))
	l.mu.Lock()
	defer l.mu.Unlock()
	l.drained = true
	l.closeIfDrained()
}

// closeIfDrained closes the connection to the node once the worker has disconnected and no request to drain is
// in flight. l.mu must be held.
func (l *Link) closeIfDrained() {
	if l.drained && (l.drain == nil || !slices.ContainsFunc(l.pending, l.drain)) {
		l.node.Close()
	}
}

// answered returns the request that a reply belongs to.
func (l *Link) answered(reply resp.Value) (m Message, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) > 0 && l.pending[0].Args[0] == "SUBSCRIBE" {
		l.subscribed = true
	}
	if l.subscribed || len(l.pending) == 0 || reply.Kind == resp.Push {
		return m, false
	}
	m = l.pending[0]
	l.pending = l.pending[1:]
	m.Reply = &reply
	l.closeIfDrained()
	return m, true
}

// batch is a group of replies that are sent to the worker together.
type batch struct {
	raw     []byte
	replies int64
	due     time.Time
}

func (p *Proxy) relayReplies(l *Link) {
	batches := make(chan batch, 4096)
	delivered := make(chan struct{})
	go func() {
		defer close(delivered)
		for b := range batches {
			time.Sleep(time.Until(b.due))
			l.unanswered.Add(-b.replies)
			l.worker.Write(b.raw) // ignore the error: relayRequests detects a broken connection
		}
	}()
	var b batch
	flush := func() {
		if len(b.raw) > 0 {
			b.due = time.Now().Add(time.Duration(p.Latency.Load()))
			batches <- b
			b = batch{}
		}
	}
	for in := newFrames(l.node, flush); ; {
		v, raw, err := in.next()
		if err != nil {
			break
		}
		p.ReplyBytes.Add(int64(len(raw)))
		if m, ok := l.answered(v); ok {
			if pause := p.hooks.Inspect(m); pause != nil {
				flush()
				pause()
			}
			b.replies++
		}
		b.raw = append(b.raw, raw...)
	}
	close(batches)
	<-delivered
}

const bufferSize = 64 << 10

// frames splits a stream into RESP values, and keeps their bytes.
type frames struct {
	conn   net.Conn
	idle   func() // called before a read that may block
	parsed *bufio.Reader
	raw    []byte // bytes read from conn but not yet returned by next
}

func newFrames(conn net.Conn, idle func()) *frames {
	f := &frames{conn: conn, idle: idle}
	f.parsed = bufio.NewReaderSize(f, bufferSize)
	return f
}

func (f *frames) Read(b []byte) (int, error) {
	f.idle()
	n, err := f.conn.Read(b)
	f.raw = append(f.raw, b[:n]...)
	return n, err
}

func (f *frames) next() (v resp.Value, raw []byte, err error) {
	v, err = respclient.Read(f.parsed)
	n := len(f.raw) - f.parsed.Buffered()
	raw, f.raw = f.raw[:n], f.raw[n:]
	return v, raw, err
}
