// Package redisproto is a node's Redis protocol server; package cluster starts it and supplies the listeners.
// It reads commands, answers those about the connection or the node, and passes the rest to a [Backend] in
// batches. It never stores keys and knows nothing of the cluster.
//
// The conn_* files serve a connection, cmd_* implement the commands that the node answers itself, and epoll_*
// are the Linux event loop.
package redisproto

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/acl"
	"phonond/redisproto/clientconn"
	"phonond/redisproto/command"
	"phonond/redisproto/stats"
)

// ErrServerClosed is returned by Serve after Shutdown or Close.
var ErrServerClosed = errors.New("redisproto: server closed")

// Shutdown keeps reading for drainWindow, since commands may be in flight. In the window's final part, of
// length lastReplies, each connection closes right after its next replies. That part exceeds a cross-region
// round trip, so every busy client gets a reply within it.
const (
	drainWindow = 300 * time.Millisecond
	lastReplies = 200 * time.Millisecond
)

// coresPerLoop is how many CPUs the server needs for each additional [eventLoop]. Raft needs half of them to
// process the log entries that one loop produces.
const coresPerLoop = 4

// Server serves Redis clients on any number of listeners.
type Server struct {
	cfg           Config
	backend       Backend
	table         *table
	stats         stats.Counters
	hub           hub
	trackingTable trackingTable
	clientLimit   atomic.Int64
	meter         *stats.Meter
	slowlog       slowlog
	latency       latencies
	transport     *clientconn.Transport
	pause         atomic.Pointer[pause] // the last CLIENT PAUSE, possibly expired; nil after CLIENT UNPAUSE
	loops         []*eventLoop          // the event loops; clients are assigned to them by id

	peakMemory atomic.Int64 // highest memory use that MEMORY STATS has seen, in bytes

	settings map[string]Setting // the CONFIG settings by name

	ctx           context.Context // cancelled when the server stops; parent of all client contexts
	cancel        context.CancelFunc
	open          context.Context // cancelled when Shutdown starts; aborts blocked commands
	shut          context.CancelFunc
	gone          chan struct{} // closed when the server's last goroutine has exited
	wg            sync.WaitGroup
	blocked       atomic.Int64 // number of clients in a blocking command
	catalog       *acl.Catalog
	users         atomic.Pointer[users]
	confirmed     bool      // ConfirmUsers has been called; guarded by mu
	inProcessUser *acl.User // the unrestricted user of in-process connections
	denials       denials
	warned        atomic.Int64 // Unix time of the last warning about a client that does not speak RESP
	outageWarned  atomic.Int64 // the same for a connection that an outage has closed

	accounts         *Server                            // the server whose users may log in: this one, except on a Sentinel port
	anonymous        bool                               // clients need not authenticate
	maxSubscriptions int                                // per connection
	diverting        atomic.Bool                        // see [Server.DivertClients]
	dismisses        atomic.Pointer[func(*Client) bool] // see [Server.DismissClients]

	mu        sync.Mutex
	closing   bool
	rejecting bool // see [Server.RejectClients]
	ids       ids
	clients   map[int64]*Client
	listeners map[net.Listener]struct{}
}

// New returns a server for cfg. It returns [ErrBadConfig] for an invalid cfg, and panics if a
// command is declared twice.
func New(cfg Config, backend Backend) (*Server, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	s := newServer(cfg, backend, newTable(backend.Specs(), connCommands(), serverCommands(), cfg.Commands))
	s.settings = s.newSettings()
	set := s.table.named([]byte("config|set")).spec
	set.Redact, set.Audit.Show = s.redactSetting, isSettingName
	return s, nil
}

func newServer(cfg Config, backend Backend, commands *table) *Server {
	s := &Server{
		cfg:       cfg,
		backend:   backend,
		table:     commands,
		gone:      make(chan struct{}),
		clients:   map[int64]*Client{},
		listeners: map[net.Listener]struct{}{},
	}
	s.accounts, s.maxSubscriptions = s, maxSubscriptions
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.open, s.shut = context.WithCancel(s.ctx)
	s.clientLimit.Store(int64(cfg.MaxClients))
	s.transport = &clientconn.Transport{Stats: &s.stats, Tasks: &s.wg, Open: s.open, Running: s.ctx}
	cfg.limit(s.transport)
	s.catalog = newCatalog(s.table)
	s.inProcessUser = s.parseUser(defaultUser, acl.Default)
	s.denials.max.Store(maxDenials)
	s.users.Store(&users{})
	s.replaceUsers(func(u *users) {
		if cfg.Password != "" {
			u.passwords = []string{cfg.Password}
		}
	})
	s.transport.Budget.EvictLargest = s.evictLargest
	s.trackingTable.init(s, cfg.MaxTracked)
	var specs []*command.Spec
	for _, e := range s.table.all() {
		specs = append(specs, e.spec)
	}
	s.meter = stats.NewMeter(&s.stats, specs)
	s.slowlog.threshold.Store(10_000)
	s.slowlog.length.Store(128)
	s.latency.events = map[string]*event{}
	for range cmp.Or(cfg.loops, 1+runtime.GOMAXPROCS(0)/coresPerLoop) {
		s.loops = append(s.loops, &eventLoop{srv: s})
	}
	return s
}

// Serve accepts clients on ln until Shutdown or Close is called, and then returns nil. It
// closes ln. It returns [ErrServerClosed] if the server was already closed, and the listener's
// error if ln ends in any other way.
func (s *Server) Serve(ln net.Listener) error { return s.ServeTLS(ln, nil) }

// ServeTLS is like [Server.Serve], but uses TLS on every connection unless config is nil.
func (s *Server) ServeTLS(ln net.Listener, config *tls.Config) error {
	s.mu.Lock()
	if s.closing {
		s.mu.Unlock()
		ln.Close()
		return ErrServerClosed
	}
	s.listeners[ln] = struct{}{}
	s.mu.Unlock()
	err := s.accept(ln, config)
	ln.Close()
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.listeners, ln)
	if s.closing {
		return nil
	}
	return err
}

// Shutdown stops accepting clients, answers the pipelines already received, and aborts blocked commands without
// a reply. It then closes the connections and waits for all goroutines. If ctx is done first, it cancels
// running commands, closes all connections immediately, waits for the goroutines and returns ctx's error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	first := !s.closing
	s.closing = true
	for ln := range s.listeners {
		ln.Close()
	}
	by := time.Now().Add(drainWindow)
	for _, c := range s.clients {
		c.wire.Drain(by)
		c.loop.wake(c)
	}
	s.mu.Unlock()
	s.shut()
	if first {
		go func() { // this goroutine exits last; every caller of Shutdown waits for it
			s.wg.Wait()
			s.cancel()
			for _, l := range s.loops {
				l.close()
			}
			close(s.gone)
		}()
	}
	select {
	case <-s.gone:
		return nil
	case <-ctx.Done():
	}
	s.cancel()
	s.mu.Lock()
	for _, c := range s.clients {
		c.wire.Out.Abort()
	}
	s.mu.Unlock()
	<-s.gone
	return ctx.Err()
}

// Close cancels all commands, closes all connections and waits for all goroutines.
func (s *Server) Close() error {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := s.Shutdown(ctx); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

// removeClient releases the resources of a closed connection.
func (s *Server) removeClient(c *Client) {
	c.cancel()
	c.wire.FreeInput()
	c.leaveAll()
	c.announce() // does not wait, because c.ctx is cancelled
	c.setMonitoring(false)
	c.endTracking()
	s.mu.Lock()
	delete(s.clients, c.id)
	s.mu.Unlock()
	s.wg.Done()
}

// evictLargest disconnects the client with the largest buffers if needed; see [clientconn.Budget.EvictLargest].
func (s *Server) evictLargest(b *clientconn.Budget, ownBytes, extra int64) (soon int64, enough bool) {
	var most *Client
	s.mu.Lock()
	defer s.mu.Unlock()
	soon = b.Held.Load() // includes clients already removed from s.clients
	missing := soon + extra - b.Limit.Load()
	for _, c := range s.clients {
		if c.wire.Closing() {
			continue
		}
		n := c.wire.Held()
		if soon -= n; n > ownBytes {
			most, ownBytes = c, n
		}
	}
	if missing <= soon || most == nil {
		return soon, missing <= max(soon, 0)
	}
	most.wire.Evict()
	go most.Kill() // asynchronous, because the caller may hold the lock of another client's reply queue
	return soon + ownBytes, true
}
