//go:build unix

package exactlyonce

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

// message is a request on its way to a node, or the reply to it on its way back.
type message struct {
	args     []string    // the request's arguments, with the command name in upper case
	multi    [][]string  // for EXEC, the commands of the transaction
	reply    *resp.Value // the node's reply; nil if the message is a request
	connPair *connPair
}

// proxy relays the connections of one worker to the nodes, one message at a time.
type proxy struct {
	listener net.Listener
	nodes    []string
	// inspect sees each message before it is relayed. If it returns a function, the message and those behind it wait until
	// that has returned.
	inspect func(message) (pause func())

	latency atomic.Int64 // the time.Duration by which replies are delayed
	// roundTrips counts the requests that arrive on a connection on which all earlier ones are answered. So a pipeline
	// counts once, or more often if its replies overtake the rest of it.
	roundTrips atomic.Int64

	mu          sync.Mutex
	links       map[*connPair]struct{}
	partitioned bool
	running     sync.WaitGroup
}

// connPair is a worker's connection, and the connection to a node to which it is relayed.
type connPair struct {
	worker, node net.Conn
	severed      atomic.Bool  // no further request is relayed
	unanswered   atomic.Int64 // requests whose reply the worker has not been sent

	mu         sync.Mutex
	pending    []message // requests that the node has not answered
	subscribed bool      // the connection is in Pub/Sub mode, so replies no longer match requests
	drained    bool      // the last request has been relayed
}

// drainTimeout bounds the wait for replies to the writes of a worker that has disconnected. It exceeds a node's
// request timeout.
const drainTimeout = 20 * time.Second

func startProxy(nodes []string, inspect func(message) func()) (*proxy, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &proxy{listener: listener, nodes: nodes, inspect: inspect, links: map[*connPair]struct{}{}}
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

func (p *proxy) addr() string { return p.listener.Addr().String() }

// close stops the proxy. It returns once the inspect hook has seen the outcome of every relayed update.
func (p *proxy) close() {
	p.listener.Close()
	p.partition(true)
	p.running.Wait()
}

// cut severs the connections to a node, or to all nodes if it is "". Messages that are paused on them are lost.
func (p *proxy) cut(node string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.links {
		if node == "" || l.node.RemoteAddr().String() == node {
			l.severed.Store(true)
			l.worker.Close()
		}
	}
}

// partition starts or heals a partition, during which all connections are closed and new ones rejected.
func (p *proxy) partition(on bool) {
	p.mu.Lock()
	p.partitioned = on
	p.mu.Unlock()
	if on {
		p.cut("")
	}
}

// serve relays a connection to a random node that is up.
func (p *proxy) serve(conn net.Conn) {
	defer conn.Close()
	l := &connPair{worker: conn}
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

func (p *proxy) relayRequests(l *connPair) {
	out := bufio.NewWriterSize(l.node, bufferSize)
	flush := func() { out.Flush() } // ignore the error: relayReplies detects a broken connection
	var multi [][]string
	for in := newFrames(l.worker, flush); ; {
		v, raw, err := in.next()
		if err != nil || len(v.Elems) == 0 {
			break
		}
		m := message{connPair: l}
		for _, arg := range v.Elems {
			m.args = append(m.args, arg.Str)
		}
		m.args[0] = strings.ToUpper(m.args[0])
		switch {
		case m.args[0] == "EXEC":
			m.multi, multi = multi, nil
		case m.args[0] == "MULTI" || multi != nil:
			multi = append(multi, m.args)
		}
		if pause := p.inspect(m); pause != nil {
			flush()
			pause()
		}
		if l.severed.Load() {
			break
		}
		if l.unanswered.Add(1) == 1 {
			p.roundTrips.Add(1)
		}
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

// closeIfDrained closes the connection to the node once the worker has disconnected and no merge is in flight.
// l.mu must be held.
func (l *connPair) closeIfDrained() {
	if l.drained && !slices.ContainsFunc(l.pending, message.merges) {
		l.node.Close()
	}
}

// answered returns the request that a reply belongs to.
func (l *connPair) answered(reply resp.Value) (m message, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) > 0 && l.pending[0].args[0] == "SUBSCRIBE" {
		l.subscribed = true
	}
	if l.subscribed || len(l.pending) == 0 || reply.Kind == resp.Push {
		return m, false
	}
	m = l.pending[0]
	l.pending = l.pending[1:]
	m.reply = &reply
	l.closeIfDrained()
	return m, true
}

// batch is a group of replies that are sent to the worker together.
type batch struct {
	raw     []byte
	replies int64
	due     time.Time
}

func (p *proxy) relayReplies(l *connPair) {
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
			b.due = time.Now().Add(time.Duration(p.latency.Load()))
			batches <- b
			b = batch{}
		}
	}
	for in := newFrames(l.node, flush); ; {
		v, raw, err := in.next()
		if err != nil {
			break
		}
		if m, ok := l.answered(v); ok {
			if pause := p.inspect(m); pause != nil {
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
