// Package scripts_test tests the Makefile.
package scripts_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// run runs a command in the root of the repository, and returns its output.
func run(t *testing.T, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Env = "..", append(os.Environ(), "MAKEFLAGS=", "GOWORK=") // clear the variables inherited from "make test"
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return string(out)
}

//test:long
func TestMakeInstallHonorsPrefixAndDestdir(t *testing.T) {
	destdir := filepath.Join(t.TempDir(), "staging area")
	run(t, "make", "install", "VERSION=1.2.3", "PREFIX=/opt/phonond", "DESTDIR="+destdir, "BIN="+t.TempDir())
	for _, name := range []string{"phonond", "phononctl"} {
		if got := run(t, filepath.Join(destdir, "opt/phonond/bin", name), "version"); !strings.Contains(got, "1.2.3") {
			t.Errorf("%s version = %q, want 1.2.3", name, got)
		}
	}
}

//test:long
func TestMakeTestSelectsTestsAndReportsFailures(t *testing.T) {
	for _, tt := range []struct{ args, want string }{
		{"test", `its reason.*\n4 passed, 0 failed, 1 skipped\n$`},
		{"test-long TESTFLAGS=-v LAB_TESTED=./scripts/testdata/suite", `PASS: \w+IsLong.*\n1 passed, 0 failed`},
		{"test TESTFLAGS=-run=IsLong", `\n1 passed, 0 failed, 0 skipped\n$`},
		{"test SEED=7", `FailsWithSeed7.*wrong value.*\n3 passed, 1 failed, 1 skipped\n.*make failed`},
		{
			"test SEED=8 TESTFLAGS='-parallel=2 -timeout=2s'",
			`timed out.*suite_test.go:\d+.*FAIL: \S+ TestSampleThatHangsWithSeed8 .*last words.*make failed`,
		},
	} {
		line := "make -s -o linked TESTED=./scripts/testdata/suite SEED= " + tt.args + " || echo make failed"
		out := run(t, "sh", "-c", line)
		if !regexp.MustCompile("(?s)" + tt.want).MatchString(out) {
			t.Errorf("make %s: want %s in:\n%s", tt.args, tt.want, out)
		}
	}
}

func TestMakeHelpSeparatesEverydayAndLabTargets(t *testing.T) {
	help, lab := run(t, "make"), run(t, "make", "help-lab")
	if !strings.Contains(help, "  make install ") || strings.Contains(help, "  make sim ") {
		t.Errorf("make lists these targets, want install but not sim:\n%s", help)
	}
	if !strings.Contains(lab, "  make sim ") || strings.Contains(lab, "  make install ") {
		t.Errorf("make help-lab lists these targets, want sim but not install:\n%s", lab)
	}
}
