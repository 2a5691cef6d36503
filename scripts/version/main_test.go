package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"phonond/cmd/release"
	"phonond/scripts/harness/testtool"
)

func TestMain(m *testing.M) {
	testtool.Isolate()
	os.Unsetenv("VERSION")
	m.Run()
}

// TestVersionsIncreaseAcrossCommits creates a series of commits, and checks that dpkg orders their versions
// accordingly.
func TestVersionsIncreaseAcrossCommits(t *testing.T) {
	r := newRepo(t)
	r.commit("2026-12-20T10:00:00Z", "0.2.0")
	r.want("0.2.1-dev.20261220.1+HASH") // not a release: the commit did not raise the release number
	r.commit("2026-12-20T10:00:00Z", "0.2.0")
	r.want("0.2.1-dev.20261220.2+HASH")
	r.commit("2026-12-21T01:00:00+02:00", "0.2.0")
	r.want("0.2.1-dev.20261220.3+HASH")
	r.commit("2026-12-21T09:00:00Z", "0.2.0")
	r.want("0.2.1-dev.20261221.4+HASH")
	r.commit("2025-01-01T00:00:00Z", "0.2.0") // committed on a machine whose clock is in the past
	r.want("0.2.1-dev.20261221.5+HASH")

	r.git("checkout", "-q", "-b", "side")
	r.commit("2026-12-24T00:00:00Z", "0.2.0")
	r.is("0.2.1-dev.20261224.6+HASH")
	r.git("checkout", "-q", "main")
	r.commit("2026-12-22T00:00:00Z", "0.2.0")
	r.want("0.2.1-dev.20261222.6+HASH")
	r.merge("2026-12-23T00:00:00Z", "side")
	r.want("0.2.1-dev.20261224.8+HASH")

	// A release is prepared on a branch, whose first commit raises the release number.
	r.git("checkout", "-q", "-b", "release")
	r.number("0.3.0")
	r.want("0.2.1-dev.20261224.8+HASH.dirty")
	r.commit("2026-12-24T00:00:00Z", "0.3.0")
	r.want("0.3.0")
	r.git("checkout", "-q", "main")
	r.commit("2026-12-24T00:00:00Z", "0.2.0")
	r.is("0.2.1-dev.20261224.9+HASH")
	r.merge("2026-12-24T00:00:00Z", "release")
	r.want("0.3.1-dev.20261224.11+HASH")
	r.commit("2026-12-25T00:00:00Z", "0.3.1")
	r.want("0.3.1")
	r.write("new.go", "package new")
	r.want("0.3.2-dev.20261225.12+HASH.dirty")
	r.commit("2026-12-25T00:00:00Z", "0.3.1")
	r.want("0.3.2-dev.20261225.13+HASH")
	r.commit("2026-12-25T00:00:00Z", "0.3.0") // the release is reverted
	if v, err := find(true); err != nil || !strings.HasPrefix(v, "0.3.1-dev") {
		t.Errorf("%s, %v", v, err)
	}

	t.Run("dpkg", func(t *testing.T) {
		testtool.Need(t, "dpkg")
		// Older packages had versions of this form.
		last := "0+ffffff9"
		for _, v := range r.order {
			next := debian(v)
			if out, err := exec.Command("dpkg", "--compare-versions", next, "gt", last).CombinedOutput(); err != nil || len(out) > 0 {
				t.Errorf("%s is not newer than %s: %v %s", next, last, err, out)
			}
			last = next
		}
	})
}

func TestPackageVersionNeedsFullClone(t *testing.T) {
	r := newRepo(t)
	origin := "file://" + r.dir
	clone := func(depth string) {
		t.Chdir(t.TempDir())
		r.git("clone", "-q", "--depth", depth, origin, ".")
	}
	r.commit("2026-12-20T10:00:00Z", "0.2.0")
	r.commit("2026-12-21T10:00:00Z", "0.2.0")
	clone("1")
	if v, err := find(false); err != nil || v != "0.2.1-dev.20261221+"+r.hash() {
		t.Errorf("%s, %v", v, err)
	}
	if v, err := find(true); err == nil || !strings.Contains(err.Error(), "git fetch --unshallow") {
		t.Errorf("want an error for the package version %s, %v", v, err)
	}
	r.git("fetch", "-q", "--unshallow")
	r.want("0.2.1-dev.20261221.2+HASH")

	// A release is recognized by its parent commit or by its tag.
	t.Chdir(r.dir)
	r.commit("2026-12-22T10:00:00Z", "0.3.0")
	clone("2")
	r.want("0.3.0")
	clone("1")
	if v, err := find(true); err == nil {
		t.Errorf("want an error for the package version %s", v)
	}
	r.git("tag", "v0.3.0")
	r.want("0.3.0")
}

func TestVersionFallsBackWithoutGit(t *testing.T) {
	newRepo(t)
	// git finds the enclosing repository, which does not track this directory.
	must(t, os.Mkdir("unpacked", 0o700))
	t.Chdir("unpacked")
	for _, packages := range []bool{false, true} {
		if v, err := find(packages); err != nil || v != release.Version("") {
			t.Errorf("%s, %v", v, err)
		}
	}
	// If git cannot read the checkout, the error must include git's message.
	must(t, os.WriteFile(".git", []byte("gitdir: /nowhere"), 0o600))
	if v, err := find(false); err != nil || v != release.Version("") {
		t.Errorf("%s, %v", v, err)
	}
	if v, err := find(true); err == nil || !strings.Contains(err.Error(), "/nowhere") {
		t.Errorf("want an error for the package version %s, %v", v, err)
	}
}

func TestExplicitVersionIsValidatedAndConvertedForDebian(t *testing.T) {
	for _, tt := range []struct{ version, debian string }{
		{"1.0.0-rc1", "1.0.0~rc1"},
		{"v1.0.0-rc-1+build-5", "1.0.0~rc+1+build+5"},
		{"1.0.0+build-5", "1.0.0+build+5"},
		{"1.0.0~rc1", "1.0.0~rc1"},
		{"1ff3b98", "0+1ff3b98"},
		{"nightly-5", "0+nightly+5"},
	} {
		t.Setenv("VERSION", tt.version)
		if v, err := find(true); err != nil || v != tt.version || debian(v) != tt.debian {
			t.Errorf("%s: %s, %v, for Debian %s", tt.version, v, err, debian(v))
		}
	}
	for _, tt := range []struct {
		version, reason string
		build           bool // the version is valid for a binary, though not for a package
	}{
		{"", "is empty", false},
		{"1.0 rc1", "a space", false},
		{"1.0\n", "a space", false},
		{"1.0é", "not ASCII", false},
		{strings.Repeat("1", 65), "longer than 64", false},
		{"feature/x", "only letters, digits", true},
		{"1:1.0", "only letters, digits", true},
		{"my_build", "only letters, digits", true},
	} {
		t.Setenv("VERSION", tt.version)
		if v, err := find(true); err == nil || !strings.Contains(err.Error(), tt.reason) {
			t.Errorf("want an error for the package version %q, %v", v, err)
		}
		if v, err := find(false); (err == nil) != tt.build {
			t.Errorf("%q: %v", v, err)
		}
	}
}

// repo is a git repository, in the current directory.
type repo struct {
	t     *testing.T
	dir   string
	order []string // versions that must increase
}

func newRepo(t *testing.T) *repo {
	testtool.Need(t, "git")
	r := &repo{t: t, dir: t.TempDir()}
	t.Chdir(r.dir)
	for _, who := range []string{"AUTHOR", "COMMITTER"} {
		t.Setenv("GIT_"+who+"_NAME", "somebody")
		t.Setenv("GIT_"+who+"_EMAIL", "somebody@localhost")
	}
	r.git("init", "-q", "-b", "main")
	return r
}

func (r *repo) git(args ...string) {
	r.t.Helper()
	if out, err := exec.Command("git", args...).CombinedOutput(); err != nil {
		r.t.Fatalf("git %v: %v\n%s", args, err, out)
	}
}

func (r *repo) write(path, text string) {
	must(r.t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(r.t, os.WriteFile(path, []byte(text), 0o600))
}

func (r *repo) number(last string) {
	r.write("cmd/release/release.go", "package release\n\nconst Last = \""+last+"\"\n")
}

// commit creates a commit with the given time, in which the constant release.Last has the given value.
func (r *repo) commit(at, last string) {
	r.t.Helper()
	r.number(last)
	r.t.Setenv("GIT_COMMITTER_DATE", at)
	r.git("add", "-A")
	r.git("commit", "-q", "--allow-empty", "-m", "change")
}

func (r *repo) merge(at, branch string) {
	r.t.Helper()
	r.t.Setenv("GIT_COMMITTER_DATE", at)
	r.git("merge", "-q", "--no-ff", "-m", "merge", branch)
}

func (r *repo) hash() string {
	out, err := exec.Command("git", "rev-parse", "HEAD").Output()
	must(r.t, err)
	return string(out[:7])
}

// is checks that the current directory has the given version, and returns that version.
func (r *repo) is(version string) string {
	r.t.Helper()
	v, err := find(true)
	if want := strings.Replace(version, "HASH", r.hash(), 1); err != nil || v != want {
		r.t.Errorf("version = %s, want %s (error: %v)", v, want, err)
	}
	return v
}

// want checks the version of the current directory, and records it for the check that versions increase.
func (r *repo) want(version string) {
	r.t.Helper()
	r.order = append(r.order, r.is(version))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
