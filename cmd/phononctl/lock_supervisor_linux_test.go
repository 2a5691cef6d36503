package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"phonond/cmd/phononctl/supervisor"
)

// processTree is a shell script that starts three children: one in its process group, one in a new session, and
// one that ignores SIGTERM. All four write their pids.
const processTree = `
up() { echo $$ >> "$DIR/pids"; while :; do sleep 0.05; done; }
case $1 in
plain) up ;;
deaf) trap '' TERM; up ;;
*) sh "$0" plain & setsid sh "$0" plain & sh "$0" deaf & up ;;
esac
`

// startProcessTree runs processTree under a lock, through start, and returns the pids.
func (r *lockHarness) startProcessTree(start func(script string)) (pids []int) {
	r.t.Helper()
	script, list := filepath.Join(r.dir, "family.sh"), filepath.Join(r.dir, "pids")
	os.Remove(list)
	mustSucceed(r.t, os.WriteFile(script, []byte(processTree), 0o600))
	start("DIR=" + r.dir + " " + r.program + " --addr " + r.addr + " lock family --ttl 6s --kill-after 500ms -- sh " + script)
	r.until("the family", func() bool { return len(strings.Fields(r.readWords("pids"))) == 4 })
	for word := range strings.FieldsSeq(r.readWords("pids")) {
		pid, err := strconv.Atoi(word)
		mustSucceed(r.t, err)
		r.t.Cleanup(func() {
			if alive(pid) {
				syscall.Kill(pid, syscall.SIGKILL)
			}
		})
		pids = append(pids, pid)
	}
	return pids
}

// shell runs a shell command without a terminal.
func (r *lockHarness) shell(script string) {
	r.t.Helper()
	cmd := exec.Command("sh", "-c", script)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	mustSucceed(r.t, cmd.Start())
	r.t.Cleanup(func() { cmd.Process.Kill(); cmd.Wait() })
}

// kill kills the named process that runs processTree.
func (r *lockHarness) kill(name string) {
	r.t.Helper()
	lines, err := filepath.Glob("/proc/[0-9]*/cmdline")
	mustSucceed(r.t, err)
	for _, path := range lines {
		line, _ := os.ReadFile(path)
		words := strings.Split(string(line), "\x00")
		if filepath.Base(words[0]) == name &&
			strings.HasSuffix(string(line), "\x00"+filepath.Join(r.dir, "family.sh")+"\x00") {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
			mustSucceed(r.t, syscall.Kill(pid, syscall.SIGKILL))
			return
		}
	}
	r.t.Fatal("there is no ", name)
}

//test:long
func TestLockLossKillsAllDescendantProcesses(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	t.Parallel()
	shared := newLockHarness(t)
	for name, end := range map[string]func(*lockHarness){
		"phononctl killed":  func(r *lockHarness) { r.kill("phononctl") },
		"supervisor killed": func(r *lockHarness) { r.kill(supervisor.ProcessName) },
		"forced release":    func(r *lockHarness) { r.force("family") },
	} {
		for _, terminal := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, terminal %v", name, terminal), func(t *testing.T) {
				r := *shared
				r.t = t
				start := r.shell
				if terminal {
					term := r.openTerminal()
					start = func(script string) { term.send(script + "\n") }
				}
				pids := r.startProcessTree(start)
				end(&r)
				if name == "forced release" { // the processes must exit after --kill-after, even if no other client takes the lock
					r.until("all to end", func() bool { return !slices.ContainsFunc(pids, alive) })
				}
				if got := code(r.start("lock", "family", "--", "true")); got != 0 {
					t.Errorf("the next holder: exit code %d", got)
				}
				if slices.ContainsFunc(pids, alive) {
					t.Error("a descendant of the command is still running under the next holder")
				}
			})
		}
	}
}

// slowToStop is a script whose foreground program outlives it after SIGTERM, until the file "stop" exists. It also
// starts a daemon. All three write their pids.
const slowToStop = `
echo $$ > script
setsid sh -c 'echo $$ > daemon; exec sleep 600' &
sh -c 'trap "" TERM; echo $$ > program; until test -e stop; do sleep 0.05; done'
echo finished
`

// pid waits until a process has written its pid to a file, and kills that process when the test ends.
func (r *lockHarness) pid(file string) int {
	r.t.Helper()
	r.until("the file "+file, func() bool { return r.readWords(file) != "" })
	pid, err := strconv.Atoi(r.readWords(file))
	mustSucceed(r.t, err)
	r.t.Cleanup(func() {
		if alive(pid) {
			syscall.Kill(pid, syscall.SIGKILL)
		}
	})
	return pid
}

// startScript runs a shell script in the test's directory, under the lock "job".
func (r *lockHarness) startScript(script string, stderr *os.File) *exec.Cmd {
	r.t.Helper()
	job := exec.Command(r.program, "--addr", r.addr, "lock", "job", "--kill-after", "100ms", "--", "sh", "-c", script)
	job.Dir, job.Stderr = r.dir, stderr
	job.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	mustSucceed(r.t, job.Start())
	r.t.Cleanup(func() { job.Process.Kill() })
	return job
}

// stderrFile creates the file that untilWarnedOf reads.
func (r *lockHarness) stderrFile() *os.File {
	r.t.Helper()
	file, err := os.Create(filepath.Join(r.dir, "stderr"))
	mustSucceed(r.t, err)
	r.t.Cleanup(func() { file.Close() })
	return file
}

// untilWarnedOf waits for the warning that a process keeps the lock.
func (r *lockHarness) untilWarnedOf(pid int) {
	r.t.Helper()
	warning := regexp.MustCompile(fmt.Sprintf(`job stays locked .* kill.* %d\b`, pid))
	r.until("the warning", func() bool { return warning.MatchString(r.readWords("stderr")) })
}

func TestLockIsHeldUntilASignalledJobHasShutDown(t *testing.T) {
	t.Parallel()
	shared := newLockHarness(t)
	for _, target := range []string{"phononctl", "script"} {
		t.Run(target, func(t *testing.T) {
			r := *shared
			r.t, r.dir = t, t.TempDir()
			job := r.startScript(slowToStop, r.stderrFile())
			pids := map[string]int{"phononctl": job.Process.Pid, "script": r.pid("script")}
			daemon, program := r.pid("daemon"), r.pid("program")

			mustSucceed(t, syscall.Kill(pids[target], syscall.SIGTERM))
			r.untilWarnedOf(program)
			if got := code(r.start("lock", "job", "--try", "--", "true")); got != supervisor.ExitTimeout || !alive(program) {
				t.Errorf("the next job: exit code %d, want %d; the program runs: %v", got, supervisor.ExitTimeout, alive(program))
			}
			mustSucceed(t, os.WriteFile(filepath.Join(r.dir, "stop"), nil, 0o600))
			if got := code(job); got != 128+int(syscall.SIGTERM) || !alive(daemon) {
				t.Errorf("exit code %d; the daemon runs: %v", got, alive(daemon))
			}
		})
	}
}

// exitsAtOnce is a script that handles SIGTERM by exiting, and leaves a program running.
const exitsAtOnce = `trap 'exit 1' TERM; echo $PPID > keeper; echo $$ > script; sleep 600 & echo $! > program; wait`

func TestLockIsHeldIfTheJobExitsBeforeItsSignalIsRelayed(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	job := r.startScript(exitsAtOnce, r.stderrFile())
	script, program := r.pid("script"), r.pid("program")
	mustSucceed(t, syscall.Kill(script, syscall.SIGTERM))
	r.until("the script to exit", func() bool { return !alive(script) })
	mustSucceed(t, job.Process.Signal(syscall.SIGINT)) // which the program ignores
	r.untilWarnedOf(program)
}

func TestLockIsHeldAfterASignalToTheSupervisorAndTheJob(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	r.startScript(exitsAtOnce, r.stderrFile())
	program := r.pid("program")
	mustSucceed(t, syscall.Kill(r.pid("keeper"), syscall.SIGTERM))
	mustSucceed(t, syscall.Kill(r.pid("script"), syscall.SIGTERM))
	r.untilWarnedOf(program)
}

func TestProcessThatASurvivorLeavesBehindKeepsTheLock(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	job := r.startScript(`sh -c 'trap "" TERM; echo $$ > program; until test -e stop; do sleep 0.05; done
		sleep 600 & echo $! > cleanup'; echo finished`, r.stderrFile())
	program := r.pid("program")
	mustSucceed(t, job.Process.Signal(syscall.SIGTERM))
	r.untilWarnedOf(program)
	mustSucceed(t, os.WriteFile(filepath.Join(r.dir, "stop"), nil, 0o600))
	r.pid("cleanup")
	if got := code(r.start("lock", "job", "--wait", "500ms", "--", "true")); got != supervisor.ExitTimeout {
		t.Errorf("the next job: exit code %d, want %d", got, supervisor.ExitTimeout)
	}
}

func TestSurvivorsAreSupervisedIfStderrIsClosedOrFull(t *testing.T) {
	t.Parallel()
	for name, spoil := range map[string]func(reader, writer *os.File){
		"closed": func(reader, _ *os.File) { reader.Close() },
		"full": func(_, writer *os.File) {
			size, _ := unix.FcntlInt(writer.Fd(), unix.F_GETPIPE_SZ, 0)
			writer.Write(make([]byte, size))
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newLockHarness(t)
			reader, writer, err := os.Pipe()
			mustSucceed(t, err)
			defer reader.Close()
			defer writer.Close()
			spoil(reader, writer)
			job := r.startScript(exitsAtOnce, writer)
			program := r.pid("program")
			mustSucceed(t, job.Process.Signal(syscall.SIGINT))
			// The warning is due while the next job waits.
			if got := code(r.start("lock", "job", "--wait", "1s", "--", "true")); got != supervisor.ExitTimeout ||
				!alive(program) {
				t.Fatalf("the next job: exit code %d, want %d; the program runs: %v", got, supervisor.ExitTimeout, alive(program))
			}
			r.force("job")
			r.until("the program to be terminated", func() bool { return !alive(program) })
		})
	}
}

func TestBackgroundProcessOfAFinishedJobDoesNotKeepTheLock(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	for _, want := range []int{3, 128 + int(syscall.SIGTERM)} {
		r.dir = t.TempDir()
		job := r.startScript(fmt.Sprint("sleep 600 & echo $! > background; exit ", want), r.stderrFile())
		r.wantFinishedBeside(job, r.pid("background"), want)
	}
}

func TestBackgroundProcessStartedAfterAHandledSignalDoesNotKeepTheLock(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	job := r.startScript(`trap 'go=1' INT; echo $$ > script; until test "$go"; do sleep 0.05; done
		sleep 600 & echo $! > background`, r.stderrFile())
	r.pid("script")
	mustSucceed(t, job.Process.Signal(syscall.SIGINT))
	r.wantFinishedBeside(job, r.pid("background"), 0)
}

// wantFinishedBeside checks that a job releases its lock and exits with a code, while a background process lives on.
func (r *lockHarness) wantFinishedBeside(job *exec.Cmd, background, want int) {
	r.t.Helper()
	r.until("phononctl to exit", func() bool { return !alive(job.Process.Pid) })
	got, next := code(job), code(r.start("lock", "job", "--try", "--", "true"))
	if got != want || next != 0 || !alive(background) {
		r.t.Errorf("exit codes %d and %d, want %d and 0; the process runs: %v", got, next, want, alive(background))
	}
}

func TestRepeatedInterruptTerminatesBackgroundProcessesOfAJob(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	job := r.start("lock", "job", "--", "sh", "-c", "sleep 600 & echo $! > "+r.dir+"/background; wait")
	background := r.pid("background")
	r.until("the background process to end", func() bool {
		job.Process.Signal(syscall.SIGINT)
		return !alive(background)
	})
	r.until("phononctl to exit", func() bool { return !alive(job.Process.Pid) })
	job.Wait()
}

// The command can read from the terminal, and ctrl-C and ctrl-Z reach it.
func TestLockedCommandGetsTerminalInputAndSignals(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	t.Parallel()
	r := newLockHarness(t)
	term := r.openTerminal()
	held := func() bool {
		l, err := r.client.Admin().Lock(context.Background(), "job")
		return err == nil && len(l.Holders) == 1
	}
	term.send("$P lock job --ttl 4s -- cat\n")
	r.until("the lock", held)
	term.send("one\n")
	term.expect(`one\r\none\r\n`)
	term.send("\x1a") // ctrl-Z
	term.expect(`Stopped[^\n]*\n`)
	term.expect("ready> ")
	r.until("the lock to outlive its TTL while the job is stopped", func() bool {
		l, err := r.client.Admin().Lock(context.Background(), "job")
		return err == nil && len(l.Holders) == 1 && l.Holders[0].HeldMs > (6*time.Second).Milliseconds()
	})
	term.send("fg\n")
	term.expect(`-- cat\r\n`)
	term.send("two\n")
	term.expect(`two\r\ntwo\r\n`)
	term.send("\x03") // ctrl-C
	term.expect("ready> ")
	term.send("echo code $?\n")
	if got := term.expect(`code (\d+)\r`); got != "130" {
		t.Errorf("after ctrl-C: exit code %s", got)
	}
	// ctrl-C also ends a shell loop around phononctl.
	term.send("for i in 1 2; do $P lock job -- sh -c 'echo turn $((1 + 1)); exec cat'; done\n")
	term.expect("turn 2")
	term.send("\x03")
	term.expect("ready> ")
	// Another command of the same pipeline can read from the terminal, too.
	term.send("echo three | $P lock job -- cat | { cat; read line < /dev/tty; echo got $line; }\n")
	term.expect(`three\r\n`)
	term.send("four\n")
	term.expect(`got four\r\n`)
}

func TestLockStartsItsCommandAsExecvpDoes(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	for name, file := range map[string]struct {
		text string
		mode os.FileMode
	}{
		"plain":        {`exit "$1"`, 0o700},
		"bin/job":      {"#!/bin/sh\nexit \"$1\"", 0o700},
		"bin/bare":     {`exit "$1"`, 0o700},
		"denied/job":   {"exit 1", 0o600},
		"denied/other": {"exit 1", 0o600},
	} {
		path := filepath.Join(r.dir, name)
		mustSucceed(t, os.MkdirAll(filepath.Dir(path), 0o700))
		// A child writes the file. A descriptor in this process could leak into a fork, and make the file busy.
		write := exec.Command("sh", "-c", `printf '%s\n' "$1" >"$0"`, path, file.text)
		mustSucceed(t, errors.Join(write.Run(), os.Chmod(path, file.mode)))
	}
	for _, tt := range []struct {
		env, command string
		want         int
	}{
		{"PATH=/bin", "./plain", 7},
		{"PATH=bin", "job", 7},
		{"PATH=bin", "bare", 7},
		{"PATH=/bin:", "plain", 7},
		{"PATH=denied:plain:bin", "job", 7},
		{"PATH=denied", "other", supervisor.ExitNoExec},
		{"PATH=/bin", "./bin", supervisor.ExitNoExec},
		{"PATH=bin", "plain", supervisor.ExitNotFound},
		{"OTHER=1", "true", 0},
	} {
		job := exec.Command(r.program, "--config", "none", "--addr", r.addr, "lock", "job", "--", tt.command, "7")
		job.Dir, job.Env = r.dir, []string{tt.env}
		if out, _ := job.CombinedOutput(); job.ProcessState.ExitCode() != tt.want {
			t.Errorf("%s %s: exit code %d, want %d\n%s", tt.env, tt.command, job.ProcessState.ExitCode(), tt.want, out)
		}
	}
}

// A child that phononctl has not started stands for an orphan that a container's first process inherits.
func TestLockReapsChildrenThatItHasNotStarted(t *testing.T) {
	t.Parallel()
	r := newLockHarness(t)
	const script = `sleep 600 & echo $! > other; exec "$@" lock job -- sh -c 'echo $$ > job; exec sleep 600'`
	job := exec.Command("sh", "-c", script, "sh", r.program, "--addr", r.addr)
	job.Dir = r.dir
	mustSucceed(t, job.Start())
	t.Cleanup(func() { job.Process.Kill(); job.Wait() })
	r.pid("job")
	other := r.pid("other")
	mustSucceed(t, syscall.Kill(other, syscall.SIGKILL))
	r.until("the zombie to be reaped", func() bool { return syscall.Kill(other, 0) != nil })
}
