//go:build unix

package main

import (
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"phonond/client/admin"
	"phonond/client/clienttest"
	"phonond/cmd/phononctl/supervisor"
)

// tcpProxy forwards connections to a node until cut is closed.
type tcpProxy struct {
	net.Listener
	cut chan struct{}
}

func newTCPProxy(t *testing.T, node string) *tcpProxy {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	mustSucceed(t, err)
	w := &tcpProxy{ln, make(chan struct{})}
	t.Cleanup(func() { ln.Close() })
	go func() {
		for {
			near, err := ln.Accept()
			if err != nil {
				return
			}
			far, err := net.Dial("tcp", node)
			if err != nil {
				near.Close()
				continue
			}
			go func() { <-w.cut; near.Close(); far.Close() }()
			go io.Copy(near, far)
			go io.Copy(far, near)
		}
	}()
	return w
}

// If phononctl is partitioned from the cluster, the command gets SIGTERM early enough to exit before the lock
// has a new holder.
//
//test:long
func TestCommandUnderLockExitsOnPartitionBeforeNextHolderStarts(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	t.Parallel()
	r := newLockHarness(t)
	w := newTCPProxy(t, r.addr)
	log := filepath.Join(r.dir, "log")
	first := exec.Command(r.program, "--addr", w.Addr().String(),
		"lock", "job", "--ttl", "9s", "--kill-after", "6s", "--delay", "0s", "--", "sh", "-c",
		`trap 'echo told >> `+log+`; sleep 1; echo clean >> `+log+`; exit' TERM; `+
			`echo first >> `+log+`; while :; do sleep 0.05; done`)
	mustSucceed(t, first.Start())
	r.until("the first holder", func() bool { return r.readWords("log") == "first" })
	next := r.start("lock", "job", "--", "sh", "-c", "echo next >> "+log)
	w.Close()
	close(w.cut)
	if got := code(first); got != supervisor.ExitLost {
		t.Errorf("the first holder: exit code %d, want %d", got, supervisor.ExitLost)
	}
	if got := code(next); got != 0 {
		t.Errorf("the next holder: exit code %d", got)
	}
	if got := r.readWords("log"); got != "first told clean next" {
		t.Errorf("log = %q, want \"first told clean next\"", got)
	}
}

func TestNextCommandDoesNotOverlapWithOneWhoseLockWasForced(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	log := filepath.Join(r.dir, "log")
	first := r.start("lock", "job", "--ttl", "1m", "--kill-after", "2s", "--", "sh", "-c",
		`trap 'sleep 0.5; echo clean >> `+log+`; exit' TERM; echo first >> `+log+`; while :; do sleep 0.05; done`)
	r.until("the first holder", func() bool { return r.readWords("log") == "first" })
	next := r.start("lock", "job", "--", "sh", "-c", "echo next >> "+log)
	r.until("the next to wait", func() bool { return len(r.info("job").Queue) == 1 })
	r.force("job")
	if a, b := code(first), code(next); a != supervisor.ExitLost || b != 0 {
		t.Errorf("exit codes %d and %d", a, b)
	}
	if got := r.readWords("log"); got != "first clean next" {
		t.Errorf("log = %q, want \"first clean next\"", got)
	}
	if got := code(r.start("lock", "job", "--try", "--", "true")); got != 0 {
		t.Errorf("after an ordinary release: exit code %d", got)
	}
}

// --hold-at-least keeps the lock after a short command, even if there are waiters.
func TestHoldAtLeastKeepsLockAfterCommandExits(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	more := filepath.Join(r.dir, "more")
	holder := r.start("lock", "job", "--hold-at-least", "1h", "--", "sh", "-c",
		"until test -e "+more+"; do sleep 0.05; done; exit 3")
	r.until("the holder", func() bool { return len(r.info("job").Holders) == 1 })
	next := r.start("lock", "job", "--hold-at-least", "1h", "--", "sh", "-c", "kill -9 $$")
	r.until("the next to wait", func() bool { return len(r.info("job").Queue) == 1 })
	mustSucceed(t, os.WriteFile(more, nil, 0o600))
	if got := code(holder); got != 3 {
		t.Errorf("exit code %d, want the command's", got)
	}
	l := r.info("job")
	if len(l.Holders) != 1 || l.Holders[0].Session != "" || l.Holders[0].ExpiresMs <= time.Minute.Milliseconds() ||
		len(l.Queue) != 1 {
		t.Errorf("after the command: %+v", l)
	}
	var wantText strings.Builder
	another := exec.Command(r.program, "--addr", r.addr, "lock", "job", "--try", "--", "true")
	another.Stderr = &wantText
	mustSucceed(t, another.Start())
	if got := code(another); got != supervisor.ExitTimeout ||
		!strings.Contains(wantText.String(), "the command has exited: --hold-at-least 1h") {
		t.Errorf("lock --try during the hold: exit code %d, want %d; stderr %q",
			got, supervisor.ExitTimeout, wantText.String())
	}
	r.force("job")
	if got := code(next); got != 128+9 {
		t.Errorf("the next: exit code %d", got)
	}
	// a killed command releases the lock, so that another holder can redo the work immediately
	if l := r.info("job"); len(l.Holders) != 0 {
		t.Errorf("after a command that was killed: %+v", l)
	}
}

func TestPermitOfLockCommandHasItsMeta(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	r.start("lock", "uploads", "--limit", "2", "--meta", "batch 7", "--", "sleep", "600")
	r.until("the permit", func() bool { return len(r.info("uploads").Holders) == 1 })
	if got := r.info("uploads").Holders[0].Meta; got != "batch 7" {
		t.Errorf("meta = %q", got)
	}
}

// The exit code must be distinct from the command's, and the message must give the reason.
func TestLockErrorsExitWith125AndExplain(t *testing.T) {
	t.Parallel()
	leaderless := clienttest.Start(t, map[string]any{
		"SESSION.OPEN": clienttest.Error(
			"CLUSTERDOWN group a has no leader that can be reached, the request was not applied"),
		"PHONON.REGIONS": l{m{"name", "w", "witness", true}, m{"name", "a", "leader", ""}, m{"name", "b", "leader", "b1"}},
	})
	program := linkPhononctl(t)
	for _, tt := range []struct {
		args     string // ~ stands for an empty argument
		wantText string
	}{
		{"job --limit 0 -- true", "--limit 0: must be at least 1"},
		{"job --limit 2 --shared -- true", "--limit cannot be combined with --shared"},
		{"job --ttl 0 -- true", "--ttl 0s: must be from 1s to 24h"},
		{"job --ttl 30 -- true", "a duration needs a number and a unit"},
		{"job --wait -5s -- true", "--wait -5s: must not be negative"},
		{"job --wait 5s --try -- true", "--try does not wait"},
		{"job --kill-after 1000h -- true", "--kill-after 1000h0m0s is too long"},
		{"~ -- true", `invalid lock name ""`},
		{"job --", "missing command"},
		{"job", "missing command"},
		{"job job -- true", "want one lock name before --, got 2"},
		{"job --colour -- true", "-colour"},
		{"job --try -- true", "the command was not run: the cluster did not reply within 5s; region a has no leader"},
	} {
		args := append([]string{"--addr", leaderless.Addr, "lock"}, strings.Fields(tt.args)...)
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "~", "")
		}
		cmd := exec.Command(program, args...)
		var stderr strings.Builder
		cmd.Stderr = &stderr
		mustSucceed(t, cmd.Start())
		if got := code(cmd); got != supervisor.ExitInternal || !strings.Contains(stderr.String(), tt.wantText) {
			t.Errorf("%s: exit code %d, %s", tt.args, got, stderr.String())
		}
	}
}

// If only one of --ttl and --kill-after is given, the other is derived from it.
func TestLockCommandAdjustsUnsetTimeoutFlag(t *testing.T) {
	for args, want := range map[string][2]time.Duration{
		"":                         {15 * time.Second, 5 * time.Second},
		"--ttl 3s":                 {3 * time.Second, time.Second},
		"--ttl 10m":                {10 * time.Minute, 5 * time.Second},
		"--kill-after 30s":         {90 * time.Second, 30 * time.Second},
		"--kill-after 0s":          {15 * time.Second, 0},
		"--ttl 2s --kill-after 1s": {2 * time.Second, time.Second},
		"--ttl 2s --kill-after 9s": {18 * time.Second, 9 * time.Second},
	} {
		fs := pflag.NewFlagSet("lock", pflag.ContinueOnError)
		f := newLockFlags(fs)
		mustSucceed(t, fs.Parse(strings.Fields(args)))
		if err := f.checkTimes(); err != nil || f.ttl != want[0] || f.killAfter != want[1] {
			t.Errorf("%s: --ttl %v --kill-after %v, %v", args, f.ttl, f.killAfter, err)
		}
	}
}

// info describes a lock. The result is empty if nobody holds the lock.
func (r *lockHarness) info(name string) admin.LockInfo {
	l, _ := r.client.Admin().Lock(r.t.Context(), name)
	return l
}
