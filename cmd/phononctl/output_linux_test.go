package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"golang.org/x/sys/unix"

	"phonond/client/clienttest"
	"phonond/cluster/shared/cli"
	"phonond/cmd/internal/transfer"
	"phonond/cmd/phononctl/backup"
)

// onTerminal returns what show writes to a terminal of the given width.
func onTerminal(t *testing.T, columns uint16, show func(screen io.Writer)) string {
	t.Helper()
	keys, screen := newTerminal(t)
	defer keys.Close()
	mustSucceed(t, unix.IoctlSetWinsize(int(screen.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: columns}))
	text := make(chan []byte)
	go func() {
		b, _ := io.ReadAll(keys) // ends with EIO once the screen is closed
		text <- b
	}()
	show(screen)
	screen.Close()
	return strings.ReplaceAll(string(<-text), "\r\n", "\n")
}

func runOnTerminal(t *testing.T, columns uint16, args ...string) string {
	t.Helper()
	return onTerminal(t, columns, func(screen io.Writer) { Run(args, screen, screen) })
}

const (
	longKey     = "phonon_User.5f1d7c2e-93ab-4c61-8d0e-7b2a9c4e6f10.lock"
	longSession = "2e56571d60610a58@ap-southeast-2"
	longToken   = 281474976710658
)

// longReplies returns the replies of a cluster whose names are as long as real ones get.
func longReplies() map[string]any {
	const (
		region, node = "ap-southeast-2", "ap-southeast-2-node-11"
		addr         = "[2001:db8:85a3::8a2e:370:7334]:51604"
		owner        = "billing-worker-7d9f8b6c5-x2x4q:31337:夜間バッチ"
		failure      = "dial tcp " + addr + ": connect: connection refused"
	)
	hugeKey := "tenants/" + strings.Repeat("夜の仕事/", 12) + "nightly.lock"
	holder := m{
		"owner", owner, "token", longToken, "held-ms", 93784005, "expires-in-ms", 25736, "renewals", 9378,
		"session", longSession, "client", addr + " importer", "meta", failure,
	}
	lock := func(key string) m {
		return m{
			"key", key, "mode", "exclusive", "holders", l{holder},
			"queue", l{m{"owner", owner, "mode", "exclusive", "age-ms", 525, "client", addr, "session", longSession}},
		}
	}
	replica := m{
		"node", node, "region", region, "suffrage", "learner", "state", "unreachable", "applied", 1234567890,
		"lag", 12345, "last_contact_ms", 71000,
	}
	mirror := m{
		"region", region, "node", node, "group", region, "target", addr, "role", "writer", "state", "ok", "lag_ms", 412,
		"copied", 123456789, "error", failure, "error_ms", 61200,
	}
	record := m{
		"resource", longKey, "generation", longToken, "state", "executing", "type", owner, "age-ms", 93784005,
		"attempts", 2880, "error", failure, "executor", owner, "payload", strings.Repeat("\x80\x02}", 100),
	}
	return map[string]any{
		"PHONON.MEMBERS": l{m{
			"id", node, "region", region, "status", "alive", "cluster_addr", addr, "resp_addr", addr,
			"gossip_addr", addr, "version", "0.3.0-dev+22489801.dirty",
		}},
		"PHONON.GROUPS": l{m{"group", region, "leader", node, "home_region", region, "term", 1234, "replicas", l{replica}}},
		"PHONON.REGIONS": l{m{
			"name", region, "goal", "region", "slots", "0-5460,10923-16383", "leader", node, "nodes", 3, "home", region,
			"from_afar", "38%", "round_trips", "us-west-1=70.7ms,eu-west-1=80.7ms", "near_reads", 91234,
			"near_age", "350ms", "wanted", "tenants/australia:",
		}},
		"PHONON.STATUS": m{
			"node", node, "region", region, "version", "0.3.0-dev+22489801.dirty", "cluster", "production",
			"cluster_id", "5f1d7c2e-93ab-4c61-8d0e-7b2a9c4e6f10", "healthy", true,
			"placement_rules", "eu:=eu-west-1;x=y:=spread",
			"warnings", l{
				"node " + node + ` is leaving: keep it running; to keep it, run "phononctl node leave ` + node + ` --cancel"`,
			},
			"health", l{m{"group", region, "why", failure}},
		},
		"PHONON.DIGEST": l{m{"group", region, "node", node, "index", 1234567890, "digest", "00000000000000ff"}},
		"PHONON.CLOCK": m{
			"nodes", l{m{"node", node, "known", true, "ahead_ms", -3600123, "error_ms", 1, "wrong", true}},
		},
		"PHONON.PLACE LIST": m{
			"rules", l{m{"prefix", hugeKey, "region", region}}, "moved_percent", 42, "cancelled", 1, "paused", 1,
		},
		"PHONON.MIRROR STATUS": l{mirror},
		"PHONON.MIRROR VERIFY": clienttest.Status("OK"),
		"PHONON.MIRROR VERIFIED": l{m{
			"region", region, "node", node, "group", region, "compared", 123456789, "different", 1,
			"examples", l{"db 1 " + longKey + ": the value differs"}, "uncovered", 1, "uncovered_examples", l{hugeKey},
		}},
		"PHONON.RECOVER system": m{"group", "system", "from", node, "wall", 1766199761000, "silent", l{node}},
		"LOCK.LIST":             l{"0", l{lock(longKey), lock(hugeKey), lock("nightly")}},
		"LOCK.INFO":             lock(longKey),
		"LOCK.STATS":            m{"databases", l{m{"db", 1}}},
		"LOCK.DEADLOCKS":        l{l{m{"session", longSession, "key", longKey, "db", 1, "blocker", owner}}},
		"LOCK.AUDIT": l{m{
			"time_ms", 1766199761000, "db", 1, "key", longKey, "owner", owner, "token", longToken, "holder", addr,
			"reason", failure, "client", addr,
		}},
		"SESSION.LIST": l{m{
			"id", longSession, "name", owner, "ttl_ms", 30000, "open_ms", 93784005, "client", addr, "meta", failure,
		}},
		"REF.RECORDS": l{record},
		"REF.INSPECT": l{record},
		"REF.PENDING": l{longKey, hugeKey},
		"REF.LIST":    l{m{"resource", longKey, "references", 10000}, m{"resource", hugeKey, "references", 1}},
		"REF.INFO": m{
			"generation", longToken,
			"processes", l{m{"process", owner, "session", longSession, "client", addr, "held_ms", 93784005}},
			"completions", l{m{"generation", longToken}},
		},
	}
}

// The test finds the commands in the help pages and the tables in the source, so it fails for a new table until
// one of its cases prints it.
func TestHelpPagesAndTablesFit80Columns(t *testing.T) {
	progressControls := strings.NewReplacer(clearLine, "", noWrap, "", wrap, "")
	check := func(name, text string) {
		t.Helper()
		text = progressControls.Replace(text)
		for line := range strings.Lines(text) {
			if width := cli.Width(strings.TrimSuffix(line, "\n")); width > 80 {
				t.Errorf("%s has a line of %d columns:\n%s", name, width, line)
			}
		}
	}
	for _, path := range commandPaths(new(app).commands()) {
		check("phononctl help "+path, runOnTerminal(t, 80, strings.Fields("help "+path)...))
	}
	phonond, err := server()
	mustSucceed(t, err)
	pages := []string{""}
	for i := 0; i < len(pages); i++ {
		page, err := exec.Command(phonond, strings.Fields(pages[i]+" --help")...).Output()
		mustSucceed(t, err)
		check("phonond"+pages[i]+" --help", string(page))
		for _, name := range listedCommands(string(page)) {
			pages = append(pages, pages[i]+" "+name)
		}
	}
	if !slices.Contains(pages, " dev") {
		t.Errorf("found only these help pages of phonond: %q", pages)
	}

	shows := map[string]func(w io.Writer){}
	node := clienttest.Start(t, longReplies())
	for _, args := range []string{
		"members", "groups", "regions", "status", "digest", "clock", "place --list", "mirror status", "mirror verify",
		"recover system --dry-run", "version",
		"locks", "locks --client billing", "lock info " + longKey, "lock audit", "sessions", "references",
		"references --pending", "references " + longKey,
		"records", "records show " + longKey,
	} {
		shows[args] = func(w io.Writer) { Run(strings.Fields("--addr "+node.Addr+" "+args), w, w) }
	}
	// These results come from files and long operations.
	group := backup.GroupSummary{}
	group.Group.Group, group.Keys, group.TimeMs = "ap-southeast-2", 123456789, 1766199761000
	shows["backup"] = func(w io.Writer) {
		newPrinter(w, "table").summary(backup.Summary{Groups: []backup.GroupSummary{group}})
	}
	for name, dryRun := range map[string]bool{"restore --replace": false, "restore --replace --dry-run": true} {
		shows[name] = func(w io.Writer) {
			r := backup.Replacement{
				Places:  []backup.Place{{Region: "ap-southeast-2", Deleted: 123456789}},
				Skipped: []string{longKey},
			}
			(&app{out: newPrinter(w, "table"), stderr: w}).replaced(r, replaceFlags{dryRun: dryRun})
		}
	}
	shows["import"] = func(w io.Writer) {
		var r transfer.Report
		r.Skipped = []transfer.Keys{{Keys: 2, Reason: "the key exists", Examples: []string{longKey, longKey}}}
		newPrinter(w, "table").table(nil, reportRows(r))
	}
	unseen := declaredHeaders(t)
	for _, name := range slices.Sorted(maps.Keys(shows)) {
		var piped strings.Builder
		shows[name](&piped)
		previous := ""
		for line := range strings.Lines(piped.String()) {
			delete(unseen, previous) // a header counts only if a row follows
			previous = strings.Join(strings.Fields(line), " ")
		}
		check(name, onTerminal(t, 80, shows[name]))
	}
	for header, where := range unseen {
		t.Errorf("%s: no case prints rows of the table %s", where, header)
	}
}

// declaredHeaders returns the header of each table literal in the package, and its position.
func declaredHeaders(t *testing.T) map[string]token.Position {
	headers, files := map[string]token.Position{}, token.NewFileSet()
	names, _ := filepath.Glob("*.go")
	for _, name := range slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
		source, err := os.ReadFile(name)
		mustSucceed(t, err)
		file, err := parser.ParseFile(files, name, source, 0)
		mustSucceed(t, err)
		for node := range ast.Preorder(file) {
			lit, ok := node.(*ast.CompositeLit)
			if !ok {
				continue
			}
			if kind, ok := lit.Type.(*ast.Ident); ok && kind.Name == "table" {
				text := source[files.Position(lit.Pos()).Offset:files.Position(lit.End()).Offset]
				columns := mapSlice(regexp.MustCompile(`name: "(.*?)"`).FindAllSubmatch(text, -1),
					func(m [][]byte) string { return string(m[1]) })
				headers[strings.TrimSpace(strings.Join(columns, " "))] = files.Position(lit.Pos())
			}
		}
	}
	if len(headers) == 0 {
		t.Fatal("found no tables in the source")
	}
	return headers
}

func TestNarrowTablesKeepKeysAndIDsWhole(t *testing.T) {
	node := clienttest.Start(t, longReplies())
	for args, wants := range map[string][]string{
		"locks":       {longKey},
		"lock info x": {strconv.Itoa(longToken)},
		"lock audit":  {longKey},
		"sessions":    {longSession, "26h3m4s"},
		"references":  {longKey},
		"records":     {longKey, strconv.Itoa(longToken)},
		"members":     {"ap-southeast-2-node-11"},
		"regions":     {"70.7ms to us-west-1\n", "80.7ms to eu-west-1\n"},
		"status": {
			`prefix "eu:": eu-west-1`, `prefix "x=y:": spread`,
			`"phononctl node leave ap-southeast-2-node-11 --cancel"`,
		},
		"references --pending": {longKey},
		"-o wide locks":        {longSession, "[2001:db8:85a3::8a2e:370:7334]:51604 importer"},
	} {
		got := runOnTerminal(t, 80, strings.Fields("--addr "+node.Addr+" "+args)...)
		for _, want := range wants {
			if !strings.Contains(got, want) {
				t.Errorf("%s lacks %q:\n%s", args, want, got)
			}
		}
	}
}

func TestNarrowTablesDropTheLeastImportantColumnsAndSaySo(t *testing.T) {
	holder := m{
		"owner", "worker-7", "token", longToken, "held-ms", 4264, "expires-in-ms", 25736, "client", "127.0.0.1:35494",
	}
	node := clienttest.Start(t, map[string]any{"LOCK.STATS": m{}, "LOCK.LIST": l{"0", l{
		m{"key", "User.12345.lock", "mode", "exclusive", "holders", l{holder}},
		m{"key", "夜の仕事", "mode", "exclusive", "holders", l{holder}},
	}}})
	const whole = `KEY              MODE       OWNER     TOKEN            HELD  EXPIRES  SESSION  CLIENT           WAITING
User.12345.lock  exclusive  worker-7  281474976710658  4.3s  25.7s    -        127.0.0.1:35494  -
夜の仕事         exclusive  worker-7  281474976710658  4.3s  25.7s    -        127.0.0.1:35494  -
`
	_, asJSON, _ := run("--addr", node.Addr, "locks", "-o", "json")
	for _, tt := range []struct {
		columns      uint16
		format, want string
	}{
		{80, "table", `KEY              MODE       OWNER     TOKEN            HELD  EXPIRES
User.12345.lock  exclusive  worker-7  281474976710658  4.3s  25.7s
夜の仕事         exclusive  worker-7  281474976710658  4.3s  25.7s

Not shown: CLIENT. Use -o wide to see all.
`},
		{30, "table", `KEY       MODE       OWNER
User.12345.lock
          exclusive  worker-7
夜の仕事  exclusive  worker-7

Not shown: TOKEN, HELD,
EXPIRES, CLIENT. Use -o wide
to see all.
`},
		{80, "wide", whole},
		{0, "table", whole}, // a terminal of unknown size
		{80, "json", asJSON},
	} {
		if got := runOnTerminal(t, tt.columns, "--addr", node.Addr, "locks", "-o", tt.format); got != tt.want {
			t.Errorf("%d columns, -o %s:\n%s\nwant:\n%s", tt.columns, tt.format, got, tt.want)
		}
	}
	for columns := range uint16(30) {
		if got := runOnTerminal(t, columns, "--addr", node.Addr, "locks"); !strings.Contains(got, "KEY") {
			t.Errorf("%d columns:\n%s", columns, got)
		}
	}
}

func TestNamesCannotReorderOrEraseTerminalText(t *testing.T) {
	const name, escaped = "a\u202eb\x1b[2J", `a\u202eb\x1b[2J`
	node := clienttest.Start(t, map[string]any{
		"LOCK.STATS":    m{},
		"SESSION.LIST":  l{m{"id", "1f", "name", name}},
		"LOCK.FORCE":    1,
		"SESSION.CLOSE": 0,
		"PHONON.DIGEST": clienttest.Error("ERR no group " + name),
	})
	for _, args := range [][]string{
		{"sessions"},
		{"sessions", "-o", "wide"},
		{"lock", "force", name, "7"},
		{"sessions", "close", name},
		{"digest"},
	} {
		if got := runOnTerminal(t, 80, append(args, "--addr", node.Addr)...); !strings.Contains(got, escaped) ||
			strings.ContainsAny(got, "\u202e\x1b") {
			t.Errorf("%q printed %q", args, got)
		}
	}
	if _, stdout, _ := run("sessions", "--addr", node.Addr); !strings.Contains(stdout, "a?b?[2J") {
		t.Errorf("a pipe got %q, want question marks", stdout)
	}
}

func TestRecordsCannotControlTheTerminal(t *testing.T) {
	const text = "a\x1b[2J\u009b\u202e\r\xffz"
	record := m{"resource", text, "generation", 7, "state", "dead", "type", text, "error", text, "payload", text}
	fakeRecords(t, map[string]any{"REF.RECORDS": l{record}, "REF.INSPECT": l{record}, "REF.RETRY": 8, "REF.DROP": 1})
	for _, args := range []string{
		"records", "records -o json", "records show x", "records show x -o json", "records show x --payload",
		"records retry x 7", "records drop x 7 --yes",
	} {
		got := runOnTerminal(t, 200, strings.Fields(args)...)
		if strings.ContainsAny(got, "\x1b\u009b\u202e\r") || !utf8.ValidString(got) || !strings.Contains(got, `\u202e`) {
			t.Errorf("%s prints %q", args, got)
		}
	}
}

func TestTablesPassNoFormatCharacters(t *testing.T) {
	const hidden = "\u00ad\u061c\u200b\u200e\u2028\u2029\u202a\u202e\u2060\u2066\u2069\ufeff\U000e0041"
	node := clienttest.Start(t, map[string]any{"SESSION.LIST": l{m{"id", "1f", "name", "é夜" + hidden}}})
	_, piped, _ := run("sessions", "--addr", node.Addr)
	for _, got := range []string{piped, runOnTerminal(t, 200, "sessions", "--addr", node.Addr)} {
		if strings.ContainsAny(got, hidden) || !strings.Contains(got, "é夜") {
			t.Errorf("the table is %q", got)
		}
	}
}
