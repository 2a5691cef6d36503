package e2e

import (
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

// pages are the HTTP routes that require permissions.
var pages = []string{
	"GET /", "GET /locks", "GET /lock?key=x", "GET /sessions", "GET /group?name=east", "POST /lock",
	"POST /group", "GET /metrics", "GET /debug/pprof/", "GET /debug/pprof/profile?seconds=1",
	"GET /debug/pprof/symbol", "GET /debug/pprof/trace?seconds=1", "GET /debug/pprof/heap",
}

// visit sends a request such as "GET /locks", with basic authentication unless user is empty.
func visit(t *testing.T, n *proctest.Node, page, user string) (code int, body string) {
	t.Helper()
	method, path, _ := strings.Cut(page, " ")
	form := strings.NewReader("key=x&token=1&reason=x&name=east&node=x")
	r, err := http.NewRequestWithContext(t.Context(), method, "http://"+n.HTTP+path, form)
	must(t, err)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if user != "" {
		r.SetBasicAuth(user, "")
	}
	reply, err := http.DefaultClient.Do(r) // follows the redirect after a form
	must(t, err)
	defer reply.Body.Close()
	b, err := io.ReadAll(reply.Body)
	must(t, err)
	return reply.StatusCode, string(b)
}

// TestClientNamesAreEscapedInPagesMetricsAndLogs checks that the names of keys, locks and sessions cannot
// inject HTML, metrics or log lines.
func TestClientNamesAreEscapedInPagesMetricsAndLogs(t *testing.T) {
	c := startRegions(t, []proctest.Region{{Name: "east", Nodes: 1}})
	node := c.Nodes()[0]
	conn := dial(t, node.RESP)
	names := []string{
		"<script>alert(1)</script>",
		`"><img src=x onerror=alert(1)>`,
		"a\nlevel=ERROR msg=forged",
		"\x1b[2J\x00\r\n",
		"{{.}}",
		`\"} 1` + "\nforged 1",
		"\xff\xfe",
	}
	for _, name := range names {
		session := do(t, conn, "SESSION.OPEN", "600000", "NAME", name, "META", name).Str
		do(t, conn, "LOCK.ACQUIRE", name, name, "0", "SESSION", session, "META", name)
		for _, args := range [][]string{
			{name},
			{"AUTH", name, name},
			{"ACL", "SETUSER", name, name},
			{"GET", name, name},
			{"EVAL", "redis.log(redis.LOG_WARNING, ARGV[1])", "0", name},
		} {
			if _, err := conn.Do(args...); err != nil { // error replies are expected; only a failed connection matters
				t.Fatalf("%q: %v", args, err)
			}
		}
	}
	for _, page := range append(pages[:5:5], "GET /locks?match="+url.QueryEscape("*")) {
		for _, name := range names {
			code, body := visit(t, node, strings.Replace(page, "key=x", "key="+url.QueryEscape(name), 1), "")
			if code != http.StatusOK || strings.Contains(body, "<script>alert") || strings.Contains(body, "<img") {
				t.Errorf("%s with %q: %d\n%s", page, name, code, body)
			}
		}
	}
	_, metrics := get(t, node, "/metrics")
	for line := range strings.SplitSeq(strings.TrimSpace(metrics), "\n") {
		begins := func(prefix string) bool { return strings.HasPrefix(line, prefix) }
		if !slices.ContainsFunc([]string{"# ", "phonond_", "go_", "process_", "promhttp_"}, begins) {
			t.Errorf("injected line in the metrics: %q", line)
		}
	}
	for line := range strings.Lines(node.Log()) {
		if !strings.HasPrefix(line, "time=") && line != "ready\n" || strings.ContainsAny(line, "\x1b\x00") {
			t.Errorf("injected line in the log: %q", line)
		}
	}
}

// TestHTTPPagesRequireACLPermissions checks that a user without permissions can neither see nor change anything
// over HTTP, and that the default user can.
func TestHTTPPagesRequireACLPermissions(t *testing.T) {
	c := startRegions(t, []proctest.Region{{Name: "east", Nodes: 1}})
	node := c.Nodes()[0]
	conn := dial(t, node.RESP)
	until(t, "the users", func() error { _, err := conn.Must("ACL", "SETUSER", "nobody", "on", "nopass"); return err })
	do(t, conn, "LOCK.ACQUIRE", "x", "me", "600000")
	isDenied := func(body string) bool {
		return strings.Contains(body, "NOPERM this") || strings.Contains(body, "Permission denied")
	}
	for _, page := range pages {
		code, body := visit(t, node, page, "nobody")
		if code != http.StatusForbidden && (!isDenied(body) || strings.Contains(body, "me</td>")) {
			t.Errorf("user without permissions: %s = %d, want a denial\n%s", page, code, body)
		}
		if code, body := visit(t, node, page, ""); code != http.StatusOK || isDenied(body) {
			t.Errorf("default user: %s = %d, want 200\n%.500s", page, code, body)
		}
	}
}

// TestUsersFileSeedsACLWithoutPlaintextPasswords checks that a new cluster has the users of its users file, and
// stores none of their passwords in plain text.
func TestUsersFileSeedsACLWithoutPlaintextPasswords(t *testing.T) {
	file := filepath.Join(t.TempDir(), "users.acl")
	const users = "\ufeff# the first users\r\n" +
		"user default on nopass ~* &* +@all\r\n" +
		"user app on >open-sesame ~app:* +@all -@admin\r\n"
	must(t, os.WriteFile(file, []byte(users), 0o600))
	c := startRegions(t, []proctest.Region{{Name: "east", Nodes: 2}}, "--resp-users-file", file)
	for _, node := range c.Nodes() {
		conn := dial(t, node.RESP)
		if v := do(t, conn, "AUTH", "app", "open-sesame"); v.IsError() {
			t.Errorf("%s: %v", node.ID, v)
		}
		if v, err := conn.Do("GET", "other"); err != nil || !strings.HasPrefix(v.Str, "NOPERM ") {
			t.Errorf("%s: GET outside the user's key pattern, want NOPERM: %v, %v", node.ID, v, err)
		}
		must(t, filepath.WalkDir(node.DataDir, func(path string, d os.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			content, err := os.ReadFile(path)
			if strings.Contains(string(content), "open-sesame") {
				t.Errorf("%s contains the password in plain text", path)
			}
			return err
		}))
	}
}
