//go:build unix

package main

import (
	"context"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/admin"
	"phonond/cmd/phononctl/supervisor"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/testtool"
	"phonond/scripts/harness/testtune"
)

// TestMain makes the test binary act as phononctl when it is started under that name.
func TestMain(m *testing.M) {
	switch filepath.Base(os.Args[0]) {
	case "phononctl", supervisor.ProcessName:
		main()
	}
	testtool.Isolate()
	proctest.UnignoreInterrupts()
	testtune.GC()
	code := m.Run()
	os.RemoveAll(built) // the path is "" if no test has built phonond
	os.Exit(code)
}

// built is the directory that holds the phonond binary.
var built string

// server returns the path of phonond, which is built once for all tests.
var server = sync.OnceValues(func() (program string, err error) {
	if built, err = os.MkdirTemp("", "phononctl-test-"); err != nil {
		return "", err
	}
	return proctest.Build(context.Background(), built)
})

// lockHarness is a cluster and a phononctl binary.
type lockHarness struct {
	t       *testing.T
	program string
	addr    string
	dir     string
	client  *client.Client
}

func newLockHarness(t *testing.T) *lockHarness {
	t.Helper()
	c := startCluster(t, proctest.Options{Regions: []proctest.Region{{Name: "a", Nodes: 1}, {Name: "b", Nodes: 1}}})
	r := &lockHarness{t: t, dir: t.TempDir(), program: linkPhononctl(t), addr: c.Nodes()[1].RESP}
	var err error
	r.client, err = client.New(client.Config{Addrs: []string{r.addr}, Timeout: proctest.Timeout})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.client.Close() })
	return r
}

// start runs phononctl.
func (r *lockHarness) start(args ...string) *exec.Cmd {
	r.t.Helper()
	cmd := exec.Command(r.program, append([]string{"--addr", r.addr}, args...)...)
	stderr, err := os.CreateTemp(r.t.TempDir(), "") // with a pipe, Wait would also wait for the command's descendants
	mustSucceed(r.t, err)
	defer stderr.Close()
	cmd.Stderr = stderr
	mustSucceed(r.t, cmd.Start())
	r.t.Cleanup(func() {
		cmd.Process.Kill()
		if text, _ := os.ReadFile(stderr.Name()); r.t.Failed() && len(text) > 0 {
			r.t.Logf("%s:\n%s", cmd, text)
		}
	})
	return cmd
}

// force releases a lock with LOCK.FORCE.
func (r *lockHarness) force(name string) {
	r.t.Helper()
	l, err := r.client.Admin().Lock(context.Background(), name)
	if err != nil || len(l.Holders) != 1 {
		r.t.Fatalf("LOCK.INFO = %+v, %v; want one holder", l, err)
	}
	if done, err := r.client.Admin().ForceLock(context.Background(), name, l.Holders[0].Token, "test"); !done ||
		err != nil {
		r.t.Fatal(done, err)
	}
}

// alive reports, on Linux, whether a process exists and is not a zombie. An empty command line would not show that: a
// process also has one during execve.
func alive(pid int) bool {
	stat, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	return err == nil && !strings.Contains(string(stat), ") Z ")
}

// code waits for a process to exit and returns its exit code. It aborts one that hangs, which prints its stacks.
func code(cmd *exec.Cmd) int {
	defer time.AfterFunc(proctest.Timeout, func() { cmd.Process.Signal(syscall.SIGABRT) }).Stop()
	var exit *exec.ExitError
	if err := cmd.Wait(); errors.As(err, &exit) {
		return exit.ExitCode()
	} else if err != nil {
		return -1
	}
	return 0
}

func (r *lockHarness) until(what string, ok func() bool) {
	r.t.Helper()
	for end := time.Now().Add(proctest.Timeout); !ok(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			r.t.Fatal("timed out waiting for ", what)
		}
	}
}

// readWords returns the contents of a file written by the commands, with whitespace collapsed.
func (r *lockHarness) readWords(file string) string {
	text, _ := os.ReadFile(filepath.Join(r.dir, file))
	return strings.Join(strings.Fields(string(text)), " ")
}

func TestLockRunsCommandUnderMutualExclusion(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	c, ctx := r.client, context.Background()

	for _, tt := range []struct {
		script string
		want   int
	}{
		{"exit 7", 7},
		{"true", 0},
		{"kill -9 $$", 128 + 9},
		{`test "$PHONOND_LOCK_KEY" = job && test "$PHONOND_LOCK_TOKEN" -gt 0`, 0},
	} {
		if got := code(r.start("lock", "job", "--", "sh", "-c", tt.script)); got != tt.want {
			t.Errorf("%s: exit code %d, want %d", tt.script, got, tt.want)
		}
	}
	if got := code(r.start("lock", "job", "--", "/nowhere")); got != supervisor.ExitNotFound {
		t.Errorf("no such command: exit code %d", got)
	}

	log := filepath.Join(r.dir, "log")
	var all []*exec.Cmd
	for range 5 {
		all = append(all, r.start("lock", "job", "--", "sh", "-c", "echo start >> "+log+"; sleep 0.05; echo end >> "+log))
	}
	for _, cmd := range all {
		if got := code(cmd); got != 0 {
			t.Errorf("exit code %d", got)
		}
	}
	if want := strings.TrimSpace(strings.Repeat("start end ", 5)); r.readWords("log") != want {
		t.Errorf("with the lock: %s", r.readWords("log"))
	}

	// Killing phononctl kills its command, and the next waiter gets the lock. A forced release then terminates
	// that waiter's command.
	began := filepath.Join(r.dir, "began")
	dead := r.start("lock", "job", "--ttl", "5s", "--", "sh", "-c",
		"echo $$ > "+filepath.Join(r.dir, "pid")+"; echo dead >> "+began+"; exec sleep 60")
	r.until("the first child", func() bool { return r.readWords("began") == "dead" })
	for _, args := range [][]string{{"--wait", "100ms"}, {"--try"}, {"--limit", "2"}} {
		want := supervisor.ExitTimeout
		if args[0] == "--limit" {
			want = supervisor.ExitInternal // the key is a lock, not a semaphore
		}
		if got := code(r.start(append(append([]string{"lock", "job"}, args...), "--", "true")...)); got != want {
			t.Errorf("%s on a held lock: exit code %d", args, got)
		}
	}
	next := r.start("lock", "job", "--delay", "0s", "--", "sh", "-c", "echo next >> "+began+"; exec sleep 60")
	r.until("the second to wait", func() bool {
		l, err := c.Admin().Lock(ctx, "job")
		return err == nil && len(l.Queue) == 1
	})
	held, err := c.Admin().Lock(ctx, "job")
	mustSucceed(t, err)
	for session, want := range map[string]string{
		held.Holders[0].Session: "job  exclusive", held.Queue[0].Session: "job  waits, exclusive",
	} {
		out, err := exec.Command(r.program, "--addr", r.addr, "locks", "--client", session).CombinedOutput()
		if lines := strings.Split(strings.TrimSpace(string(out)), "\n"); err != nil || len(lines) != 2 ||
			!strings.HasPrefix(lines[1], want) {
			t.Errorf("locks of %s: %s (%v)", session, out, err)
		}
	}
	dead.Process.Kill()
	dead.Wait()
	if runtime.GOOS == "linux" {
		pid, err := strconv.Atoi(r.readWords("pid"))
		mustSucceed(t, err)
		r.until("the first child to be killed", func() bool { return !alive(pid) })
	}
	r.until("the second child", func() bool { return r.readWords("began") == "dead next" })
	r.force("job")
	if got := code(next); got != supervisor.ExitLost {
		t.Errorf("after LOCK.FORCE: exit code %d", got)
	}
	if list, err := c.Admin().Audits(ctx); err != nil || len(list) != 1 || list[0].Reason != "test" {
		t.Errorf("audits: %+v, %v", list, err)
	}
	// Two commands hold a permit at the same time. A signal to phononctl reaches the command.
	one := r.start("lock", "permits", "--limit", "2", "--", "sh", "-c",
		"trap 'exit 5' USR1; echo up > "+filepath.Join(r.dir, "up")+"; while :; do sleep 0.05; done")
	r.until("the one with a permit", func() bool { return r.readWords("up") == "up" })
	tryPermit := []string{"lock", "permits", "--limit", "2", "--try", "--"}
	nested := slices.Concat(tryPermit, []string{r.program, "--addr", r.addr}, tryPermit, []string{"true"})
	if got := code(r.start(nested...)); got != supervisor.ExitTimeout {
		t.Errorf("third holder of a 2-permit semaphore: exit code %d", got)
	}
	one.Process.Signal(syscall.SIGUSR1)
	if got := code(one); got != 5 {
		t.Errorf("after a signal: exit code %d", got)
	}

	r.until("all to be released", func() bool {
		locks, err := c.Admin().Locks(ctx, admin.LockFilter{Match: "*"})
		sessions, err2 := c.Admin().Sessions(ctx)
		return err == nil && err2 == nil && len(locks) == 0 && len(sessions) == 0
	})
}

// linkPhononctl returns the path of a link to the test binary, which TestMain runs as phononctl.
func linkPhononctl(t *testing.T) string {
	self, err := os.Executable()
	mustSucceed(t, err)
	link := filepath.Join(t.TempDir(), "phononctl")
	mustSucceed(t, os.Symlink(self, link))
	return link
}

// startCluster runs a cluster of real processes until the test ends.
func startCluster(t *testing.T, o proctest.Options) *proctest.Cluster {
	t.Helper()
	var err error
	o.Program, err = server()
	mustSucceed(t, err)
	o.Dir = t.TempDir()
	c, err := proctest.New(o)
	mustSucceed(t, err)
	t.Cleanup(func() { c.Close() })
	ctx, cancel := context.WithTimeout(context.Background(), proctest.Timeout)
	defer cancel()
	if err := c.Start(ctx); err != nil {
		t.Fatal(err, c.Logs())
	}
	return c
}

// The lock's name is a verb, which is accepted before --.
func TestLockRunsItsCommandWithHostFlag(t *testing.T) {
	r := newLockHarness(t)
	host, port, _ := net.SplitHostPort(r.addr)
	cmd := exec.Command(r.program, "-h", host, "-p", port, "lock", "release", "--", "sh", "-c", "echo ran; exit 7")
	if out, _ := cmd.CombinedOutput(); string(out) != "ran\n" || cmd.ProcessState.ExitCode() != 7 {
		t.Errorf("exit code %d\n%s", cmd.ProcessState.ExitCode(), out)
	}
}

func TestLockLeavesItsCommandAFlagLikeItsOwn(t *testing.T) {
	r := newLockHarness(t)
	host, port, _ := net.SplitHostPort(r.addr)
	out, err := exec.Command(r.program, "-h", host, "-p", port, "lock", "job", "echo", "-p"+port).CombinedOutput()
	if err != nil || string(out) != "-p"+port+"\n" {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestLockMayBeNamedAsASubcommand(t *testing.T) {
	r := newLockHarness(t)
	for _, name := range []string{"info", "force", "audit"} {
		cmd := exec.Command(r.program, "--addr", r.addr, "lock", name, "--try", "--", "sh", "-c", "echo ran; exit 7")
		if out, _ := cmd.CombinedOutput(); string(out) != "ran\n" || cmd.ProcessState.ExitCode() != 7 {
			t.Errorf("%s: exit code %d\n%s", name, cmd.ProcessState.ExitCode(), out)
		}
	}
}
