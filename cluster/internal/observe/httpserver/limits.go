package httpserver

import (
	"crypto/tls"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

const (
	// maxConns limits the number of connections. At the limit, a new connection evicts an old one instead of
	// being rejected, because it may carry a health probe.
	maxConns = 64
	// minConnAge is how long a connection is safe from eviction. Without it, clients that reconnect immediately
	// would evict a probe before it is answered.
	minConnAge = 250 * time.Millisecond
	// maxStreams limits the concurrent requests on an HTTP/2 connection.
	maxStreams = 16
)

// Limits on concurrent requests. A handler may outlive its connection, so maxConns does not bound them.
// Separate limits keep the console from starving scrapes.
const (
	maxConsoleRequests = 32
	maxScrapes         = 8
	maxProfiles        = 8
)

// connSet bounds the number of connections.
type connSet struct {
	mu   sync.Mutex
	open []trackedConn // the open connections, oldest first
}

type trackedConn struct {
	net.Conn
	host     string
	accepted time.Time
}

// track is the [http.Server.ConnState] hook. While it blocks on a new connection the server accepts no other,
// so further clients queue in the listen backlog.
func (s *connSet) track(c net.Conn, state http.ConnState) {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn() // closing a TLS connection writes to it, which may block
	}
	switch state {
	case http.StateNew:
		for wait := s.admit(c); wait > 0; wait = s.admit(c) {
			time.Sleep(wait)
		}
	case http.StateClosed, http.StateHijacked:
		s.mu.Lock()
		defer s.mu.Unlock()
		s.open = slices.DeleteFunc(s.open, func(t trackedConn) bool { return t.Conn == c })
	}
}

// admit adds a connection, or returns how long to wait until another one can be evicted.
func (s *connSet) admit(c net.Conn) (wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.open) >= maxConns {
		i := s.victim()
		if wait := minConnAge - time.Since(s.open[i].accepted); wait > 0 {
			return wait
		}
		s.open[i].Close()
		s.open = slices.Delete(s.open, i, i+1)
	}
	host, _, _ := net.SplitHostPort(c.RemoteAddr().String()) // addresses without a port count as one host
	s.open = append(s.open, trackedConn{Conn: c, host: host, accepted: time.Now()})
	return 0
}

// victim returns the index of the oldest connection from the host with the most connections.
func (s *connSet) victim() int {
	counts, most := map[string]int{}, 0
	for _, c := range s.open {
		counts[c.host]++
		most = max(most, counts[c.host])
	}
	return slices.IndexFunc(s.open, func(c trackedConn) bool { return counts[c.host] == most })
}

// limiter is a semaphore that bounds concurrent requests.
type limiter chan struct{}

func (l limiter) wrap(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case l <- struct{}{}:
			defer func() { <-l }()
			h.ServeHTTP(w, r)
		default:
			w.Header().Set("Retry-After", "1")
			http.Error(w, "too many requests are in progress", http.StatusServiceUnavailable)
		}
	})
}
