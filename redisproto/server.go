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

	"phonond/redisproto/command"
	"phonond/redisproto/internal/clientconn"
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
	cfg      Config
	backend  Backend
	table    *table
	settings map[string]Setting // the CONFIG settings by name

	life      lifecycle
	transport clientconn.Transport
	clients   registry
	loops     []*eventLoop // clients are assigned to them by id
	pause     pauser

	users     users
	accounts  *Server // the server whose users may log in: this one, except on a Sentinel port
	anonymous bool    // clients need not authenticate

	hub           hub
	publishing    turns // for large messages
	listing       turns
	monitors      monitors
	trackingTable trackingTable
	subscribed    quota // subscriptions and tracking prefixes
	queued        quota // the commands after MULTI, and watched keys

	stats      stats.Counters
	meter      *stats.Meter
	slowlog    slowlog
	latency    latencies
	peakMemory atomic.Int64 // highest memory use that MEMORY STATS has seen, in bytes

	foreignWarning, outageWarning    throttle // about clients that do not speak RESP, and that an outage disconnects
	untrustedWarning, refusalWarning throttle // about clients outside and inside the trusted networks
	plaintextWarning                 throttle

	diverting atomic.Bool                        // see [Server.DivertClients]
	dismisses atomic.Pointer[func(*Client) bool] // see [Server.DismissClients]
}

// lifecycle stops a server's listeners and goroutines.
type lifecycle struct {
	ctx    context.Context // cancelled when the server stops; parent of all client contexts
	cancel context.CancelFunc
	open   context.Context // cancelled when Shutdown starts; aborts blocked commands
	shut   context.CancelFunc
	wg     sync.WaitGroup // counts the listeners, the clients, and the goroutines that those start
	gone   chan struct{}  // closed when the server's last goroutine has exited

	mu        sync.Mutex
	listeners map[net.Listener]struct{} // nil once they have been closed
}

// track registers ln until untrack, unless the listeners have been closed.
func (l *lifecycle) track(ln net.Listener) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.listeners != nil {
		l.listeners[ln] = struct{}{}
		l.wg.Add(1)
	}
	return l.listeners != nil
}

func (l *lifecycle) untrack(ln net.Listener) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.listeners, ln)
	l.wg.Done()
}

// closeListeners reports whether this was its first call.
func (l *lifecycle) closeListeners() (first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for ln := range l.listeners {
		ln.Close()
	}
	first = l.listeners != nil
	l.listeners = nil
	return first
}

func (l *lifecycle) closing() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.listeners == nil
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
	set.Redact = s.redactSetting
	set.Audit.Show = isSettingName
	return s, nil
}

func newServer(cfg Config, backend Backend, commands *table) *Server {
	s := &Server{cfg: cfg, backend: backend, table: commands}
	s.accounts = s
	life := &s.life
	life.gone = make(chan struct{})
	life.listeners = map[net.Listener]struct{}{}
	life.ctx, life.cancel = context.WithCancel(context.Background())
	life.open, life.shut = context.WithCancel(life.ctx)
	s.transport = clientconn.Transport{Stats: &s.stats, Tasks: &life.wg, Open: life.open, Running: life.ctx}
	s.transport.Budget.EvictLargest = s.clients.evictLargest
	cfg.limit(&s.transport)
	s.clients.byID = map[int64]*Client{}
	s.clients.limit.Store(int64(cfg.MaxClients))
	s.users.init(commands, cfg.Logger)
	s.hub.report = backend.SetSubscribers
	s.hub.perClient = maxSubscriptions
	s.publishing = make(turns, maxPublishing)
	s.listing = make(turns, maxListings)
	s.trackingTable.init(cfg.MaxTracked, cfg.memoryShare(trackedFraction, minTracked), &s.clients)
	s.subscribed = quota{
		purpose: "subscriptions and tracking prefixes",
		advice:  "drop some, or use another connection",
		limit:   cfg.memoryShare(subscriptionsFraction, minSubscriptions),
	}
	s.queued = quota{
		purpose: "queued commands and watched keys",
		advice:  "split the transaction into smaller ones",
		limit:   cfg.memoryShare(transactionsFraction, minTransactions),
	}
	var specs []*command.Spec
	for _, e := range commands.all() {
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
	defer ln.Close()
	if !s.life.track(ln) {
		return ErrServerClosed
	}
	defer s.life.untrack(ln)
	return s.accept(ln, config)
}

// Shutdown stops accepting clients, answers the pipelines already received, and aborts blocked commands without
// a reply. It then closes the connections and waits for all goroutines. If ctx is done first, it cancels
// running commands, closes all connections immediately, waits for the goroutines and returns ctx's error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.clients.closed.Store(true)
	first := s.life.closeListeners()
	s.clients.drain(time.Now().Add(drainWindow))
	s.life.shut()
	if first {
		go func() { // this goroutine exits last; every caller of Shutdown waits for it
			s.life.wg.Wait()
			s.life.cancel()
			for _, l := range s.loops {
				l.close()
			}
			close(s.life.gone)
		}()
	}
	select {
	case <-s.life.gone:
		return nil
	case <-ctx.Done():
	}
	s.life.cancel()
	for _, c := range s.clients.all() {
		c.wire.Out.Abort()
	}
	<-s.life.gone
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
	c.tx.end()
	c.box.close()
	s.clients.remove(c.id)
	s.life.wg.Done()
}
