package console

import (
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"

	"phonond/client/clienttest"
)

type l = []any

// xssPayload is client-supplied text that must be HTML-escaped.
const xssPayload = `<script>alert("x")</script>`

func open(t *testing.T, replies map[string]any) *Console {
	t.Helper()
	node := clienttest.Start(t, replies)
	c := New(func(_, _ string) (net.Conn, error) { return net.Dial("tcp", node.Addr) })
	t.Cleanup(c.Close)
	return c
}

func serve(c *Console, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	c.ServeHTTP(w, r)
	return w
}

// Each page shows the node's replies, with client-supplied text escaped.
func TestPagesShowNodeRepliesAndEscapeHTML(t *testing.T) {
	holder := l{"owner", xssPayload, "token", 7, "holds", 1, "session", "", "client", "10.0.0.1:5", "meta", xssPayload, "held_ms", 65000, "expires_in_ms", -1, "renewals", 0}
	lock := l{"key", "a b&c", "mode", "exclusive", "native", 1, "delay_ms", 0, "limit", 0, "free_in_ms", -1, "holders", l{holder}, "queue", l{}}
	c := open(t, map[string]any{
		"PHONON.STATUS":  l{"node", "a-1", "region", "a", "cluster", "prod", "healthy", 1, "goal", "node", "warnings", l{"the disk is low"}},
		"PHONON.MEMBERS": l{l{"id", "a-1", "region", "a", "status", "alive"}, l{"id", "a-2", "region", "a", "status", "dead"}},
		"PHONON.GROUPS": l{l{"group", "a", "leader", "a-1", "home_region", "a", "term", 3, "replicas", l{
			l{"node", "a-1", "suffrage", "voter", "state", "leader", "lag", 0}, l{"node", "a-2", "suffrage", "voter", "state", "unreachable", "lag", 12}}}},
		"PHONON.REGIONS":                      l{l{"name", "a", "leader", "a-1", "nodes", 2}},
		"PHONON.MIRROR STATUS":                clienttest.Error("ERR no region has a mirror"),
		"PHONON.PLACE LIST":                   l{"rules", l{}, "moved_percent", 40, "paused", 0},
		"REF.PENDING":                         l{xssPayload},
		"SESSION.LIST":                        l{l{"id", "s1", "name", xssPayload, "ttl_ms", 5000, "groups", l{"a"}}},
		"LOCK.LIST 0 COUNT 20000 MATCH *a b*": l{"0", l{lock}},
		"LOCK.INFO a b&c":                     lock,
	})
	for page, wants := range map[string][]string{
		"/":                   {"prod", "healthy", "the disk is low", "a-2 (12)", "Keys are being moved: 40 %"},
		"/locks?match=a+b":    {`href="/lock?key=a%20b%26c"`, "1m5s"},
		"/lock?key=a+b%26c":   {"<h1>a b&amp;c</h1>", `name="token" value="7"`},
		"/sessions":           {"s1", "5s"},
		"/group?name=a":       {"Term 3", "<option>a-2</option>"},
		"/group?name=nothing": {"no such group"},
	} {
		w := serve(c, httptest.NewRequest("GET", page, nil))
		for _, want := range wants {
			if !strings.Contains(w.Body.String(), want) {
				t.Errorf("%s: %q is missing in\n%s", page, want, w.Body)
			}
		}
		if strings.Contains(w.Body.String(), xssPayload) || w.Code != http.StatusOK {
			t.Errorf("%s: status %d, or client text is not escaped:\n%s", page, w.Code, w.Body)
		}
	}
}

// Forcing a lock needs a reason, every action reports its result, and cross-site posts are rejected.
func TestFormsReportOutcomeAndRejectCrossSitePosts(t *testing.T) {
	c := open(t, map[string]any{"LOCK.FORCE k 7 REASON stuck": 1, "LOCK.FORCE k 8 REASON stuck": 0, "PHONON.TRANSFER-LEADER a a-2": clienttest.Status("OK")})
	post := func(path, site string, form url.Values) *httptest.ResponseRecorder {
		r := httptest.NewRequest("POST", path, strings.NewReader(form.Encode()))
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		r.Header.Set("Sec-Fetch-Site", site)
		return serve(c, r)
	}
	for _, tt := range []struct {
		path string
		form url.Values
		says string
	}{
		{"/lock", url.Values{"key": {"k"}, "token": {"7"}, "reason": {"stuck"}}, "The lock was released by force."},
		{"/lock", url.Values{"key": {"k"}, "token": {"8"}, "reason": {"stuck"}}, "Nothing was changed: the lock has since been released"},
		{"/lock", url.Values{"key": {"k"}, "token": {"7"}, "reason": {" "}}, "Nothing was changed: a reason is required"},
		{"/group", url.Values{"name": {"a"}, "node": {"a-2"}}, "Node a-2 leads the group."},
	} {
		w := post(tt.path, "same-origin", tt.form)
		to, err := url.Parse(w.Header().Get("Location"))
		if err != nil || w.Code != http.StatusSeeOther || to.Path != tt.path || !strings.HasPrefix(to.Query().Get("done"), tt.says) {
			t.Errorf("%v: %d, to %v, want %q", tt.form, w.Code, to, tt.says)
		}
	}
	if w := post("/lock", "cross-site", url.Values{"key": {"k"}, "token": {"7"}, "reason": {"stuck"}}); w.Code != http.StatusForbidden {
		t.Errorf("cross-site POST: status %d, want 403", w.Code)
	}
}

// The overview lists failures, risks, and the nodes that are safe to restart.
func TestOverviewListsProblemsAndRestartableNodes(t *testing.T) {
	voters := l{l{"node", "a-1", "voter", 1}, l{"node", "a-2", "voter", 1}, l{"node", "a-3", "voter", 1}}
	needed := l{l{"node", "a-1", "why", "group a would stop"}}
	slow := l{}
	for i := range 40 {
		slow = append(slow, 1000+99000*(i/35))
	}
	c := open(t, map[string]any{
		"PHONON.STATUS": l{"node", "a-1", "cluster", "prod", "healthy", 1, "warnings", l{"a certificate ends soon"},
			"health", l{l{"group", "a", "readable", 1, "writable", 0, "why", "two disks are full", "spare", 0, "needed", needed, "replicas", voters}}},
		"PHONON.MEMBERS": l{l{"id", "a-1", "region", "a", "status", "alive"}, l{"id", "a-2", "region", "a", "status", "alive"}, l{"id", "a-3", "region", "a", "status", "dead"}},
		"PHONON.REGIONS": l{l{"name", "a", "leader", "a-1", "nodes", 3, "round_trips", "b=70ms"}},
		"PHONON.HISTORY": l{l{"node", "a-2", "region", "a", "from", 1_800_000_000, "step", 10, "events", l{},
			"series", l{l{"what", "sync-p99", "group", "a", "values", slow}, l{"what", "commands", "group", "", "values", slow}}}},
	})
	page := serve(c, httptest.NewRequest("GET", "/", nil)).Body.String()
	for _, want := range []string{
		"group a is read-only: two disks are full.", "node a-3 is dead.", "a certificate ends soon", "only a-2 may be restarted.", "70ms to b.",
		"node a-2 has been slow since 08:05:50 UTC: fsync p99 up to 100ms (baseline 1ms).", "! slow",
	} {
		if !strings.Contains(page, want) {
			t.Errorf("%q is missing in\n%s", want, page)
		}
	}
	if strings.Contains(page, "commands per second") {
		t.Error("a higher command rate is reported as slowness")
	}
}

// The headline and the group table must reflect the health that the node reports.
func TestOverviewHeadlineReflectsGroupHealth(t *testing.T) {
	group := func(name string, readable, writable, spare int) l {
		voter := l{"voter", 1}
		return l{"group", name, "readable", readable, "writable", writable, "spare", spare, "replicas", l{voter, voter, voter}}
	}
	for headline, health := range map[string]l{
		`<span class="good">healthy</span>`:                                      {group("a", 1, 1, 1), group("b", 1, 1, 1)},
		`<span class="warn">degraded: one more failure loses quorum in b</span>`: {group("a", 1, 1, 1), group("b", 1, 1, 0)},
		`<span class="bad">group a is read-only</span>`:                          {group("a", 1, 0, -1), group("b", 1, 1, 0)},
		`<span class="bad">group b is unavailable</span>`:                        {group("a", 1, 0, -1), group("b", 0, 0, -1)},
	} {
		healthy := 1
		if strings.Contains(headline, `"bad"`) {
			healthy = 0
		}
		c := open(t, map[string]any{
			"PHONON.STATUS": l{"node", "a-1", "cluster", "prod", "healthy", healthy, "health", health},
			"PHONON.GROUPS": l{l{"group", "a", "leader", "a-1"}},
		})
		page := serve(c, httptest.NewRequest("GET", "/", nil)).Body.String()
		if !strings.Contains(page, headline) {
			t.Errorf("%s is missing in\n%s", headline, page)
		}
		if only := strings.Contains(page, `<span class="bad">read-only</span>`); only != (healthy == 0) {
			t.Errorf("%s: group shown as read-only = %v, want the opposite", headline, only)
		}
	}
}
