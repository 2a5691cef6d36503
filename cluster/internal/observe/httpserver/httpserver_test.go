package httpserver

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"phonond/cluster/internal/control/health"
)

func server(change func(*Config)) *Server {
	pass := func(context.Context, string) error { return nil }
	cfg := Config{
		Alive:    func() error { return nil },
		Probes:   &fakeProbes{serving: pass, ready: pass},
		Metrics:  http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "metrics") }),
		Console:  http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "console") }),
		Accounts: onlyAccount{},
		Log:      slog.New(slog.DiscardHandler),
	}
	if change != nil {
		change(&cfg)
	}
	return New(cfg)
}

// get returns the reply to a request from a client on this machine, which edit may change.
func get(t *testing.T, s *Server, path string, edit func(*http.Request)) (code int, body string) {
	t.Helper()
	own := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 8379}
	r := httptest.NewRequestWithContext(context.WithValue(t.Context(), http.LocalAddrContextKey, own), "GET", path, nil)
	r.RemoteAddr, r.Host = "127.0.0.1:1234", "localhost:8379"
	if edit != nil {
		edit(r)
	}
	w := httptest.NewRecorder()
	s.http.Handler.ServeHTTP(w, r)
	return w.Code, w.Body.String()
}

func TestProbesReportStatusWithoutAuthentication(t *testing.T) {
	s := server(func(c *Config) {
		c.Alive = func() error { return errors.New("the port for clients is closed") }
		c.Probes.(*fakeProbes).ready = func(_ context.Context, group string) error {
			switch group {
			case "":
				return nil
			case "east":
				return errors.New("it has no leader")
			}
			return health.ErrNoGroup
		}
	})
	for _, want := range []struct {
		path, body string
		code       int
	}{
		{"/livez", "not alive: the port for clients is closed\n", 503},
		{"/servez", "serving\n", 200},
		{"/readyz", "ready\n", 200},
		{"/readyz?group=east", "not ready: it has no leader\n", 503},
		{"/readyz?group=wets", "there is no such group\n", 404},
	} {
		// Remote supervisors and load balancers send no password.
		code, body := get(t, s, want.path, func(r *http.Request) {
			r.RemoteAddr = "10.1.2.3:1234"
			r.Host = "node.example"
		})
		if code != want.code || body != want.body {
			t.Errorf("%s: %d %q, want %d %q", want.path, code, body, want.code, want.body)
		}
	}
}

// While the liveness check hangs, every probe still gets a response, and only one check runs.
func TestLivenessProbesStartNoNewCheckWhileOneHangs(t *testing.T) {
	checks, hang := make(chan struct{}, 10), make(chan struct{})
	s := server(func(c *Config) {
		c.Alive = func() error {
			checks <- struct{}{}
			<-hang
			return nil
		}
	})
	soon, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	for range 3 {
		code, body := get(t, s, "/livez", func(r *http.Request) { *r = *r.WithContext(soon) })
		if code != 503 || !strings.HasPrefix(body, "not alive: liveness check timed out") {
			t.Errorf("/livez = %d %q, want 503 with a timeout", code, body)
		}
	}
	if len(checks) != 1 {
		t.Errorf("%d checks were started, want 1", len(checks))
	}
	close(hang)
	if code, body := get(t, s, "/livez", nil); code != 200 || body != "alive\n" {
		t.Errorf("/livez after the check returned = %d %q, want 200", code, body)
	}
}

func TestMetricsAndConsoleRequireAuthorization(t *testing.T) {
	password := func(c *Config) {
		c.Accounts = onlyAccount{password: "sesame"}
	}
	far := func(r *http.Request) { r.RemoteAddr = "10.1.2.3:1234" }
	public := func(r *http.Request) { r.RemoteAddr = "192.0.2.7:1234"; r.SetBasicAuth("default", "sesame") }
	for name, test := range map[string]struct {
		configure func(*Config)
		edit      func(*http.Request)
		want      int
	}{
		"no password, this machine":    {nil, nil, 200},
		"no password, another machine": {nil, far, 403},
		"a foreign page in a browser":  {nil, func(r *http.Request) { r.Host = "pictures.example:8379" }, 403},
		"a verified certificate": {nil, func(r *http.Request) {
			far(r)
			r.TLS = &tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{{}}}}
		}, 200},
		"an unverified certificate":        {nil, func(r *http.Request) { far(r); r.TLS = &tls.ConnectionState{} }, 403},
		"the right password":               {password, func(r *http.Request) { far(r); r.SetBasicAuth("default", "sesame") }, 200},
		"a wrong password":                 {password, func(r *http.Request) { r.SetBasicAuth("default", "sesam") }, 401},
		"an unknown user":                  {nil, func(r *http.Request) { r.SetBasicAuth("nobody", "") }, 401},
		"a password is missing":            {password, nil, 401},
		"a public address":                 {password, public, 403},
		"a public address, before a login": {password, func(r *http.Request) { public(r); r.Header.Del("Authorization") }, 403},
		"the node's own public address":    {password, func(r *http.Request) { public(r); r.RemoteAddr = "192.0.2.1:1234" }, 200},
		"a public address with TLS":        {password, func(r *http.Request) { public(r); r.TLS = &tls.ConnectionState{} }, 200},
		"a public address that is allowed": {func(c *Config) { password(c); c.PublicPlaintext = true }, public, 200},
		"a certificate is missing": {func(c *Config) {
			password(c)
			c.NeedsCertificate = true
		}, func(r *http.Request) { r.SetBasicAuth("default", "sesame") }, 403},
	} {
		s := server(test.configure)
		for _, path := range []string{"/", "/metrics", "/debug/pprof/heap"} {
			if code, body := get(t, s, path, test.edit); code != test.want {
				t.Errorf("%s, %s: %d %q, want %d", name, path, code, body, test.want)
			}
		}
	}
}

// fakeProbes lets a test decide the result of each probe.
type fakeProbes struct {
	serving func(ctx context.Context, group string) error
	ready   func(ctx context.Context, group string) error
}

func (f *fakeProbes) Serving(ctx context.Context, group string) error { return f.serving(ctx, group) }

func (f *fakeProbes) Ready(ctx context.Context, group string) error { return f.ready(ctx, group) }

// onlyAccount is the default user, who may run everything.
type onlyAccount struct{ password string }

func (u onlyAccount) HasPassword() bool     { return u.password != "" }
func (onlyAccount) MayRun(_, _ string) bool { return true }

func (u onlyAccount) Authenticate(user, password string) bool {
	return user == "default" && (!u.HasPassword() || password == u.password)
}
