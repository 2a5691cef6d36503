//go:build unix

package aggregating

import (
	"bufio"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/scripts/harness/respclient"
)

// point is a place in the protocol: before a command reaches the cluster, or before its reply reaches the worker.
type point struct {
	command string
	after   bool
}

// paused is a message that waits at a point.
type paused struct {
	conn   net.Conn  // the worker's side
	resume chan bool // gets whether to deliver a request
}

// trap pauses the next message of one worker at one point.
type trap struct {
	mu     sync.Mutex
	worker *worker // nil unless the trap is set
	point  point
	sprung chan paused
}

func (t *trap) set(w *worker, p point) <-chan paused {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.worker = w
	t.point = p
	t.sprung = make(chan paused, 1)
	return t.sprung
}

// take returns the channel that waits for this message, or nil.
func (t *trap) take(w *worker, p point) chan<- paused {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.worker != w || t.point != p {
		return nil
	}
	t.worker = nil
	return t.sprung
}

// awaitsOther reports whether the trap is set for another worker.
func (t *trap) awaitsOther(w *worker) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.worker != nil && t.worker != w
}

// yields reports whether the worker's claims must wait, because another worker is to get a generation.
func (w *worker) yields() bool {
	if sole := w.trial.sole.Load(); sole != nil {
		return sole != w
	}
	return w.trial.trap.awaitsOther(w)
}

// proxy relays a worker's connections to random nodes.
type proxy struct {
	worker      *worker
	listener    net.Listener
	partitioned atomic.Bool
	session     atomic.Value // the id in the worker's latest AGG.CLAIM
	conns       sync.Map     // the worker's side of each connection
}

func startProxy(w *worker) (*proxy, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &proxy{worker: w, listener: listener}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go p.relay(conn, w.nodes[rand.IntN(len(w.nodes))])
		}
	}()
	return p, nil
}

// cut closes the worker's connections.
func (p *proxy) cut() {
	for conn := range p.conns.Range {
		conn.(net.Conn).Close()
	}
}

func (p *proxy) close() {
	p.listener.Close()
	p.cut()
}

func (p *proxy) relay(worker net.Conn, addr string) {
	defer worker.Close()
	node, err := net.Dial("tcp", addr)
	if err != nil {
		return
	}
	p.conns.Store(worker, nil)
	defer p.conns.Delete(worker)
	var awaited atomic.Pointer[chan<- paused] // waits for the next reply
	go func() {
		defer worker.Close()
		for buf := make([]byte, 64<<10); ; {
			n, err := node.Read(buf)
			if sprung := awaited.Swap(nil); sprung != nil {
				pause(*sprung, worker)
			}
			if _, writeErr := worker.Write(buf[:n]); err != nil || writeErr != nil {
				return
			}
		}
	}()
	defer func() { time.AfterFunc(lateDelay, func() { node.Close() }) }() // a node drops the requests of a closed connection
	for in, trap := bufio.NewReader(worker), &p.worker.trial.trap; ; {
		command, err := respclient.Read(in)
		if err != nil || len(command.Elems) == 0 || p.partitioned.Load() {
			return
		}
		args := make([]string, len(command.Elems))
		for i, arg := range command.Elems {
			args[i] = arg.Str
		}
		name := strings.ToUpper(args[0])
		if name == "AGG.CLAIM" {
			p.session.Store(args[4])
			for p.worker.yields() {
				time.Sleep(10 * time.Millisecond)
			}
		}
		if sprung := trap.take(p.worker, point{command: name, after: false}); sprung != nil && !pause(sprung, worker) {
			return
		}
		if sprung := trap.take(p.worker, point{command: name, after: true}); sprung != nil {
			awaited.Store(&sprung)
		}
		if _, err := node.Write(respclient.AppendCommand(nil, args...)); err != nil {
			return
		}
	}
}

// pause hands a message to the trial, and reports whether it is to be delivered.
func pause(sprung chan<- paused, worker net.Conn) bool {
	m := paused{conn: worker, resume: make(chan bool)}
	sprung <- m
	return <-m.resume
}
