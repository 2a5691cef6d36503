// Package httpserver is a node's HTTP port: probes for supervisors and load balancers, metrics, profiles, and the pages of the console. It knows the node only
// by the functions in [Config].
package httpserver

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"time"

	"phonond/cluster/health"
)

// Config is the configuration of a [Server].
type Config struct {
	// TLS returns by GetConfigForClient what each connection uses. It is nil for plain connections.
	TLS *tls.Config
	// HasPassword reports whether clients need a password, which Login checks. Without one, only clients on this machine, and
	// those with a certificate that TLS has verified, may see more than the probes.
	HasPassword func() bool
	// NeedsCertificate reports whether clients need a certificate. The probes do not.
	NeedsCertificate func() bool
	Login            func(user, password string) bool
	// Allowed reports whether a user may execute a command of the Redis port, as which a page counts.
	Allowed func(user, command string) bool
	// Alive checks that this process works. If the process hangs, it does not return.
	Alive func() error
	// Serves returns nil if the node serves clients now, or, if group is not empty, if that group answers. Ready returns nil if
	// the node has what it is to have, so that another node may stop, or if the group can be read and written. The error is
	// [health.ErrNoGroup] if there is no such group.
	Serves  func(ctx context.Context, group string) error
	Ready   func(ctx context.Context, group string) error
	Metrics http.Handler
	Console http.Handler // all other pages
	Log     *slog.Logger
}

const (
	// probeTimeout is the longest time for a probe. Supervisors usually give up a moment later.
	probeTimeout = 5 * time.Second
	// headerTimeout is how long a client may take to send the head of a request, and idleTimeout how long it may be silent
	// between two requests.
	headerTimeout = 5 * time.Second
	idleTimeout   = time.Minute
	maxHeader     = 16 << 10
	// readTimeout is how long a client may take to send a whole request, and writeTimeout how long until it has read the reply.
	// Profiles extend the latter by their duration.
	readTimeout  = 10 * time.Second
	writeTimeout = time.Minute
)

// Server serves the HTTP port.
type Server struct {
	cfg   Config
	http  http.Server
	conns connSet
	alive singleFlight
}

// New returns a server. [Server.Serve] opens it.
func New(cfg Config) *Server {
	s := &Server{cfg: cfg, alive: singleFlight{check: cfg.Alive}}
	mux := http.NewServeMux()
	mux.HandleFunc("GET /livez", s.livez)
	mux.HandleFunc("GET /servez", probe(cfg.Serves, "serving"))
	mux.HandleFunc("GET /readyz", probe(cfg.Ready, "ready"))
	mux.Handle("/", s.authorize("", make(limiter, maxConsoleRequests).wrap(cfg.Console))) // the node checks each command of the console
	mux.Handle("GET /metrics", s.authorize("info", make(limiter, maxScrapes).wrap(cfg.Metrics)))
	profiles := make(limiter, maxProfiles)
	for path, page := range map[string]http.HandlerFunc{"": pprof.Index, "profile": pprof.Profile, "symbol": pprof.Symbol, "trace": pprof.Trace} {
		mux.Handle("/debug/pprof/"+path, s.authorize("debug", profiles.wrap(page)))
	}
	s.http = http.Server{
		Handler: mux, ReadHeaderTimeout: headerTimeout, IdleTimeout: idleTimeout, MaxHeaderBytes: maxHeader,
		ReadTimeout: readTimeout, WriteTimeout: writeTimeout, HTTP2: &http.HTTP2Config{MaxConcurrentStreams: maxStreams},
		ErrorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug), ConnState: s.conns.track,
	}
	if cfg.TLS != nil {
		s.http.TLSConfig = &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			conf, err := cfg.TLS.GetConfigForClient(hello)
			if err != nil {
				return nil, err
			}
			conf = conf.Clone()
			conf.NextProtos = []string{"h2", "http/1.1"}
			if conf.ClientAuth == tls.RequireAndVerifyClientCert {
				conf.ClientAuth = tls.VerifyClientCertIfGiven // a probe has none
			}
			return conf, nil
		}}
	}
	return s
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
	writeProbeResult(w, s.alive.wait(ctx), "alive")
}

// probe returns the page of a probe about the node, or about the group that the request names.
func probe(check func(ctx context.Context, group string) error, okText string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), probeTimeout)
		defer cancel()
		writeProbeResult(w, check(ctx, r.URL.Query().Get("group")), okText)
	}
}

// writeProbeResult answers a probe.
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
