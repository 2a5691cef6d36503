package console

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"html/template"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"
)

const (
	// readTimeout bounds the reads of a page, and partTimeout those of a part that the page can do without.
	readTimeout, partTimeout = 9 * time.Second, 3 * time.Second
	// A page is cached for cacheTTLFactor times its render time, within these bounds, to limit the load on busy nodes.
	minCacheTTL, maxCacheTTL, cacheTTLFactor = time.Second, 5 * time.Second, 5
	// maxPageBytes bounds a page. Tables with very long names get fewer rows.
	maxPageBytes = 280_000
)

var templates = template.Must(template.New("pages").Funcs(formats).ParseFS(files, "pages/*.html"))

// page is a page of the console.
type page struct {
	template string
	tab      tab
	kind     string // what a page about one thing shows; "" for the page of a tab
	read     func(*request) (any, error)
	act      action // handles the page's forms; nil if it has none
	then     string // the path of the page that follows a successful action; "" for this one
}

// view is the data of the template "page", which frames the content of every page.
type view struct {
	Tabs         []tab
	Tab          tab
	Kind, Name   string
	User, Search string
	MaySearch    bool
	ReadAt       time.Time
	Outcome      *outcome
	Notice       string
	Err          error
	Content      template.HTML
	Charts       bool
}

// cachedPage is a rendered page, shared by requests for the same user and URL until it expires.
type cachedPage struct {
	read, until time.Time
	body        []byte
}

func (p cachedPage) write(w http.ResponseWriter) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	age := fmt.Appendf(nil, `data-age="%d"`, time.Since(p.read).Milliseconds())
	w.Write(bytes.Replace(p.body, []byte(`data-age="0"`), age, 1))
}

func (s *server) servePage(p page) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		user, _, _ := r.BasicAuth()
		if open := (rights{node: s.node, name: user}).tabs(); r.URL.Path == "/" && len(open) > 0 && open[0] != clusterTab {
			http.Redirect(w, r, open[0].Path, http.StatusSeeOther)
			return
		}
		address := user + " " + r.URL.String()
		began := time.Now()
		s.mu.Lock()
		cached := s.cache[address]
		s.mu.Unlock()
		if began.Before(cached.until) {
			cached.write(w)
			return
		}
		body, err := s.render(p, r, pageRows)
		for rows := pageRows / 4; err == nil && len(body) > maxPageBytes && rows > 0; rows /= 3 {
			body, err = s.render(p, r, rows)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		now := time.Now()
		cached = cachedPage{
			read:  began,
			until: now.Add(min(max(minCacheTTL, cacheTTLFactor*now.Sub(began)), maxCacheTTL)),
			body:  body,
		}
		// If the browser has disconnected, the reads were canceled. Do not serve the resulting errors to others.
		if r.Context().Err() == nil {
			s.mu.Lock()
			maps.DeleteFunc(s.cache, func(_ string, p cachedPage) bool { return now.After(p.until) })
			s.cache[address] = cached
			s.mu.Unlock()
		}
		cached.write(w)
	}
}

// render reads and renders a page. If the read fails, the page's own template is not executed.
func (s *server) render(p page, hr *http.Request, rows int) ([]byte, error) {
	q := hr.URL.Query()
	user, _, _ := hr.BasicAuth()
	rights := rights{node: s.node, name: user}
	v := view{
		User:      user,
		Tabs:      rights.tabs(),
		MaySearch: rights.may("PING") && rights.may("LOCK.LIST"),
		Tab:       p.tab,
		Kind:      p.kind,
		Name:      cmp.Or(q.Get("key"), q.Get("name")),
		Search:    q.Get("match"),
		ReadAt:    time.Now().UTC(),
		Outcome:   s.outcomeIn(q),
		Charts:    p.tab == metricsTab || p.template == "node",
	}

	data, notice, err := s.read(hr, rows, p.read)
	var b bytes.Buffer
	v.Err = err
	if err == nil {
		if err := templates.ExecuteTemplate(&b, p.template, data); err != nil {
			return nil, err
		}
		v.Content = template.HTML(b.String())
		v.Notice = notice
		b.Reset()
	}
	if err := templates.ExecuteTemplate(&b, "page", v); err != nil {
		return nil, err
	}
	return []byte(visible(b.String())), nil
}

// read runs read as the user of hr. notice says why the data is incomplete, if it is.
func (s *server) read(
	hr *http.Request, rows int, read func(*request) (any, error),
) (data any, notice string, err error) {
	u, err := s.user(hr)
	if err != nil {
		return nil, "", err
	}
	if !u.may("PING") {
		return nil, "", errNoPing
	}
	ctx, cancel := context.WithTimeout(hr.Context(), readTimeout)
	defer cancel()
	r := &request{user: u, ctx: ctx, path: hr.URL.Path, query: hr.URL.Query(), rows: rows}
	data, err = read(r)
	if r.onlyDatabase0.Load() {
		notice = "Only database 0 is shown. The others need permission for SELECT."
	}
	return data, notice, err
}

func (s *server) serveJSON(read func(*request) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		data, _, err := s.read(r, pageRows, read)
		if err != nil {
			code := http.StatusBadGateway
			if denied(err) {
				code = http.StatusForbidden
			}
			http.Error(w, reason(err), code)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Header().Set("Cache-Control", "no-store")
		json.NewEncoder(w).Encode(data) // an error means that the browser has disconnected
	}
}

// MayCheckCluster reports whether the user may open the overview, and is on another page.
func (v view) MayCheckCluster() bool {
	return slices.Contains(v.Tabs, clusterTab) && (v.Kind != "" || v.Tab != clusterTab)
}

// Title returns the title of the browser's window.
func (v view) Title() string {
	return strings.TrimSpace(cmp.Or(v.Kind, v.Tab.Text)+" "+clip(v.Name)) + " – phonond"
}
