package scripts_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"phonond/scripts/harness/testtool"
)

func TestMain(m *testing.M) {
	testtool.Isolate()
	m.Run()
}

const commit = "git add -A; git -c user.name=test -c user.email=test@example.invalid commit -qm change"

// writeFiles creates files below dir, from their paths and contents.
func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// shell runs a command line in dir. $SCRIPTS is this directory.
func shell(t *testing.T, dir, line string) (string, error) {
	t.Helper()
	scripts, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", line)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off", "SCRIPTS="+scripts)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func TestArchiveCheckNamesPackagesAboveTheirLimit(t *testing.T) {
	testtool.Need(t, "bash")
	const embeds = "package p\n\nimport _ \"embed\"\n\n//go:embed data\nvar Data string\n"
	dir, data := t.TempDir(), strings.Repeat("x", 11_000_000)
	writeFiles(t, dir, map[string]string{
		"go.mod": "module m\n\ngo 1.27\n", "small/p.go": "package p\n", "broken/p.go": "package p\n\nvar _ = undefined\n",
		"large/p.go": embeds, "large/data": data, "fsm/p.go": embeds, "fsm/data": data,
	})
	if out, err := shell(t, dir, `"$SCRIPTS/check-archives.sh" ./small ./fsm`); err != nil {
		t.Errorf("packages within their limits: %v\n%s", err, out)
	}
	out, err := shell(t, dir, `"$SCRIPTS/check-archives.sh" ./small ./large ./fsm`)
	if err == nil || !strings.HasPrefix(out, "m/large compiles to 11.0 MB, and its limit is 10 MB\nSuch a package") {
		t.Errorf("got %v, want a failure that names only m/large:\n%s", err, out)
	}
	if out, err := shell(t, dir, `"$SCRIPTS/check-archives.sh" ./small ./broken`); err == nil {
		t.Errorf("a package that does not compile passed:\n%s", out)
	}
}

func TestChangedPackagesAreUncommittedOrOfLastCommit(t *testing.T) {
	testtool.Need(t, "bash", "git")
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{
		"README.md":         "",
		"a/a.go":            "",
		"a/testdata/x/x.go": "",
		"b/b.go":            "",
		"b/c/c.go":          "",
		"gone/gone.go":      "",
	})
	for _, step := range []struct{ change, want string }{
		{"git init -q 2>/dev/null; " + commit + "; echo >>b/c/c.go", "./b/c\n"},
		{commit, "./b/c\n"},
		{"echo >>README.md; rm -r gone", ""},
		{"echo >>a/testdata/x/x.go; mkdir new; touch new/new.go", "./a\n./new\n"},
	} {
		if out, err := shell(t, dir, step.change+`; "$SCRIPTS/changed-packages.sh"`); err != nil || out != step.want {
			t.Fatalf("after %q: got %q, %v; want %q", step.change, out, err, step.want)
		}
	}
}

func TestFuzzingFailsIfATargetDoes(t *testing.T) {
	for code, verdict := range []string{"ok ", "FAILED "} {
		dir := t.TempDir()
		writeFiles(t, dir, map[string]string{"p/x_test.go": "func FuzzX(", "scripts/go": fmt.Sprintln("#!/bin/sh\nexit", code)})
		out, err := shell(t, dir, `cp "$SCRIPTS/fuzz.sh" scripts; chmod +x scripts/go; PATH="$PWD/scripts:$PATH" scripts/fuzz.sh`)
		if !strings.HasPrefix(out, verdict) || (err == nil) != (code == 0) {
			t.Errorf("after exit code %d: got %v, want %s:\n%s", code, err, verdict, out)
		}
	}
}

func TestReleaseCheckGoesOnAfterAFailureAndResumes(t *testing.T) {
	testtool.Need(t, "bash", "git", "make")
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{
		".gitignore": "bin\n",
		"Makefile":   "life moves lint:\n\t@echo $@ $(LIFE) >>bin/ran; test $@ != life || test -e bin/mended\n",
	})
	for _, step := range []struct{ before, want string }{
		{"git init -q; " + commit + "; git rev-parse HEAD >.git/shallow",
			`lint +. could not run: needs history .*life +. FAILED .*moves +. passed .*links +. not run .*code 1: life moves\n`},
		{"touch bin/mended", `life +. passed .*moves +. passed .*code 1: life moves life\n`},
		{"touch new", `uncommitted changes.*code 2: life moves life\n`},
		{commit, `code 1: life moves life life moves\n`},
	} {
		out, err := shell(t, dir, step.before+`; LIFE=-short "$SCRIPTS/release-check.sh" lint life moves || echo code $?: $(cat bin/ran)`)
		if err != nil || !regexp.MustCompile("(?s)"+step.want).MatchString(out) {
			t.Errorf("after %s: got %v, want %s in:\n%s", step.before, err, step.want, out)
		}
	}
}
