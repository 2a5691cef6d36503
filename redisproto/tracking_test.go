package redisproto

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"phonond/redisproto/acl"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
	"phonond/redisproto/respcodec"
	"phonond/scripts/harness/respclient"
)

// clientSet holds named clients of one server.
type clientSet struct {
	t       *testing.T
	addr    string
	clients map[string]peer
	ids     map[string]string
}

func (p *clientSet) client(name string) peer {
	if c, ok := p.clients[name]; ok {
		return c
	}
	c := dial(p.t, p.addr)
	c.send(cmd("CLIENT", "ID"))
	id, err := respclient.Read(c.Reader)
	if err != nil {
		p.t.Fatal(err)
	}
	p.clients[name], p.ids[name] = c, fmt.Sprint(id.Int)
	return c
}

// runStep sends a step, "client: command; command ...", and returns the replies and sorted invalidations that
// each client then received. {x} stands for the id of client x.
func (p *clientSet) runStep(step string) string {
	name, text, _ := strings.Cut(step, ": ")
	from := p.client(name)
	for _, word := range strings.FieldsFunc(text, func(r rune) bool { return r == ' ' }) {
		if len(word) > 2 && word[0] == '{' {
			p.client(word[1 : len(word)-1])
		}
	}
	for other, id := range p.ids {
		text = strings.ReplaceAll(text, "{"+other+"}", id)
	}
	from.send(strings.ReplaceAll(text, "; ", "\r\n") + "\r\n")
	first, err := respclient.Read(from.Reader)
	if err != nil {
		p.t.Fatalf("%s: %v", step, err)
	}
	var got []string
	for _, name := range slices.Sorted(maps.Keys(p.clients)) {
		heard := map[string]bool{}
		var replies []string
		note := func(v resp.Value) {
			if n := len(v.Elems); n > 1 && (v.Elems[0].Str == "invalidate" || v.Elems[n-2].Str == invalidateChannel) {
				if v.Elems[n-1].Kind == resp.Nil {
					heard["everything"] = true
				}
				for _, key := range v.Elems[n-1].Elems {
					heard["key "+key.Str] = true
				}
				return
			}
			if text := string(respcodec.AppendReply(nil, v, 3)); !strings.Contains(text, sentinel) {
				replies = append(replies, text)
			}
		}
		c := p.clients[name]
		if name == step[:len(name)] && strings.HasPrefix(step, name+": ") {
			note(first)
		}
		c.send("PING " + sentinel + "\r\n")
		for done := false; !done; {
			v, err := respclient.Read(c.Reader)
			if err != nil {
				p.t.Fatalf("%s: client %s: %v", step, name, err)
			}
			done = strings.Contains(string(respcodec.AppendReply(nil, v, 3)), sentinel)
			note(v)
		}
		got = append(got, fmt.Sprintf("%s: %q told %q", name, replies, slices.Sorted(maps.Keys(heard))))
	}
	all := strings.Join(got, "\n")
	if strings.Contains(text, "GETREDIR") || strings.Contains(text, "TRACKINGINFO") {
		for other, id := range p.ids {
			all = strings.ReplaceAll(all, ":"+id+`\r`, ":{"+other+`}\r`)
		}
	}
	return connectionID.ReplaceAllString(all, "id N")
}

// connectionID matches the client id in the reply to HELLO.
var connectionID = regexp.MustCompile(`id\\r\\n:\d+`)

func newClientSet(t *testing.T, addr string) *clientSet {
	return &clientSet{t, addr, map[string]peer{}, map[string]string{}}
}

// Each multi-client scenario runs against this server and a real redis-server.
func TestClientTrackingMatchesRedis(t *testing.T) {
	theirs := realRedis(t)
	for name, scene := range map[string][]string{
		"keys that were read": {
			"a: HELLO 3", "a: CLIENT TRACKING on", "b: SET k 1", "a: GET k", "b: SET k 2", "b: SET k 3", "a: GET k",
			"a: SET k 4", "b: SET k 5", "a: CLIENT TRACKINGINFO", "a: CLIENT TRACKING off", "a: GET k", "b: SET k 6",
		},
		"one of several": {
			"a: HELLO 3", "a: CLIENT TRACKING on", "c: HELLO 3", "c: CLIENT TRACKING on", "a: GET k", "c: GET k",
			"c: GET l", "b: MSET k 1 l 2 m 3",
		},
		"everything": {
			"a: HELLO 3", "a: CLIENT TRACKING on", "c: HELLO 3", "c: CLIENT TRACKING on bcast prefix x", "b: SET k 1",
			"a: GET k", "b: FLUSHALL", "b: SET k 2",
		},
		"RESP2 hears nothing": {"a: CLIENT TRACKING on", "a: GET k", "b: SET k 1", "a: CLIENT TRACKINGINFO"},
		"OPTIN": {
			"a: HELLO 3", "a: CLIENT CACHING yes", "a: CLIENT TRACKING on optin", "a: GET k", "b: SET k 1",
			"a: CLIENT CACHING yes", "a: CLIENT TRACKINGINFO", "a: CLIENT CACHING no", "a: GET k",
			"a: CLIENT TRACKINGINFO", "a: GET l", "b: MSET k 1 l 1", "a: CLIENT CACHING maybe",
			"a: CLIENT TRACKING on optout", "a: CLIENT CACHING yes", "a: nosuch", "a: GET k", "b: SET k 2",
		},
		"OPTOUT": {
			"a: HELLO 3", "a: CLIENT TRACKING on optout", "a: GET k", "a: CLIENT CACHING no", "a: GET l",
			"b: MSET k 1 l 1", "a: CLIENT CACHING yes",
		},
		"a transaction": {
			"a: HELLO 3", "a: CLIENT TRACKING on optin", "a: CLIENT CACHING yes", "a: MULTI; GET k; GET l; EXEC",
			"a: GET m", "b: MSET k 1 l 1 m 1",
		},
		"CACHING in a transaction": {
			"a: HELLO 3", "a: CLIENT TRACKING on optin", "a: MULTI; CLIENT CACHING yes; GET k; GET l; EXEC",
			"a: GET m", "b: MSET k 1 l 1 m 1", "a: CLIENT TRACKING off", "a: CLIENT TRACKING on optout",
			"a: MULTI; GET k; CLIENT CACHING no; EXEC", "b: SET k 2",
		},
		"BCAST": {"a: HELLO 3", "a: CLIENT TRACKING on bcast prefix ab prefix x", "b: SET abc 1", "b: SET a 1", "b: MSET ab 1 x 1 y 1", "a: SET abc 1",
			"a: CLIENT TRACKING on bcast prefix abc", "a: CLIENT TRACKING on bcast prefix q prefix qq",
			"a: CLIENT TRACKING on bcast prefix y", "b: SET y 1", "a: CLIENT TRACKINGINFO",
			"a: CLIENT TRACKING on", "a: CLIENT TRACKING on bcast", "b: SET other 1",
			"a: CLIENT TRACKING on bcast prefix z", "a: CLIENT TRACKINGINFO", "a: CLIENT TRACKING off",
			"b: SET abc 1", "a: CLIENT TRACKING on", "b: SET abc 1"},
		"NOLOOP":        {"a: HELLO 3", "a: CLIENT TRACKING on noloop", "a: GET k", "a: SET k 1", "a: GET k", "b: SET k 2", "a: CLIENT TRACKINGINFO"},
		"NOLOOP, BCAST": {"a: HELLO 3", "a: CLIENT TRACKING on noloop bcast", "a: SET k 1", "b: SET k 2"},
		"REDIRECT": {
			"s: SUBSCRIBE __redis__:invalidate", "a: CLIENT TRACKING on redirect {s}", "a: CLIENT GETREDIR",
			"a: GET k", "b: SET k 1", "a: GET k", "b: FLUSHALL",
		},
		"any channel": {
			"s: SUBSCRIBE foo", "a: CLIENT TRACKING on redirect {s}", "a: GET k", "b: SET k 1", "a: GET k",
			"s: UNSUBSCRIBE foo", "b: SET k 1",
		},
		"RESP3 redirect": {"s: HELLO 3", "a: CLIENT TRACKING on redirect {s}", "a: GET k", "b: SET k 1"},
		"RESET":          {"a: HELLO 3", "a: CLIENT TRACKING on", "a: GET k", "a: RESET", "a: CLIENT GETREDIR", "a: HELLO 3", "b: SET k 1"},
		"errors": {
			"a: CLIENT TRACKING on prefix a", "a: CLIENT TRACKING on optin optout",
			"a: CLIENT TRACKING on bcast optin", "a: CLIENT TRACKING on redirect 99999999",
			"a: CLIENT TRACKING on redirect 0", "a: CLIENT TRACKING on redirect x",
			"a: CLIENT TRACKING on redirect {a} redirect {a}", "a: CLIENT TRACKING on redirect",
			"a: CLIENT TRACKING maybe", "a: CLIENT TRACKING maybe foo", "a: CLIENT TRACKING off prefix a",
			"a: CLIENT TRACKING on bcast prefix a prefix a", "a: CLIENT GETREDIR", "a: CLIENT TRACKING on",
			"a: CLIENT CACHING yes", "a: CLIENT CACHING no",
		},
	} {
		t.Run(name, func(t *testing.T) {
			_, mine := start(t, DefaultConfig(), newMemBackend())
			want, got := newClientSet(t, theirs), newClientSet(t, mine)
			want.runStep("b: FLUSHALL")
			got.runStep("b: FLUSHALL")
			for _, step := range scene {
				if w, g := want.runStep(step), got.runStep(step); w != g {
					t.Errorf("%s\n got %s\nwant %s", step, g, w)
				}
			}
		})
	}
}

// The transaction's keys are read before tracking starts, so the client must not cache them.
func TestTrackingEnabledInMultiInvalidatesAllKeys(t *testing.T) {
	_, addr := start(t, DefaultConfig(), newMemBackend())
	p := newClientSet(t, addr)
	p.runStep("a: HELLO 3")
	for _, options := range []string{"", " optin", ""} { // the last iteration changes the options while tracking is on
		if got := p.runStep("a: MULTI; CLIENT TRACKING on" + options + "; GET k; EXEC"); !strings.Contains(got, "everything") {
			t.Errorf("TRACKING ON%q in MULTI: clients got %s, want all keys invalidated", options, got)
		}
	}
	p.runStep("a: GET k")
	if got := p.runStep("b: SET k 1"); !strings.Contains(got, "key k") {
		t.Errorf("after SET k the clients got %s, want an invalidation of k", got)
	}
}

// A RESP3 client is notified when its REDIRECT target has disconnected.
func TestTrackingReportsBrokenRedirect(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	p := newClientSet(t, addr)
	p.runStep("a: HELLO 3")
	p.runStep("a: CLIENT TRACKING on redirect {s}")
	p.runStep("a: GET k")
	p.clients["s"].Conn.Close()
	delete(p.clients, "s")
	eventually(t, "the connection to be gone", func() bool { return srv.ClientCount() == 1 })
	if got := p.runStep("b: SET k 1"); !strings.Contains(got, "tracking-redir-broken") {
		t.Errorf("missing invalidation or notice in %s", got)
	}
	if got := p.runStep("a: CLIENT TRACKINGINFO"); !strings.Contains(got, "broken_redirect") {
		t.Errorf("CLIENT TRACKINGINFO = %s, want broken_redirect", got)
	}
	if got := p.runStep("b: CLIENT LIST"); !strings.Contains(got, "flags=tR") || !strings.Contains(got, "redir="+p.ids["s"]) {
		t.Errorf("CLIENT LIST = %s, want flags=tR and the redirect id", got)
	}
}

// If a key changes while it is being read, the invalidation follows the reply with the old value.
func TestTrackingInvalidationFollowsReplyWithOldValue(t *testing.T) {
	m := newMemBackend()
	srv, addr := start(t, DefaultConfig(), m)
	for _, options := range []string{"", " bcast"} {
		a := dial(t, addr)
		a.send("HELLO 3\r\nCLIENT TRACKING on" + options + "\r\nECHO " + sentinel + "\r\n")
		for v, err := respclient.Read(a.Reader); v.Str != sentinel; v, err = respclient.Read(a.Reader) {
			if err != nil {
				t.Fatal(err)
			}
		}
		m.block, m.inside = make(chan struct{}), make(chan struct{}, 1)
		a.send(cmd("GET", "k"))
		<-m.inside
		srv.Invalidate([]command.KeyChange{{Key: "k"}})
		close(m.block)
		a.want("_\r\n>2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n")

		m.block = make(chan struct{})
		a.send(cmd("GET", "k"))
		<-m.inside
		for i := range 2 * maxMissed / 100 { // exceed maxMissed
			srv.Invalidate([]command.KeyChange{{Key: "k"}, {Key: fmt.Sprintf("%0100d", i)}})
		}
		srv.InvalidateAll()
		close(m.block)
		a.want("_\r\n>2\r\n$10\r\ninvalidate\r\n_\r\n")
		a.exchange(cmd("CLIENT", "TRACKING", "OFF"), "+OK\r\n")
	}
}

// Keys evicted from a full tracking table are invalidated.
func TestFullTrackingTableInvalidatesEvictedKeys(t *testing.T) {
	cfg := DefaultConfig()
	cfg.MaxTracked = 10
	srv, addr := start(t, cfg, newMemBackend())
	a := dial(t, addr)
	a.send("HELLO 3\r\nCLIENT TRACKING on\r\nECHO " + sentinel + "\r\n")
	for i := range 100 {
		a.send(cmd("GET", fmt.Sprint("key-", i)))
	}
	a.send(cmd("GET", "last"))
	told := map[string]bool{}
	for replies, first := 0, true; replies < 101+1 || len(told) < 101-10; {
		v, err := respclient.Read(a.Reader)
		if err != nil {
			t.Fatalf("%d keys were invalidated, then %v", len(told), err)
		}
		first = first && v.Str != sentinel
		if first {
			continue
		}
		if len(v.Elems) == 0 {
			replies++
		}
		if len(v.Elems) == 2 && v.Elems[0].Str == "invalidate" {
			for _, key := range v.Elems[1].Elems {
				told[key.Str] = true
			}
		}
	}
	table := &srv.trackingTable
	table.mu.Lock()
	keys, items := int64(len(table.readers)), table.items
	table.mu.Unlock()
	if items != keys || items > 10 {
		t.Errorf("tracking table has %d keys and %d items, want at most 10", keys, items)
	}
	a.Conn.Close()
	eventually(t, "an empty table", func() bool { keys, items, _ := srv.trackingTable.counts(); return keys+items+srv.Tracking() == 0 })
}

// A client gets invalidations only for keys that its user may read, and cannot redirect them to another user's
// client.
func TestTrackingRespectsACLs(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	srv.SetUsers(map[string]string{"default": acl.Default, "ann": "on nopass ~mine* +@all"})
	a := dial(t, addr)
	a.exchange(cmd("AUTH", "ann", "x"), "+OK\r\n")
	a.send("HELLO 3\r\nECHO " + sentinel + "\r\n")
	for v, err := respclient.Read(a.Reader); v.Str != sentinel; v, err = respclient.Read(a.Reader) {
		if err != nil {
			t.Fatal(err)
		}
	}
	b := dial(t, addr)
	b.exchange(cmd("CLIENT", "ID"), ":2\r\n")
	a.exchange(cmd("CLIENT", "TRACKING", "ON", "REDIRECT", "2"), "-ERR The client ID you want redirect to does not exist\r\n")
	a.exchange(cmd("CLIENT", "TRACKING", "ON", "BCAST"), "+OK\r\n")
	srv.Invalidate([]command.KeyChange{{Key: "mine-1"}, {Key: "yours"}})
	a.want(">2\r\n$10\r\ninvalidate\r\n*1\r\n$6\r\nmine-1\r\n")
}

// CLIENT TRACKING fails if the backend cannot report changes.
func TestTrackingStaysOffIfBackendFails(t *testing.T) {
	m := newMemBackend()
	m.trackErr = resp.Err("ERR not yet")
	srv, addr := start(t, DefaultConfig(), m)
	a := dial(t, addr)
	a.exchange(cmd("CLIENT", "TRACKING", "ON"), "-ERR not yet\r\n")
	a.exchange(cmd("CLIENT", "GETREDIR"), ":-1\r\n")
	if srv.Tracking() != 0 {
		t.Error("tracking is on although the backend failed")
	}
}

// trackObserver reports what [Server.Tracking] returns during each call of Track.
type trackObserver struct {
	*memBackend
	tracking chan int64
}

func (b trackObserver) Track(context.Context) resp.Value {
	b.tracking <- b.servers[0].Tracking()
	return resp.Value{}
}

// A backend stops reporting changes once no client tracks keys. However long Track takes, its client must count.
func TestClientCountsAsTrackingWhileBackendStarts(t *testing.T) {
	b := trackObserver{memBackend: newMemBackend(), tracking: make(chan int64, 1)}
	srv, addr := start(t, DefaultConfig(), b)
	dial(t, addr).exchange(cmd("CLIENT", "TRACKING", "ON"), "+OK\r\n")
	if during, after := <-b.tracking, srv.Tracking(); during != 1 || after != 1 {
		t.Errorf("Tracking() = %d during Track and %d after it, want 1 and 1", during, after)
	}
}

// The REDIRECT target moves to its own goroutine and keeps working.
func TestTrackingRedirectTargetMovesToItsOwnGoroutine(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	p := newClientSet(t, addr)
	p.runStep("s: HELLO 3")
	p.runStep("a: PING")
	to := srv.clients.get(1)
	eventually(t, "the loop to serve the client", func() bool {
		p.runStep("s: GET k")
		return to.wire.Out.Detached() || runtime.GOOS != "linux"
	})
	p.runStep("a: CLIENT TRACKING on redirect {s}")
	if to.wire.Out.Detached() {
		t.Error("REDIRECT target is still in the event loop")
	}
	for i := range 20 {
		p.runStep("a: GET k")
		if got := p.runStep(fmt.Sprint("b: SET k ", i)); !strings.Contains(got, `told ["key k"]`) {
			t.Fatalf("missing invalidation or notice in %s", got)
		}
		p.runStep("s: GET k")
	}
}

// Redisson reads only the first key of a message, unless it has asked for BCAST.
func TestEachInvalidatedKeyGetsItsOwnMessage(t *testing.T) {
	srv, addr := start(t, DefaultConfig(), newMemBackend())
	a := dial(t, addr)
	a.send("HELLO 3\r\nCLIENT TRACKING on\r\nGET a\r\nGET b\r\nECHO " + sentinel + "\r\n")
	for v, err := respclient.Read(a.Reader); v.Str != sentinel; v, err = respclient.Read(a.Reader) {
		if err != nil {
			t.Fatal(err)
		}
	}
	srv.Invalidate([]command.KeyChange{{Key: "b"}, {Key: "a"}})
	a.want(">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n>2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nb\r\n")
}
