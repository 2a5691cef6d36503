package transfer_test

import (
	"slices"
	"strings"
	"testing"

	"phonond/cmd/internal/transfer"
	"phonond/scripts/harness/proctest"
)

// Libraries are copied from a Redis to a cluster, and on to another Redis. A library with different code is
// overwritten only with --replace.
func TestImportAndExportCopyFunctionLibraries(t *testing.T) {
	library := func(name, reply string) string {
		return "#!lua name=" + name + "\nredis.register_function('" + name + "', function() return '" + reply + "' end)"
	}
	cluster := startCluster(t, proctest.Region{Name: "a", Nodes: 1}).Nodes()[0].RESP
	redis, dir := proctest.RunRedis(t), t.TempDir()
	source, target := dial(t, redis), dial(t, cluster)
	pipe(t, source, [][]string{
		{"function", "load", library("first", "1")},
		{"function", "load", library("second", "2")},
		{"set", "key", "v"},
	})
	says := func(c *proctest.Conn, name, want string) {
		t.Helper()
		replies, err := c.Pipe([][]string{{"fcall", name, "0"}})
		must(t, err)
		if replies[0].Str != want {
			t.Errorf("%s returns %q, not %q", name, replies[0].Str, want)
		}
	}
	args := []string{"import", "--from", "redis://" + redis}
	both := []transfer.Library{{Name: "first"}, {Name: "second"}}
	run := func(want []transfer.Library, ends int, more ...string) {
		t.Helper()
		r, code, stderr := report(t, dir, cluster, append(slices.Clone(args), more...)...)
		slices.SortFunc(r.Libraries, func(a, b transfer.Library) int { return strings.Compare(a.Name, b.Name) })
		if code != ends || !slices.Equal(r.Libraries, want) {
			t.Errorf("%q: exit code %d, %+v\n%s", more, code, r, stderr)
		}
	}
	run(both, 0, "--dry-run")
	says(target, "first", "ERR Function not found")
	run(both, 0)
	says(target, "first", "1")
	run(both, 0) // a second import finds that the libraries already exist

	pipe(t, target, [][]string{{"function", "load", "replace", library("second", "other")}})
	other := []transfer.Library{{Name: "first"}, {Name: "second", Reason: transfer.ErrLibrary.Error()}}
	run(other, 4, "--dry-run")
	if _, code, stderr := report(t, dir, cluster, args...); code != 1 ||
		!strings.Contains(stderr, "but different code: second; --replace") {
		t.Errorf("exit code %d\n%s", code, stderr)
	}
	run(other, 0, "--skip")
	says(target, "second", "other")
	run(both, 0, "--replace")
	says(target, "second", "2")

	// A library that the target rejects must not stop the keys from being copied.
	pipe(t, target, [][]string{
		{"function", "flush"},
		{"function", "load", strings.ReplaceAll(library("first", "x"), "name=first", "name=another")},
		{"del", "key"},
	})
	run([]transfer.Library{
		{Name: "first", Reason: "the target rejected it: ERR Function first already exists"},
		{Name: "second"},
	}, 4)
	if n := pipe(t, target, [][]string{{"exists", "key"}})[0].Int; n != 1 {
		t.Error("the key is not copied")
	}

	// A Redis before 7.0 has no functions.
	old := proctest.RunRedis(t, "--rename-command", "FUNCTION", "")
	r, code, stderr := report(t, dir, cluster, "export", "--to", "redis://"+old)
	if code != 4 || r.Copied != 1 || len(r.Libraries) != 2 || !strings.Contains(r.Libraries[0].Reason, "unknown command") {
		t.Errorf("exit code %d, %+v\n%s", code, r, stderr)
	}
	args = []string{"import", "--from", "redis://" + old}
	run(nil, 0)
	second := proctest.RunRedis(t)
	args = []string{"export", "--to", "redis://" + second}
	run([]transfer.Library{{Name: "another"}, {Name: "second"}}, 0)
	says(dial(t, second), "second", "2")
}
