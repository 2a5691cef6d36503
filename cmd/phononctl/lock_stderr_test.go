//go:build unix

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"phonond/cmd/phononctl/supervisor"
	"phonond/scripts/harness/proctest"
)

func TestLockKeepsItsExitCodesWhateverReadsStderr(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	quoted := filepath.Join(r.dir, "password")
	mustSucceed(t, os.WriteFile(quoted, []byte(`"any"`), 0o600))
	for _, reader := range []string{"stalled", "exited"} {
		t.Run(reader, func(t *testing.T) {
			t.Parallel()
			r := *r
			r.t = t
			readEnd, stderr := proctest.FullPipe(t)
			if reader == "exited" {
				readEnd.Close()
			}
			start := func(args ...string) *exec.Cmd {
				cmd := exec.Command(r.program, append([]string{"--addr", r.addr, "lock", reader}, args...)...)
				cmd.Stderr = stderr
				mustSucceed(t, cmd.Start())
				t.Cleanup(func() { cmd.Process.Kill() })
				return cmd
			}
			want := func(what string, cmd *exec.Cmd, want int) {
				t.Helper()
				if got := code(cmd); got != want {
					t.Errorf("%s: exit code %d, want %d", what, got, want)
				}
			}

			// A shell cannot be killed by a signal that was ignored when it started.
			want("a command that gets SIGPIPE", start("--", "sh", "-c", "kill -PIPE $$"), 128+int(syscall.SIGPIPE))

			holder := start("--password-file", quoted, "--", "sleep", "600") // it warns before it takes the lock
			r.until("the holder", func() bool { return len(r.info(reader).Holders) == 1 })
			invalid := start("--ttl", "soon", "--", "true")
			want("a lock that is not free", start("--try", "--", "true"), supervisor.ExitTimeout)
			want("an invalid flag", invalid, supervisor.ExitInternal)
			r.force(reader)
			want("a lost lock", holder, supervisor.ExitLost)
		})
	}
}
