package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"phonond/scripts/harness/virtualtime"
)

// inModule makes a module the working directory. It has the given test files, and the real package testtool.
func inModule(t *testing.T, tests map[string]string) {
	t.Helper()
	testtool, err := os.ReadFile("../harness/testtool/testtool.go")
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{"go.mod": "module m\n\ngo 1.26\n", "testtool/testtool.go": string(testtool)}
	for pkg, source := range tests {
		files[pkg+"/p_test.go"] = "package p\nimport (\"testing\"; \"m/testtool\")\nvar _ = testtool.Need\n" + source
	}
	t.Chdir(t.TempDir())
	t.Setenv("GOWORK", "off")
	t.Setenv("REQUIRE_TOOLS", "")
	for name, text := range files {
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

// expect runs the module's tests, and checks the result and that the output matches each pattern.
func expect(t *testing.T, long bool, flags string, want error, patterns ...string) string {
	t.Helper()
	var out strings.Builder
	if err := run(&out, long, []string{"./..."}, strings.Fields("-vet=off -count=1 "+flags)); !errors.Is(err, want) {
		t.Errorf("got error %v, want %v:\n%s", err, want, &out)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(out.String()) {
			t.Errorf("the output does not match %q:\n%s", pattern, &out)
		}
	}
	return out.String()
}

func TestEachTestRunsInExactlyOneHalf(t *testing.T) {
	inModule(t, map[string]string{
		"a": "// TestSlow is slow.\n//\n//test:long\nfunc TestSlow(*testing.T) {}\nfunc TestSlowish(*testing.T) {}",
		"b": "func TestSlow(*testing.T) {}",
	})
	expect(t, false, "-v", nil, "PASS: TestSlowish ", `\n1 passed, 0 failed, 0 skipped\n$`)
	expect(t, true, "-v", nil, "(?s)PASS: TestSlow .*PASS: TestSlow ", `\(2 of 2\)\n2 passed, 0 failed, 0 skipped\n$`)
	expect(t, false, "-run=Slow", nil, `\n3 passed, 0 failed, 0 skipped\n$`)
}

func TestMissingToolIsSkippedUnlessToolsAreRequired(t *testing.T) {
	inModule(t, map[string]string{"a": `
		func TestWhole(t *testing.T) { testtool.Need(t, "go", "no-such-tool"); panic("not skipped") }
		func TestPart(t *testing.T)  { t.Run("part", func(t *testing.T) { testtool.Missing(t, "another 7.0") }) }
		func TestOther(t *testing.T) { t.Skip("for another reason") }`})
	expect(t, false, "", nil,
		`\n1 passed, 0 failed, 2 skipped\nSkipped 2 .*\(another 7.0, no-such-tool\): "make tools" installs them.*\n$`)
	t.Setenv("REQUIRE_TOOLS", "1")
	expect(t, false, "", errFailed, "missing tool: no-such-tool", `\n0 passed, 2 failed, 1 skipped\n$`)
}

func TestEveryKindOfFailureIsShown(t *testing.T) {
	inModule(t, map[string]string{
		"fails": `
			func TestGood(t *testing.T) { t.Log("noise") }
			func TestBad(t *testing.T)  { t.Run("part", func(t *testing.T) { t.Error("wrong value") }) }`,
		"crashes": `func TestCrash(*testing.T) { go panic("crashed"); select {} }`,
		"broken":  `func TestBroken(*testing.T) { misspelled() }`,
	})
	out := expect(t, false, "", errFailed, "wrong value", "panic: crashed", "undefined: misspelled",
		"failed: m/fails TestBad\n", "failed: m/crashes, in TestCrash\n", "failed: m/broken\n", `\n1 passed, 3 failed, 0 skipped\n$`)
	if strings.Contains(out, "noise") {
		t.Errorf("the output has the log of a test that passed:\n%s", out)
	}
}

// The timeout's dump is attributed to the test that has passed.
func TestHangNamesItsTestAndShowsTheStacks(t *testing.T) {
	inModule(t, map[string]string{"a": `
		var stuck = make(chan bool)
		func TestHangs(t *testing.T)  { t.Parallel(); t.Log("last words"); stuck <- true; select {} }
		func TestPasses(t *testing.T) { t.Parallel(); <-stuck }`})
	expect(t, false, "-parallel=2 -timeout=2s", errFailed,
		"last words", "test timed out", `m/a.TestHangs\(.*\n.*p_test.go:\d+`, "failed: m/a, in TestHangs\n")
}

func TestRunningPackagesAreNamedWhileNoneEnds(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		events, w := io.Pipe()
		go func() {
			defer w.Close()
			time.Sleep(1500 * time.Millisecond)
			io.WriteString(w, `{"Action":"pass","Package":"m/a","Test":"TestOne"}`+"\n")
			time.Sleep(time.Second)
			io.WriteString(w, `{"Action":"pass","Package":"m/a","Elapsed":2.5}`+"\n")
			time.Sleep(900 * time.Millisecond)
		}()
		var out strings.Builder
		const want = "...\tcompiling\n...\tm/a (1 tests done)\nok  \tm/a\t2.5s\t(1 of 1)\n"
		if err := newReport(&out, 1, false).follow(events, time.Second); err != nil || out.String() != want {
			t.Errorf("got %q, %v; want %q", &out, err, want)
		}
	})
}
