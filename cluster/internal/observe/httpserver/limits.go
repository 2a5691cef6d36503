package httpserver

import (
	"crypto/tls"
	"net"
	"net/http"
	"time"
)

const (
	// maxConns limits the number of connections. At the limit, a new connection evicts an old one instead of
	// being rejected, because it may carry a health probe.
	maxConns = 64
	// minConnAge is how long a connection is safe from eviction. It is enough to answer a probe.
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

// track is the [http.Server.ConnState] hook. While it blocks on a new connection the server accepts no other.
func (s *Server) track(c net.Conn, state http.ConnState) {
	if secure, ok := c.(*tls.Conn); ok {
		c = secure.NetConn() // closing a TLS connection writes to it, which may block
	}
	switch state {
	case http.StateNew:
		s.conns.Add(c)
	case http.StateClosed, http.StateHijacked:
		s.conns.Remove(c)
	}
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
