// Package console is the web UI: nodes, groups, warnings, locks, sessions, references, records and recent metrics.
// Package node mounts it on the HTTP port. It is an ordinary client of its node, with the user's ACL rights, and never
// accesses node state directly.
//
// Data that could not be read is never shown as empty: a failed page has only its error (see [server.render]), and
// a failed part of a page cannot be rendered (see [result]).
package console

import (
	"crypto/rand"
	"embed"
	"net"
	"net/http"
	"sync"
)

//go:embed pages assets
var files embed.FS

// Console serves the pages. It is an interface so that importers do not see the Redis client: see "Build time" in
// docs/develop/contributing.md.
type Console interface {
	// ServeHTTP rejects cross-site POST requests.
	http.Handler
	// Close closes the connections to the node.
	Close()
}

// Node is the node that serves the console.
type Node interface {
	// Dial connects to the node as an already authenticated user. addr is the browser's address for connections that
	// perform actions, and "" for those that render pages.
	Dial(user, addr string) (net.Conn, error)
	// MayRun reports whether the ACL allows a user a command that takes no keys, and MayCall one with these arguments.
	MayRun(user, command string) bool
	MayCall(user string, args [][]byte) (allowed, known bool)
}

type server struct {
	node   Node
	mux    http.ServeMux
	secret []byte // signs the outcomes of actions

	mu        sync.Mutex
	users     map[string]*user              // connections to the node, by user name
	cache     map[string]cachedPage         // rendered pages, by user and URL
	submitted map[submission]func() outcome // the recent actions
}

// tab is a link of the navigation bar.
type tab struct {
	Path, Text string
	needs      string // the commands without which its page cannot be shown
}

var (
	clusterTab    = tab{Path: "/", Text: "Overview", needs: "PHONON.STATUS PHONON.MEMBERS PHONON.GROUPS"}
	locksTab      = tab{Path: "/locks", Text: "Locks", needs: "LOCK.TOP"}
	sessionsTab   = tab{Path: "/sessions", Text: "Sessions", needs: "SESSION.LIST"}
	referencesTab = tab{Path: "/references", Text: "References", needs: "REF.LIST"}
	recordsTab    = tab{Path: "/records", Text: "Records", needs: "REF.RECORDS"}
	metricsTab    = tab{Path: "/hour", Text: "Metrics", needs: "PHONON.HISTORY"}
	tabs          = []tab{clusterTab, locksTab, sessionsTab, referencesTab, recordsTab, metricsTab}
)

// pages defines the pages by their paths.
var pages = map[string]page{
	"/{$}":        {template: "overview", tab: clusterTab, read: readOverview},
	"/node":       {template: "node", tab: clusterTab, kind: "Node", read: readNode, act: transferAllLeaderships},
	"/group":      {template: "group", tab: clusterTab, kind: "Raft group", read: readGroup, act: transferLeader},
	"/leave":      {template: "leave", tab: clusterTab, kind: "Remove node", read: readLeave, act: leave, then: "/"},
	"/moves":      {template: "moves", tab: clusterTab, kind: "Placement", read: readMoves, act: controlMoves},
	"/locks":      {template: "locks", tab: locksTab, read: readLocks},
	"/lock":       {template: "lock", tab: locksTab, kind: "Lock", read: readLock, act: forceLock},
	"/sessions":   {template: "sessions", tab: sessionsTab, read: readSessions},
	"/holder":     {template: "holder", tab: sessionsTab, kind: "Client", read: readHolder},
	"/references": {template: "references", tab: referencesTab, read: readReferences},
	"/resource":   {template: "resource", tab: referencesTab, kind: "Resource", read: readResource},
	"/records":    {template: "records", tab: recordsTab, read: readRecords},
	"/record":     {template: "record", tab: recordsTab, kind: "Record", read: readRecord, act: dropRecord},
	"/hour":       {template: "hour", tab: metricsTab, read: readHour},
}

// New returns the console of a node.
func New(node Node) Console {
	s := &server{
		node:      node,
		secret:    []byte(rand.Text()),
		users:     map[string]*user{},
		cache:     map[string]cachedPage{},
		submitted: map[submission]func() outcome{},
	}
	for path, p := range pages {
		s.mux.HandleFunc("GET "+path, s.servePage(p))
		if p.act != nil {
			s.mux.HandleFunc("POST "+path, s.serveAction(p))
		}
	}
	s.mux.HandleFunc("GET /hour.json", s.serveJSON(func(r *request) (any, error) { return r.lastHour(r.ctx) }))
	s.mux.HandleFunc("GET /charts.json", s.serveJSON(readCharts))
	s.mux.Handle("GET /assets/", http.FileServerFS(files))
	return s
}

func (s *server) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, u := range s.users {
		u.client.Close()
	}
	clear(s.users)
}

// contentSecurityPolicy restricts pages to resources served by this node.
const contentSecurityPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'"

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", contentSecurityPolicy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "same-origin")
	http.NewCrossOriginProtection().Handler(&s.mux).ServeHTTP(w, r)
}
