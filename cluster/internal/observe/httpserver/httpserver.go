// Package httpserver serves a node's HTTP port: health probes, metrics, profiles and the console. Package
// node starts it. It reaches the node only through [Config].
package httpserver

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"time"

	"golang.org/x/sync/singleflight"

	"phonond/cluster/internal/connlimit"
	"phonond/cluster/internal/control/health"
)

// Config is the configuration of a [Server].
type Config struct {
	// TLS supplies each connection's configuration through GetConfigForClient. Nil disables TLS.
	TLS *tls.Config
	// NeedsCertificate is set if clients need a certificate. The probes do not.
	NeedsCertificate bool
	// PublicPlaintext admits clients without TLS from public addresses. The probes always do.
	PublicPlaintext bool
	Accounts        Accounts
	// Alive is the liveness check. It blocks if the process hangs.
	Alive   func() error
	Probes  Probes
	Metrics http.Handler
	Members Members
	Console http.Handler // serves all pages other than probes, metrics and profiles
	Log     *slog.Logger
}

// Accounts are the ACL users of the Redis server.
type Accounts interface {
	// HasPassword reports whether clients need a password. Without one, pages other than the probes are restricted
	// to local clients and those with a verified certificate.
	HasPassword() bool
	Authenticate(user, password string) bool
	// MayRun reports whether a user may run a RESP command. Metrics require INFO, and profiles DEBUG.
	MayRun(user, command string) bool
}

// Probes check the node or, if group is not empty, that group. They return [health.ErrNoGroup] if it is unknown.
type Probes interface {
	// Serving returns nil if the node is serving clients, or if the group responds.
	Serving(ctx context.Context, group string) error
	// Ready returns nil if the node has caught up, so that another node may be stopped, or if the group is readable
	// and writable.
	Ready(ctx context.Context, group string) error
}

// Members lists the HTTP addresses of all nodes.
type Members interface {
	HTTPAddrs() []string
}

const (
	// probeTimeout bounds a probe. Supervisors usually time out shortly after.
	probeTimeout = 5 * time.Second
	// headerTimeout bounds reading the request headers, and idleTimeout the wait between requests.
	headerTimeout = 5 * time.Second
	idleTimeout   = time.Minute
	maxHeader     = 16 << 10
	// readTimeout bounds reading a whole request, and writeTimeout writing the response. Profiles extend
	// writeTimeout by their duration.
	readTimeout  = 10 * time.Second
	writeTimeout = time.Minute
)

// Server serves the HTTP port.
type Server struct {
	cfg   Config
	http  http.Server
	conns connlimit.Set
	alive singleflight.Group // probes share a check, so that a hung process does not accumulate goroutines
}

// New returns a server. [Server.Serve] starts it.
func New(cfg Config) *Server {
	s := &Server{
		cfg:   cfg,
		conns: connlimit.Set{Max: maxConns, MinAge: minConnAge},
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", s.livez)
	mux.HandleFunc("GET /servez", probe(cfg.Probes.Serving, "serving"))
	mux.HandleFunc("GET /readyz", probe(cfg.Probes.Ready, "ready"))
	// The node checks the ACL for each command that the console sends.
	mux.Handle("/", s.authorize("", make(limiter, maxConsoleRequests).wrap(cfg.Console)))
	mux.Handle("GET /metrics", s.authorize("info", make(limiter, maxScrapes).wrap(cfg.Metrics)))
	mux.Handle("GET /targets", s.authorize("info", http.HandlerFunc(s.targets)))
	profiles := make(limiter, maxProfiles)
	profilePages := map[string]http.HandlerFunc{
		"":        pprof.Index,
		"profile": pprof.Profile,
		"symbol":  pprof.Symbol,
		"trace":   pprof.Trace,
	}

	for path, page := range profilePages {
		mux.Handle("/debug/pprof/"+path, s.authorize("debug", profiles.wrap(page)))
	}
	s.http = http.Server{
		Handler:           mux,
		ReadHeaderTimeout: headerTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    maxHeader,
		ReadTimeout:       readTimeout,
		WriteTimeout:      writeTimeout,
		HTTP2:             &http.HTTP2Config{MaxConcurrentStreams: maxStreams},
		ErrorLog:          slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
		ConnState:         s.track,
	}
	if cfg.TLS != nil {
		s.http.TLSConfig = tlsForHTTP(cfg)
	}
	return s
}

// tlsForHTTP adapts cfg.TLS to the HTTP port: it offers HTTP/2, and leaves it to the handlers to require a certificate.
func tlsForHTTP(cfg Config) *tls.Config {
	return &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		conf, err := cfg.TLS.GetConfigForClient(hello)
		if err != nil {
			return nil, err
		}
		conf = conf.Clone()
		conf.NextProtos = []string{"h2", "http/1.1"}
		if conf.ClientAuth == tls.RequireAndVerifyClientCert {
			conf.ClientAuth = tls.VerifyClientCertIfGiven // probes have no client certificate
		}
		return conf, nil
	}}
}

// Serve answers requests until the server is closed.
func (s *Server) Serve(ln net.Listener) error {
	var err error
	if s.cfg.TLS != nil {
		err = s.http.ServeTLS(ln, "", "")
	} else {
		err = s.http.Serve(ln)
	}
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}

// Close closes the listener and all connections.
func (s *Server) Close() error { return s.http.Close() }

func (s *Server) livez(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), probeTimeout)
	defer cancel()
	select {
	case result := <-s.alive.DoChan("", func() (any, error) { return nil, s.cfg.Alive() }):
		writeProbeResult(w, result.Err, "alive")
	case <-ctx.Done():
		writeProbeResult(w, fmt.Errorf("liveness check timed out: %w", ctx.Err()), "alive")
	}
}

// targets lists the nodes for Prometheus's HTTP service discovery.
func (s *Server) targets(w http.ResponseWriter, _ *http.Request) {
	addrs := s.cfg.Members.HTTPAddrs()
	if len(addrs) == 0 { // an error makes Prometheus keep its last list
		http.Error(w, "the node has not joined its cluster", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode([]map[string][]string{{"targets": addrs}}) // the client has gone
}

// probe returns a handler that checks the node, or the group named in the query string.
func probe(check func(ctx context.Context, group string) error, okText string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), probeTimeout)
		defer cancel()
		writeProbeResult(w, check(ctx, r.URL.Query().Get("group")), okText)
	}
}

// writeProbeResult writes the status code and body of a probe.
func writeProbeResult(w http.ResponseWriter, err error, okText string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	switch {
	case errors.Is(err, health.ErrNoGroup):
		w.WriteHeader(http.StatusNotFound)
		fmt.Fprintln(w, err)
	case err != nil:
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintf(w, "not %s: %v\n", okText, err)
	default:
		fmt.Fprintln(w, okText)
	}
}
