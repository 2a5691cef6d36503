//go:build linux

package snippets

import (
	"context"
	"fmt"
	"log"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/testtool"
)

var (
	checkout string // the repository's root
	phonond  string // the binary, which is also in PATH
)

func TestMain(m *testing.M) {
	testtool.Isolate()
	bin, err := os.MkdirTemp("", "phonond-snippets-")
	if err == nil {
		checkout, err = filepath.Abs("../../../..")
	}
	if err == nil {
		phonond, err = proctest.Build(context.Background(), bin)
	}
	if err == nil {
		_, err = proctest.BuildPhononctl(context.Background(), bin)
	}
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(bin)
	os.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	os.Setenv("PYTHONDONTWRITEBYTECODE", "1")
	os.Setenv("no_proxy", "*")
	m.Run()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path ...string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(path...))
	check(t, err)
	return string(text)
}

func port(addr string) string {
	_, port, _ := net.SplitHostPort(addr)
	return port
}

func freeAddr(t *testing.T) string {
	t.Helper()
	addr, err := proctest.FreeAddr()
	check(t, err)
	return addr
}

var fencedBlock = regexp.MustCompile("(?ms)^```\\w*\n(.*?)^```")

// snippet returns the only code block of a page that contains text, and replaces pairs of old and new strings in it.
// Each old string must occur, so that an edit of the page cannot point a test to a server that is not its own.
func snippet(t *testing.T, page, text string, pairs ...string) string {
	t.Helper()
	var found []string
	for _, block := range fencedBlock.FindAllStringSubmatch(read(t, checkout, "docs", page), -1) {
		if strings.Contains(block[1], text) {
			found = append(found, block[1])
		}
	}
	if len(found) != 1 {
		t.Fatalf("%s has %d blocks with %q, want one", page, len(found), text)
	}
	for i := 0; i < len(pairs); i += 2 {
		if !strings.Contains(found[0], pairs[i]) {
			t.Fatalf("a block in %s lacks %q:\n%s", page, pairs[i], found[0])
		}
	}
	return strings.NewReplacer(pairs...).Replace(found[0])
}

// cutLastLine splits a block for a test that acts or waits before the last command.
func cutLastLine(block string) (before, last string) {
	i := strings.LastIndex(strings.TrimSpace(block), "\n") + 1
	return block[:i], block[i:]
}

// shell runs scripts with bash in a temporary directory. A script stops at the first command that fails.
type shell struct {
	t       *testing.T
	dir     string
	prelude string // variables and functions for every script
}

// newShell returns a shell in which phononctl and redis-cli use the node at addr by default.
func newShell(t *testing.T, addr string) *shell {
	host, port, _ := net.SplitHostPort(addr)
	return &shell{t: t, dir: t.TempDir(), prelude: fmt.Sprintf(`
		export PHONONCTL_ADDR=%s
		redis-cli() { command redis-cli -e -h %s -p %s "$@"; }
	`, addr, host, port)}
}

func (s *shell) write(name, text string) {
	s.t.Helper()
	check(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o700))
}

// try runs a script, and returns its output. Background jobs keep running until the test ends.
func (s *shell) try(script string) (string, error) {
	output, err := os.CreateTemp(s.dir, "output-") // background jobs would keep a pipe open
	check(s.t, err)
	defer output.Close()
	ctx, cancel := context.WithTimeout(context.Background(), proctest.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-e", "-o", "pipefail", "-c", s.prelude+script)
	cmd.Dir, cmd.Stdout, cmd.Stderr = s.dir, output, output
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	check(s.t, cmd.Start())
	err = cmd.Wait()
	if group := -cmd.Process.Pid; syscall.Kill(group, 0) == nil {
		s.t.Cleanup(func() { syscall.Kill(group, syscall.SIGKILL) })
	}
	out := strings.TrimSpace(read(s.t, output.Name()))
	if err != nil {
		err = fmt.Errorf("%s\n%w:\n%s", script, err, out)
	}
	return out, err
}

func (s *shell) run(script string) string {
	s.t.Helper()
	out, err := s.try(script)
	check(s.t, err)
	return out
}

func (s *shell) match(script, pattern string) error {
	out, err := s.try(script)
	if err == nil && !regexp.MustCompile(pattern).MatchString(out) {
		err = fmt.Errorf("%s\nprinted\n%s\nwant %q", script, out, pattern)
	}
	return err
}

// expect runs a script once. It must succeed, and its output must match a regular expression.
func (s *shell) expect(script, pattern string) {
	s.t.Helper()
	check(s.t, s.match(script, pattern))
}

// await repeats a script until it passes as in expect. It pauses, because starting processes takes CPU from the nodes.
func (s *shell) await(script, pattern string) {
	s.t.Helper()
	check(s.t, proctest.Within(s.t.Context(), proctest.Timeout, func() error {
		return s.match("sleep 0.2\n"+script, pattern)
	}))
}
