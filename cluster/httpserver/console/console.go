// Package console is the web UI: nodes, groups, warnings, locks, sessions and recent metrics. Package cluster
// mounts it on the HTTP port. It is an ordinary client of its node, with the user's ACL rights, and never
// accesses node state directly.
package console

import (
	"bytes"
	"context"
	"embed"
	"fmt"
	"html/template"
	"maps"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"
)

// timeout bounds the time to render a page.
const timeout = 10 * time.Second

//go:embed pages assets
var files embed.FS

var pages = template.Must(template.New("pages").Funcs(template.FuncMap{
	"ms": func(ms int64) string { return duration(time.Duration(ms) * time.Millisecond) },
	"ago": func(unix int64) string {
		if unix == 0 {
			return "never"
		}
		return duration(time.Since(time.Unix(unix, 0))) + " ago"
	},
	"at": func(ms int64) string {
		at, layout := time.UnixMilli(ms).UTC(), "15:04:05 UTC"
		if time.Since(at) > 12*time.Hour {
			layout = "2006-01-02 " + layout
		}
		return at.Format(layout)
	},
}).ParseFS(files, "pages/*.html"))

// duration formats d in its two largest units. A negative d means unknown, and yields "-".
func duration(d time.Duration) string {
	switch {
	case d < 0:
		return "-"
	case d < time.Second:
		return d.Round(time.Millisecond).String()
	case d < time.Hour:
		return d.Round(time.Second).String()
	case d < 48*time.Hour:
		return strings.TrimSuffix(d.Round(time.Minute).String(), "0s")
	}
	return fmt.Sprintf("%d days", d/(24*time.Hour))
}

// Console serves the pages.
type Console struct {
	dial func(user, addr string) (net.Conn, error)
	mux  http.ServeMux

	mu    sync.Mutex
	users map[string]*user      // connections to the node, by user name
	cache map[string]cachedPage // rendered pages, by user and URL
}

// cachedPage is a rendered page, shared by requests for the same user and URL until it expires. Rendering
// queries every node.
type cachedPage struct {
	until time.Time
	body  []byte
}

// A page is cached for minCacheTTL, or for cacheTTLFactor times its render time if that is longer, to bound the
// load on busy nodes.
const (
	minCacheTTL    = time.Second
	cacheTTLFactor = 5
)

// New returns a console. dial connects to the node as an already authenticated user. addr is the browser's
// address for connections that perform actions, and "" for those that render pages.
func New(dial func(user, addr string) (net.Conn, error)) *Console {
	s := &Console{dial: dial, users: map[string]*user{}, cache: map[string]cachedPage{}}
	s.mux.HandleFunc("GET /{$}", s.page("overview", readOverview))
	s.mux.HandleFunc("GET /hour", s.page("hour", readHour))
	s.mux.HandleFunc("GET /hour.json", s.serveHistoryJSON)
	s.mux.HandleFunc("GET /locks", s.page("locks", readLocks))
	s.mux.HandleFunc("GET /lock", s.page("lock", readLock))
	s.mux.HandleFunc("GET /holder", s.page("holder", readHolder))
	s.mux.HandleFunc("GET /sessions", s.page("sessions", readSessions))
	s.mux.HandleFunc("GET /references", s.page("references", readReferences))
	s.mux.HandleFunc("GET /resource", s.page("resource", readResource))
	s.mux.HandleFunc("GET /group", s.page("group", readGroup))
	s.mux.HandleFunc("GET /node", s.page("node", readNode))
	s.mux.HandleFunc("GET /leave", s.page("leave", readLeave))
	s.mux.HandleFunc("GET /moves", s.page("moves", readMoves))
	s.mux.HandleFunc("POST /lock", s.action(forceLock))
	s.mux.HandleFunc("POST /group", s.action(transferLeader))
	s.mux.HandleFunc("POST /node", s.action(transferAllLeaderships))
	s.mux.HandleFunc("POST /leave", s.action(leave))
	s.mux.HandleFunc("POST /moves", s.action(pauseMoves))
	s.mux.Handle("GET /assets/", http.FileServerFS(files))
	return s
}

// Close closes the connections to the node.
func (s *Console) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, u := range s.users {
		u.client.Close()
	}
	clear(s.users)
}

// contentSecurityPolicy restricts pages to resources served by this node.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'"

// ServeHTTP serves the console. It rejects cross-site POST requests.
func (s *Console) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	http.NewCrossOriginProtection().Handler(&s.mux).ServeHTTP(w, r)
}

// view is the template data common to all pages.
type view struct {
	Page   string
	Title  string
	Tabs   []tab
	Search string
	Done   string // result message of an action
	Error  string
	Data   any
}

// tab is a navigation link. Here marks the current page.
type tab struct {
	Path, Text string
	Here       bool
}

// tabs defines the navigation bar, and the pages that belong to each tab.
var tabs = []struct{ path, text, pages string }{
	{"/", "Cluster", "overview node group leave moves"}, {"/hour", "Last hour", "hour"}, {"/locks", "Locks", "locks lock holder"}, {"/sessions", "Sessions", "sessions"},
	{"/references", "References", "references resource"},
}

// head fills in the title and the navigation bar.
func (v *view) head(q url.Values) {
	for _, t := range tabs {
		here := slices.Contains(strings.Fields(t.pages), v.Page)
		v.Tabs = append(v.Tabs, tab{t.path, t.text, here})
		if here {
			v.Title = t.text
		}
	}
	for _, name := range []string{"key", "name"} {
		if about := q.Get(name); about != "" {
			v.Title = about
		}
	}
	v.Title += " – phonond"
}

// page returns the handler of a page. If read fails, the page shows the error along with any partial data.
func (s *Console) page(name string, read func(ctx context.Context, admin *user, q url.Values) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.Header().Set("Cache-Control", "no-store")
		user, _, _ := r.BasicAuth()
		address := user + " " + r.URL.String()
		s.mu.Lock()
		last := s.cache[address]
		s.mu.Unlock()
		began := time.Now()
		if began.Before(last.until) {
			w.Write(last.body)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		q := r.URL.Query()
		v := view{Page: name, Search: q.Get("match"), Done: q.Get("done")}
		v.head(q)
		u, err := s.user(r)
		if err == nil {
			v.Data, err = read(ctx, u, q)
		}
		if err != nil {
			v.Error = err.Error()
		}
		var b bytes.Buffer
		if err := pages.ExecuteTemplate(&b, "page", v); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		s.mu.Lock()
		now := time.Now()
		maps.DeleteFunc(s.cache, func(_ string, p cachedPage) bool { return now.After(p.until) })
		s.cache[address] = cachedPage{now.Add(max(minCacheTTL, cacheTTLFactor*now.Sub(began))), b.Bytes()}
		s.mu.Unlock()
		w.Write(b.Bytes())
	}
}

// action returns the handler of a form. It redirects back to the form's page, which shows the result.
func (s *Console) action(do func(ctx context.Context, admin *user, f url.Values) (done string, err error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		r.Body = http.MaxBytesReader(w, r.Body, 1<<20)
		if err := r.ParseForm(); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		name, _, _ := r.BasicAuth()
		u, err := s.connect(name, r.RemoteAddr) // a dedicated connection, so that the audit log names this browser
		done := ""
		if err == nil {
			defer u.client.Close()
			done, err = do(ctx, u, r.PostForm)
		}
		if err != nil {
			done = "Nothing was changed: " + err.Error()
		}
		s.mu.Lock()
		clear(s.cache)
		s.mu.Unlock()
		back := url.Values{"done": {done}}
		for _, name := range []string{"key", "name"} {
			if v := r.PostForm.Get(name); v != "" {
				back.Set(name, v)
			}
		}
		http.Redirect(w, r, r.URL.Path+"?"+back.Encode(), http.StatusSeeOther)
	}
}
