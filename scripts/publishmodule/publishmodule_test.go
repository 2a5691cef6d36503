package main

import (
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"phonond/scripts/harness/testtool"
)

func TestModuleNameIsNormalizedAndValidated(t *testing.T) {
	for name, want := range map[string]string{
		"git.example.org/team/phonond":          "git.example.org/team/phonond",
		"https://git.example.org/team/phonond/": "git.example.org/team/phonond",
		"git.example.org/team/phonond.git":      "git.example.org/team/phonond.git",
		"git.example.org/~me/Phonond":           "git.example.org/~me/Phonond",
		"github.com/team/phonond":               "github.com/team/phonond",

		// Repository addresses as a user might paste them.
		"https://github.com/team/phonond.git":           "github.com/team/phonond",
		"HTTPS://github.com/team/phonond.git/":          "github.com/team/phonond",
		"git@github.com:team/phonond.git":               "github.com/team/phonond",
		"https://me@bitbucket.org/team/phonond.git":     "bitbucket.org/team/phonond",
		"https://git.apache.org/phonond.git":            "git.apache.org/phonond.git",
		"http://git.example.org/team/phonond":           "git.example.org/team/phonond",
		"git@git.example.org:team/phonond.git":          "git.example.org/team/phonond.git",
		"ssh://git@git.example.org/team/phonond.git":    "git.example.org/team/phonond.git",
		"https://me:secret@git.example.org/phonond.git": "git.example.org/phonond.git",
	} {
		if got, err := check(name); got != want || err != nil {
			t.Errorf("%q: %q, %v", name, got, err)
		}
	}
	for name, want := range map[string]string{
		"":                                          "the name is missing: make module MODULE=",
		"phonond":                                   "missing dot in first path element",
		"Git.example.org/team/phonond":              "invalid char 'G'",
		"git.example.org/my team/phonond":           "invalid char ' '",
		"git.example.org/../phonond":                `invalid path element ".."`,
		"ftp://git.example.org/team/phonond":        "such as git.example.org/team/phonond",
		"ssh://git@git.example.org:2222/phonond":    "invalid char ':'",
		"git.example.org/team/phonond.git/sub":      "must end after .git",
		"git.example.org/team/phonond.hg":           "does not use git",
		"chiselapp.com/user/me/repository/phonond":  "does not use git",
		"https://github.com/team/phonond/tree/main": "github.com/OWNER/NAME",
		"bitbucket.org/~me/phonond":                 "bitbucket.org/OWNER/NAME",
		"git.example.org/con/phonond":               `"con" disallowed`,
		"git.example.org/vendor/phonond":            "vendor",
		"git.example.org/team/phonond/v2":           "would require versions v2.x.y",
		"gopkg.in/phonond.v3":                       "would require versions v3.x.y",
		"github.com":                                "github.com/OWNER/NAME",
		"github.com/phonond":                        "github.com/OWNER/NAME",
	} {
		if got, err := check(name); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %q, %v", name, got, err)
		}
	}
}

func TestModuleNameMustNotMatchDependency(t *testing.T) {
	u := newUser(t)
	for _, name := range []string{"github.com/a/b", "github.com/A/b", "github.com/c/d"} {
		err := run(u.ctx, u.dir, name, io.Discard)
		if err == nil || !strings.Contains(err.Error(), "collides with the required module github.com/") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if branches := u.do("branch", "--list", "published/*"); branches != "" {
		t.Errorf("branches were created despite the error: %s", branches)
	}
}

// "go install" rejects a module with replace or exclude directives. "make published" checks the installation
// itself, but is too slow for every change.
func TestMainModuleHasNoReplaceOrExclude(t *testing.T) {
	out, err := exec.Command("go", "mod", "edit", "-json", "../../go.mod").Output()
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Module           struct{ Path string }
		Replace, Exclude []any
	}
	if err := json.Unmarshal(out, &file); err != nil {
		t.Fatal(err)
	}
	if file.Module.Path == "" || len(file.Replace) > 0 || len(file.Exclude) > 0 {
		t.Errorf("go.mod names the module %q, replaces %v and excludes %v", file.Module.Path, file.Replace, file.Exclude)
	}
}

func TestPublishBranchNameIsValidGitRef(t *testing.T) {
	testtool.Need(t, "git")
	for _, name := range []string{
		"git.example.org/x.lock",
		"git.example.org/x.lock/y",
		"git.example.org/a..b",
		"git.example.org/a.~.b",
		"git.example.org/-x~",
		"git.example.org/~me/_",
	} {
		if _, err := check(name); err != nil {
			t.Error(err)
		}
		if out, err := exec.Command("git", "check-ref-format", "--branch", branchFor(name)).CombinedOutput(); err != nil {
			t.Errorf("%s: %s", name, out)
		}
	}
}

// The files of a test module before and after it is renamed from phonond to git.example.net/~me/hub.
var before, after = map[string]string{
	"go.mod": "module phonond\n\ngo 1.27.0\n",
	"lab/go.mod": `module phonond/lab

go 1.27.0

replace phonond => ../

require (
	github.com/a/b v1.0.0
	github.com/c/d/v2 v2.0.0
	phonond v0.0.0
)
`,
	"client/client.go": `// Package client is phonond/client, not /etc/phonond/client.
package client
`,
	"client/fake/fake.go": "package fake\n",
	"cmd/phonond/main.go": `//go:build plan9

package main

import (
	"github.com/a/b"
	"phonond/client"
	fake "phonond/client/fake"
)

var _ = []string{"phonond/client", "phonond", b.B, client.C, fake.F}
`,
	"README.md": `Get phonond/client/fake or git.example.org/team/phonond/client, and not /etc/phonond/client.
<!-- make module leaves this out -->
phonond has no address.

<!-- to here -->
make module MODULE=git.example.org/team/phonond
`,
	"data": "\x00phonond/client",
}, map[string]string{
	"go.mod": "module git.example.net/~me/hub\n\ngo 1.27.0\n",
	"lab/go.mod": `module git.example.net/~me/hub/lab

go 1.27.0

replace git.example.net/~me/hub => ../

require (
	git.example.net/~me/hub v0.0.0
	github.com/a/b v1.0.0
	github.com/c/d/v2 v2.0.0
)
`,
	"client/client.go": `// Package client is git.example.net/~me/hub/client, not /etc/phonond/client.
package client
`,
	"client/fake/fake.go": "package fake\n",
	"cmd/phonond/main.go": `//go:build plan9

package main

import (
	"git.example.net/~me/hub/client"
	fake "git.example.net/~me/hub/client/fake"
	"github.com/a/b"
)

var _ = []string{"phonond/client", "phonond", b.B, client.C, fake.F}
`,
	"README.md": `Get git.example.net/~me/hub/client/fake or git.example.net/~me/hub/client, and not /etc/phonond/client.
make module MODULE=git.example.org/team/phonond
`,
	"data": "\x00phonond/client",
}

const (
	name   = "git.example.net/~me/hub"
	branch = "published/git.example.net-me-hub"
)

func TestPublishBranchHasRenamedModule(t *testing.T) {
	u := newUser(t)
	head := u.do("rev-parse", "HEAD")
	u.write("client/client.go", "package client // half done\n")
	if output := u.module(""); !strings.Contains(output, "\n M client/client.go\n") {
		t.Errorf("the uncommitted change is not mentioned:\n%s", output)
	}
	for file, want := range after {
		if got := u.do("show", branch+":"+file); got != strings.TrimRight(want, "\n") {
			t.Errorf("%s:\n%s", file, got)
		}
	}
	if parent := u.do("rev-parse", branch+"^@"); parent != head {
		t.Errorf("want the branch's parent to be %s, got %s", head, parent)
	}
	if status := u.do("status", "--porcelain", "--branch"); status != "## main\n M client/client.go" {
		t.Errorf("the checkout was changed:\n%s", status)
	}
}

func TestPublishBranchFollowsNewCommits(t *testing.T) {
	u := newUser(t)
	u.module("")
	first := u.do("rev-parse", branch)
	if output := u.module(""); !strings.Contains(output, "is up to date") || u.do("rev-parse", branch) != first {
		t.Errorf("a run without new commits must leave the branch unchanged:\n%s", output)
	}
	u.commit("client/client.go", "package client // 2\n")
	u.module("")
	if count := u.do("rev-list", "--count", first+".."+branch, "^main"); count != "1" || u.do("merge-base", first, branch) != first {
		t.Errorf("one new commit added %s commits to the branch, want 1", count)
	}

	// Other people commit to the publishing branch.
	u.do("switch", "-q", branch)
	u.commit("client/fake/fake.go", "package fake // theirs\n")
	u.do("switch", "-q", "main")
	u.commit("client/client.go", "package client // 3\n")
	u.module("")
	if got := u.do("grep", "-h", "//", branch, "--", "client/*.go"); got != "package client // 3\npackage fake // theirs" {
		t.Errorf("unexpected file contents on the branch:\n%s", got)
	}

	// A conflicting commit makes the command fail until the user has merged by hand.
	theirs := u.do("rev-parse", branch)
	u.commit("client/fake/fake.go", "package fake // ours\n")
	output := u.module("has commits that conflict")
	if now := u.do("rev-parse", branch); now != theirs {
		t.Errorf("the branch was changed to %s", now)
	}
	for line := range strings.Lines(output) {
		if command, ok := strings.CutPrefix(line, "  git "); ok {
			u.git(strings.Fields(command)...) // ignore the error: the merge is expected to conflict
		}
	}
	u.commit("client/fake/fake.go", "package fake // both\n")
	u.do("switch", "-q", "main")
	u.module("")
	if got := u.do("show", branch+":client/fake/fake.go"); got != "package fake // both" {
		t.Errorf("unexpected file content on the branch: %s", got)
	}
}

func TestPublishDoesNotOverwriteBranchItDidNotCreate(t *testing.T) {
	u := newUser(t)
	u.do("branch", branch)
	u.module("was not created by make module")
	u.do("branch", "-m", branch, "mine")
	u.module("")
	u.do("switch", "-q", branch)
	u.module("is called " + name + " already")

	u.write("README.md", "amended\n")
	u.do("commit", "-q", "--amend", "--all", "--no-edit")
	u.do("switch", "-q", "main")
	u.module("its commit was amended")
	if got := u.do("show", branch+":README.md"); got != "amended" {
		t.Errorf("unexpected file content on the branch: %s", got)
	}
}

func TestFailedPublishLeavesNoWorktree(t *testing.T) {
	u := newUser(t)
	u.module("")
	other := filepath.Join(t.TempDir(), "other")
	u.do("worktree", "add", "-q", other, branch)
	u.commit("client/client.go", "package client // 2\n")
	before := u.do("rev-parse", branch)
	u.module(other)
	if now := u.do("rev-parse", branch); now != before {
		t.Errorf("a branch that is checked out was changed to %s", now)
	}
	u.do("worktree", "remove", other)
	u.commit("cmd/phonond/main.go", "package main\n\nimport \"phonond/client\"\n\n}\n")
	u.module("cmd/phonond/main.go: ")
}

func TestPublishRejectsShallowClone(t *testing.T) {
	u := newUser(t)
	u.commit("client/client.go", "package client // 2\n")
	clone := user{repository{u.ctx, t.TempDir()}, t}
	clone.do("clone", "-q", "--depth", "1", "file://"+u.dir, ".")
	clone.module("git fetch --unshallow")
	clone.do("fetch", "-q", "--unshallow")
	clone.module("")
}

// TestPublishSucceedsAfterKilledRun checks that the leftovers of a killed run do not make the next run fail.
func TestPublishSucceedsAfterKilledRun(t *testing.T) {
	u := newUser(t)
	u.module("")
	u.commit("client/client.go", "package client // 2\n")
	runs := 0
	err := run(u.ctx, u.dir, name, writer(func() {
		runs++
		if runs > 1 {
			return
		}
		// The first run has not cleaned up yet, which is the state that a kill would leave.
		u.commit("client/client.go", "package client // 3\n")
		if err := run(u.ctx, u.dir, name, io.Discard); err != nil {
			t.Error(err)
		}
	}))
	if got := u.do("show", branch+":client/client.go"); err != nil || got != "package client // 3" {
		t.Errorf("%v: the branch has %s", err, got)
	}
}

type writer func()

func (w writer) Write(b []byte) (int, error) {
	w()
	return len(b), nil
}

// TestMain runs main instead of the tests when the test binary is started as a subprocess.
func TestMain(m *testing.M) {
	if os.Getenv("TEST_MODULE_PROGRAM") != "" {
		main()
		return
	}
	testtool.Isolate()
	os.Exit(m.Run())
}

func TestPublishCleansUpAfterBrokenPipe(t *testing.T) {
	u := newUser(t)
	reader, output, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	reader.Close()
	temp := t.TempDir()
	cmd := exec.CommandContext(u.ctx, os.Args[0], name)
	cmd.Dir, cmd.Stdout, cmd.Env = u.dir, output, append(os.Environ(), "TEST_MODULE_PROGRAM=1", "TMPDIR="+temp)
	err = cmd.Run()
	output.Close()
	left, _ := os.ReadDir(temp)
	if trees := u.do("worktree", "list"); strings.Contains(trees, "\n") || len(left) > 0 {
		t.Errorf("%v: temporary files or worktrees remain: %v\n%s", err, left, trees)
	}
	u.do("rev-parse", branch)
}

// user is a temporary git repository with the files of a module that has not been renamed yet.
type user struct {
	repository
	t *testing.T
}

func newUser(t *testing.T) user {
	testtool.Need(t, "git")
	config := filepath.Join(t.TempDir(), "gitconfig")
	// Settings that would change merges and hooks if the command did not override them.
	const settings = "[user]\nname = User\nemail = user@example.org\n" +
		"[merge]\nff = false\n" +
		"[core]\nhooksPath = /nowhere\n"
	err := os.WriteFile(config, []byte(settings), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("GIT_CONFIG_GLOBAL", config)
	u := user{repository{t.Context(), t.TempDir()}, t}
	u.do("init", "-q", "--initial-branch=main")
	for file, text := range before {
		u.write(file, text)
	}
	u.do("add", "--all")
	u.do("commit", "-q", "-m", "first")
	return u
}

func (u user) do(args ...string) string {
	u.t.Helper()
	out, err := u.git(args...)
	if err != nil {
		u.t.Fatal(err)
	}
	return out
}

func (u user) write(file, text string) {
	u.t.Helper()
	file = filepath.Join(u.dir, file)
	err := os.MkdirAll(filepath.Dir(file), 0o700)
	if err == nil {
		err = os.WriteFile(file, []byte(text), 0o600)
	}
	if err != nil {
		u.t.Fatal(err)
	}
}

func (u user) commit(file, text string) {
	u.t.Helper()
	u.write(file, text)
	u.do("commit", "-q", "--all", "-m", "change "+file)
}

// module runs the command in a subdirectory, and returns its output or error text. The argument is a substring
// of the expected error, or "" if the command must succeed. The command must leave no worktree.
func (u user) module(why string) string {
	u.t.Helper()
	var out strings.Builder
	err := run(u.ctx, filepath.Join(u.dir, "client"), name, &out)
	if (err == nil) != (why == "") || err != nil && !strings.Contains(err.Error(), why) {
		u.t.Fatalf("%v\n%s", err, out.String())
	}
	if trees := u.do("worktree", "list", "--porcelain"); strings.Contains(trees, "phonond-module-") {
		u.t.Errorf("a worktree is left:\n%s", trees)
	}
	if err != nil {
		return err.Error()
	}
	return out.String()
}
