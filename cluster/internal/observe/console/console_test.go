package console

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"phonond/client/admin"
	"phonond/client/clienttest"
)

type l = []any

// xssPayload is client-supplied text that must be HTML-escaped.
const xssPayload = `<script>alert("x")</script>`

// fakeNode is the address of a node that allows every call.
type fakeNode string

func (n fakeNode) Dial(_, _ string) (net.Conn, error)  { return net.Dial("tcp", string(n)) }
func (fakeNode) MayRun(_, _ string) bool               { return true }
func (fakeNode) MayCall(string, [][]byte) (bool, bool) { return true, true }

func open(t *testing.T, replies map[string]any, options ...clienttest.Option) Console {
	t.Helper()
	node := clienttest.Start(t, replies, options...)
	c := New(fakeNode(node.Addr))
	t.Cleanup(c.Close)
	return c
}

func serve(c Console, r *http.Request) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	c.ServeHTTP(w, r)
	return w
}

// get returns a page, and checks that it has each of wants, but none of those that start with "!".
func get(t *testing.T, c Console, path string, wants ...string) string {
	t.Helper()
	w := serve(c, httptest.NewRequest("GET", path, nil))
	page := w.Body.String()
	if w.Code != http.StatusOK {
		t.Errorf("%s: status %d: %s", path, w.Code, page)
	}
	for _, want := range wants {
		if part, negated := strings.CutPrefix(want, "!"); strings.Contains(page, part) == negated {
			t.Errorf("%s: want %q in\n%s", path, want, page)
		}
	}
	return page
}

// cluster returns the replies of a cluster in which every name that a client chooses is xssPayload.
func cluster() map[string]any {
	holder := l{
		"owner", xssPayload,
		"token", 7,
		"holds", 1,
		"session", xssPayload,
		"client", xssPayload,
		"meta", xssPayload,
		"held_ms", 65000,
		"expires_in_ms", -1,
	}
	lock := l{"key", "a b&c", "mode", "exclusive", "native", 1, "free_in_ms", -1, "holders", l{holder}, "queue", l{holder}}
	record := l{"resource", xssPayload, "generation", 7, "state", "dead", "type", xssPayload, "age-ms", 65000, "attempts", 3, "error", xssPayload,
		"bytes", 9000, "payload", xssPayload + "\x00\x80\u202e" + strings.Repeat(" ", shownPayloadBytes) + "the end"}
	return map[string]any{
		"REF.RECORDS": l{record}, "REF.INSPECT": l{record}, "REF.INSPECT x GENERATION 8": l{},
		"REF.INSPECT views GENERATION 9": l{l{"resource", "views", "generation", 9, "state", "open", "type", "aggregator", "rows", 1200}},
		"AGG.INFO":                       l{"rows", 1200, "workers", 2, "confirmed", 1, "sources", l{xssPayload, "17-0"}},
		"PHONON.STATUS": l{"node", "a-1", "region", "a", "cluster", "prod", "healthy", 1, "goal", "node", "warnings", l{"the disk is low", xssPayload},
			"node_states", l{l{"node", "a-1", "state", "up"}, l{"node", "b-1", "state", "up"}}},
		"PHONON.MEMBERS": l{l{"id", "a-1", "region", "a", "status", "alive"}, l{"id", "b-1", "region", "b", "status", "alive"}},
		"PHONON.GROUPS": l{l{"group", "a", "leader", "a-1", "home_region", "a", "term", 3, "replicas", l{
			l{"node", "a-1", "suffrage", "voter", "state", "leader", "lag", 0}, l{"node", "b-1", "suffrage", "voter", "state", "follower", "lag", 12}}}},
		"PHONON.REGIONS":       l{l{"name", "a", "leader", "a-1", "nodes", 1, "round_trips", "b=70.7ms"}, l{"name", "b", "round_trips", "a=70.7ms"}},
		"PHONON.MIRROR STATUS": l{l{"region", "a", "node", "a-1", "group", "a", "role", "writer", "state", "ok", "lag_ms", 412}},
		"PHONON.PLACE LIST":    l{"rules", l{l{"prefix", xssPayload, "region", "a"}}, "moved_percent", 40, "paused", 0},
		"PHONON.NODE":          l{xssPayload},
		"PHONON.HISTORY": l{l{
			"node", "a-1", "from", 1_800_000_000, "step", 10,
			"events", l{l{"what", xssPayload}, l{"what", xssPayload, "who", xssPayload}},
			"series", l{l{"what", "commands", "values", l{5, -1, 1234}}},
		}},
		"LOCK.STATS":     l{"sessions", 1, "databases", l{l{"db", 0, "locks", 1, "dead-letters", 0}}},
		"LOCK.DEADLOCKS": l{l{l{"owner", xssPayload, "key", xssPayload, "blocker", xssPayload}}},
		"LOCK.AUDIT":     l{l{"key", "a b&c", "owner", xssPayload, "reason", xssPayload, "client", xssPayload}},
		"LOCK.LIST":      l{"0", l{lock}}, "LOCK.TOP": l{lock}, "LOCK.INFO": lock,
		"REF.PENDING":  l{xssPayload},
		"REF.LIST":     l{l{"resource", xssPayload, "references", 3}},
		"REF.HELD":     l{l{"resource", xssPayload, "process", xssPayload}},
		"REF.INFO":     l{"count", 1, "processes", l{l{"process", xssPayload}}, "completions", l{l{"last", xssPayload}}},
		"SESSION.LIST": l{l{"id", "s1", "name", xssPayload, "ttl_ms", 5000, "groups", l{"a"}}},
	}
}

// samplePages has an address of every page, with what it shows of [cluster].
var samplePages = map[string][]string{
	"/record?name=views&generation=9": {"Rows", "2 storing workers", "17-0"},
	"/": {
		"prod", "Healthy, with 1 deadlock:", "The disk is low.", "Keys are moving: 40 %", "<strong>1,234</strong>",
		"a ↔ b <strong>71 ms", "412 ms", "Deadlock",
	},
	"/locks":                    {`href="/lock?key=a&#43;b%26c"`, "1 min 5 s", "Deadlock"},
	"/locks?match=a+b":          {"1 min 5 s"},
	"/lock?key=a+b%26c":         {"<h1><bdi>a b&amp;c</bdi></h1>", "token=7", "!<form class"},
	"/lock?key=a+b%26c&token=7": {`name="token" value="7"`},
	"/lock?key=a+b%26c&token=6": {"!<form class"},
	"/holder?name=x":            {"Locks awaited"},
	"/sessions":                 {"s1", "5 s"},
	"/references":               {"Unclaimed"},
	"/resource?name=x":          {"Pending completions"},
	"/records":                  {"Dead letter<", "1 min 5 s", "generation=7"},
	"/records?state=failing&prefix=%3Cscript%3E": {"Failing: resources that start with", "!<script>"},
	"/record?name=x&generation=7":                {"Last error", `\x00\x80\u202e`, "9,000 bytes", "The payload is cut", "!the end"},
	"/record?name=x&generation=8":                {"has no record with generation 8", "!Payload"},
	"/record?name=x&generation=7&drop":           {"Drop generation 7 of"},
	"/leave?name=nothing":                        {"no node with this name"},
	"/record?name=x":                             {"must be a number"},
	"/group?name=a":                              {"<dd>3", "<option>b-1</option>"},
	"/group?name=nothing":                        {"There is no group"},
	"/node?name=b-1":                             {"Safe to restart", `class="button danger"`},
	"/leave?name=b-1":                            {`<button class="danger">Remove b-1`},
	"/moves":                                     {"40 % of the affected keys"},
	"/hour":                                      {"1,234", "Audit log"},
}

func TestRecordsPageShowsRefusalsAndPossiblyStoredRecords(t *testing.T) {
	refusal := "MISMATCH " + strings.Repeat("long ", 100) + xssPayload + " the cure"
	dead := l{"resource", "home", "generation", 7, "state", "dead", "error", "possibly stored: the guard is later"}
	c := open(t, map[string]any{
		"PHONON.STATUS": cluster()["PHONON.STATUS"],
		"LOCK.STATS":    l{},
		"REF.INSPECT":   l{dead},
		"REF.RECORDS": func(args []string) any {
			switch args[len(args)-1] {
			case "refused":
				return l{l{"resource", "views", "state", "refused", "attempts", 1, "error", refusal}}
			case "dead":
				return l{dead}
			}
			return l{}
		},
	})
	get(t, c, "/records?state=failing", "Refused<", "the cure", "/resource?", "!generation=0", "!"+xssPayload)
	get(t, c, "/records?state=dead", "Possibly stored<")
	get(t, c, "/record?name=home&generation=7", "phononctl records drop home 7", "!After fixing")
}

func TestPagesShowNodeRepliesAndEscapeHTML(t *testing.T) {
	c := open(t, cluster())
	tested := map[string]bool{}
	for address, wants := range samplePages {
		get(t, c, address, append(wants, "!"+xssPayload)...)
		if page := get(t, c, address); strings.Count(page, `method="post"`) != strings.Count(page, `name="nonce"`) {
			t.Errorf("%s has a form without a nonce", address)
		}
		path, _, _ := strings.Cut(address, "?")
		tested[path] = true
	}
	for path := range pages {
		if !tested[strings.TrimSuffix(path, "{$}")] {
			t.Errorf("%s has no sample", path)
		}
	}
}

// Each command fails in turn. No page may then claim that there is nothing, or fail to render.
func TestFailedReadIsNeverShownAsEmpty(t *testing.T) {
	for command := range cluster() {
		replies := cluster()
		replies[command] = clienttest.Error("CLUSTERDOWN planted")
		c := open(t, replies)
		for address := range samplePages {
			before := get(t, open(t, cluster()), address)
			after := get(t, c, address)
			for _, empty := range []string{`class="empty"`, "Not held", "No mirror", "No samples", "<strong>0<"} {
				if strings.Count(after, empty) > strings.Count(before, empty) {
					t.Errorf("%s shows %s if %s fails:\n%s", address, empty, command, after)
				}
			}
			if address == "/" && strings.Contains(before, "Deadlock") && !strings.Contains(after, "Deadlock") &&
				!strings.Contains(after, "could not be loaded") {
				t.Errorf("the overview is silent about deadlocks if %s fails", command)
			}
		}
	}
}

func post(c Console, path, site string, form url.Values) *httptest.ResponseRecorder {
	r := httptest.NewRequest("POST", path, strings.NewReader(form.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.Header.Set("Sec-Fetch-Site", site)
	return serve(c, r)
}

func TestActionsReportTheirOutcome(t *testing.T) {
	c := open(t, map[string]any{
		"LOCK.FORCE k 7 REASON stuck":  1,
		"LOCK.FORCE k 8 REASON stuck":  0,
		"PHONON.TRANSFER-LEADER a a-2": clienttest.Status("OK"),
		"PHONON.TRANSFER-LEADER a a-3": clienttest.Error("TIMEOUT no reply"),
		"PHONON.TRANSFER-LEADER a a-4": clienttest.Error("ERR node a-5 was elected"),
		"PHONON.TRANSFER-LEADER a a-6": clienttest.Error("CLUSTERDOWN no leader"),
	}, clienttest.Drop("PHONON.NODE", 1))
	for _, tt := range []struct{ path, form, says string }{
		{"/lock", "key=k&token=7&reason=stuck", "The lock was released by force."},
		{"/lock", "key=k&token=8&reason=stuck", "Nothing was changed: the lock has since been released"},
		{"/lock", "key=k&token=7&reason=+", "Nothing was changed: a reason is required"},
		{"/lock", "key=k&token=7&reason=stuck&db=16", "Nothing was changed: the database must be"},
		{"/group", "name=a&node=a-2", "Node a-2 leads the group."},
		{"/group", "name=a&node=a-3", "Unknown outcome"},
		{"/group", "name=a&node=a-4", "Failed: node a-5 was elected"},
		{"/group", "name=a&node=a-6", "Nothing was changed: no leader"},
		{"/leave", "name=a-1", "Unknown outcome"},
	} {
		form, _ := url.ParseQuery(tt.form)
		w := post(c, tt.path, "same-origin", form)
		to, err := url.Parse(w.Header().Get("Location"))
		if err != nil || w.Code != http.StatusSeeOther || to.Path != tt.path {
			t.Fatalf("%s: status %d, to %v", tt.form, w.Code, to)
		}
		get(t, c, to.String(), tt.says)
		get(t, c, strings.Replace(to.String(), "done=", "done=Forged", 1), "!Forged")
	}
	if w := post(c, "/lock", "cross-site", url.Values{"key": {"k"}, "token": {"7"}, "reason": {"stuck"}}); w.Code != http.StatusForbidden {
		t.Errorf("cross-site POST: status %d, want 403", w.Code)
	}
}

// The overview lists failures, risks, and the nodes that are safe to restart.
func TestOverviewListsProblemsAndRestartableNodes(t *testing.T) {
	voters := l{l{"node", "a-1", "voter", 1}, l{"node", "a-2", "voter", 1}, l{"node", "a-3", "voter", 1}}
	slow := l{}
	for i := range 40 {
		slow = append(slow, 1000+99000*(i/35))
	}
	replies := cluster()
	replies["PHONON.STATUS"] = l{
		"node", "a-1",
		"healthy", 1,
		"warnings", l{
			"a certificate ends soon",
			"degraded: a-3 is down",
			`node a-3 is down: run "phononctl node remove a-3"`,
		},
		"health", l{l{
			"group", "a", "readable", 1, "writable", 1, "spare", 0,
			"needed", l{l{"node", "a-1", "why", "group a would stop"}},
			"replicas", voters,
		}},
		"node_states", l{
			l{"node", "a-1", "state", "up"},
			l{"node", "a-2", "state", "up"},
			l{"node", "a-3", "state", "down"},
		},
	}
	replies["PHONON.MEMBERS"] = l{
		l{"id", "a-1", "region", "a", "status", "alive"},
		l{"id", "a-2", "region", "a", "status", "alive"},
		l{"id", "a-3", "region", "a", "status", "dead"},
	}
	replies["PHONON.HISTORY"] = l{l{"node", "a-2", "region", "a", "from", 1_800_000_000, "step", 10, "events", l{},
		"series", l{l{"what", "sync-p99", "group", "a", "values", slow}, l{"what", "commands", "group", "", "values", slow}}}}
	page := get(t, open(t, replies), "/",
		"Degraded:</strong> a-3 is down. One more failure loses quorum in group a.", "A certificate ends soon.", "Only a-2 is safe to restart.",
		"<code>phononctl node remove a-3</code>",
		"Node a-2 has been slow since 08:05:50 UTC: fsync p99 up to 100 ms (baseline 1.0 ms).", ">Up, slow<", ">Down<")
	if n := strings.Count(page, "Degraded:"); n != 1 {
		t.Errorf("the overview says %d times that the cluster is degraded", n)
	}
}

func TestRecordFiguresCoverAllDatabases(t *testing.T) {
	replies := cluster()
	replies["LOCK.STATS"] = l{"databases", l{
		l{"db", 0, "dead-letters", 40, "failing", 30, "oldest-record-ms", 7000, "oldest-completion-ms", 2000},
		l{"db", 1, "dead-letters", 2, "failing", 1, "oldest-record-ms", 5000, "oldest-completion-ms", 4000},
	}}
	get(t, open(t, replies), "/", "with 1 deadlock and 42 dead letters:", "<strong>42<", "<strong>31<", "<strong>7 s<", "<strong>4 s<")
}

// Two survivors report one loss of quorum, and a later leader reports a node again that has been down all along.
func TestOutageThatSeveralNodesReportIsShownOnce(t *testing.T) {
	down := func(at int64, node string) admin.Event {
		return admin.Event{At: at, Node: node, What: "the node is down"}
	}
	group := func(at int64, what string) admin.Event {
		return admin.Event{At: at, Group: "g", What: "group g " + what}
	}
	up := admin.Event{At: 7, Node: "c", What: "the node is up again"}
	list, _ := events([]admin.NodeHistory{
		{Node: "a", Events: []admin.Event{down(1, "c"), group(3, "has lost its quorum"), group(5, "has a quorum"), up}},
		{Node: "b", Events: []admin.Event{group(2, "has lost its quorum"), group(4, "has a quorum"), down(6, "c"), down(8, "c")}},
	}, "c")
	var times []int64
	for _, e := range list {
		times = append(times, e.At)
	}
	if want := []int64{8, 7, 4, 2, 1}; !slices.Equal(times, want) {
		t.Errorf("the events are those at %d, want %d", times, want)
	}
}

func TestRepeatedSubmissionGetsTheFirstOutcome(t *testing.T) {
	var calls atomic.Int64
	c := open(t, map[string]any{"LOCK.FORCE": func([]string) any { return max(2-int(calls.Add(1)), 0) }})
	for _, tt := range [][2]string{{"1", "released+by+force"}, {"1", "released+by+force"}, {"2", "Nothing+was+changed"}} {
		w := post(c, "/lock", "same-origin", url.Values{"key": {"k"}, "token": {"7"}, "reason": {"stuck"}, "nonce": {tt[0]}})
		if to := w.Header().Get("Location"); !strings.Contains(to, tt[1]) {
			t.Errorf("nonce %s leads to %s, want %s", tt[0], to, tt[1])
		}
	}
}

func TestVerdictReflectsGroupHealth(t *testing.T) {
	group := func(name string, readable, writable bool, spare int) admin.GroupHealth {
		voter := admin.ReplicaHealth{Voter: true}
		return admin.GroupHealth{
			Group:    name,
			Readable: readable,
			Writable: writable,
			Spare:    spare,
			Replicas: []admin.ReplicaHealth{voter, voter, voter},
		}
	}
	for want, health := range map[verdict][2]admin.GroupHealth{
		{"good", "Healthy", "All 2 nodes are up."}:                        {group("a", true, true, 1), group("b", true, true, 1)},
		{"warn", "Degraded", "One more failure loses quorum in group b."}: {group("a", true, true, 1), group("b", true, true, 0)},
		{"bad", "Read-only", "Writes fail in group a."}:                   {group("a", true, false, -1), group("b", true, true, 0)},
		{"bad", "Unavailable", "Reads and writes fail in group b."}:       {group("a", true, false, -1), group("b", false, false, -1)},
	} {
		o := overview{Deadlocks: new(result[[]admin.Deadlock]), Stats: new(result[admin.Stats])}
		o.Status = admin.Status{Healthy: want.Class != "bad", Health: health[:]}
		o.Members = []admin.Member{{ID: "a"}, {ID: "b"}}
		o.Status.NodeStates = []admin.NodeState{{Node: "a", State: "up"}, {Node: "b", State: "up"}}
		if got := o.Verdict(); got != want {
			t.Errorf("verdict = %v, want %v", got, want)
		}
	}
}

func TestChartLinesHaveDistinctStylesAndFollowLeaders(t *testing.T) {
	node := func(name string, from int64, commits ...int64) admin.NodeHistory {
		return admin.NodeHistory{Node: name, From: from, Step: 10, Series: []admin.Measure{
			{What: "commits", Group: "east", Values: commits}, {What: "commits", Group: "west", Values: commits}, {What: "memory", Values: []int64{1, 1, 1}},
		}}
	}
	c := chartsOf([]admin.NodeHistory{node("a", 1003, 5, -1, -1), node("b", 1009, -1, 6, 7)}, chartQuery{Minutes: 60})
	var got []any
	for _, chart := range c.Charts {
		got = append(got, chart.By, chart.Lines)
	}
	if want := "[node [{a 0 [1 1 1]} {b 1 [1 1 1]}] group [{east 0 [5 6 7]} {west 1 [5 6 7]}]]"; fmt.Sprint(got) != want {
		t.Errorf("charts = %v, want %s", got, want)
	}
}

// Node a-1 reports all resources, and b-1 only its memory.
func TestResourcesAreShownOrSaidToBeMissing(t *testing.T) {
	series := func(what string, v int) l { return l{"what", what, "values", l(slices.Repeat(l{v}, 100))} }
	history := func(node string, series ...any) l {
		return l{"node", node, "from", 1_800_000_000, "step", 10, "series", l(series)}
	}
	replies := cluster()
	replies["PHONON.HISTORY"] = l{
		history("a-1", series("cpu", 1250), series("cores", 4), series("memory", 300<<20), series("memory-limit", 1<<30),
			series("disk-free", 5<<30), series("disk-size", 20<<30), series("commands", 7)),
		history("b-1", series("memory", 200<<20)),
	}
	c := open(t, replies)
	get(t, c, "/node?name=a-1", "12.5 %</strong> of 4 cores", "300 MiB</strong> of heap, limit 1.0 GiB", "5.0 GiB</strong> free of 20.0 GiB",
		"!Not reported")
	get(t, c, "/node?name=b-1&minutes=5", "CPU<dd>Not reported", "200 MiB</strong>", "Disk<dd>Not reported", `data-minutes="5"`)

	var got charts
	if err := json.Unmarshal([]byte(get(t, c, "/charts.json?section=Resources&minutes=5")), &got); err != nil {
		t.Fatal(err)
	}
	var summary []string
	for _, chart := range got.Charts {
		summary = append(summary, fmt.Sprint(chart.Title, chart.Missing, len(chart.Lines[0].Values)))
	}
	if want := []string{"CPU[b-1] 31", "Memory[] 31", "Free disk space[b-1] 31"}; !slices.Equal(summary, want) {
		t.Errorf("charts = %q, want %q", summary, want)
	}
}

func TestAssetsAreSmall(t *testing.T) {
	total := 0
	names, _ := fs.Glob(files, "assets/*")
	for _, name := range names {
		data, _ := files.ReadFile(name)
		total += len(data)
	}
	if total == 0 || total > 150_000 {
		t.Errorf("the assets have %d bytes, want at most 150 KB", total)
	}
}

func TestOverviewOfAClusterWithoutRecordsOmitsThem(t *testing.T) {
	replies := cluster()
	replies["LOCK.STATS"] = l{"databases", l{l{"db", 0, "locks", 3, "dead-letters", 0, "failing", 0, "oldest-record-ms", 0, "oldest-completion-ms", 0}}}
	delete(replies, "PHONON.HISTORY")
	get(t, open(t, replies), "/", "Locks held", "!Dead letters", "!Pending completions", "!Unclaimed completions")
}
