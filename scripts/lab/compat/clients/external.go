package clients

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// program returns a suite that runs a script in another language.
func program(interpreter, path string) func(context.Context, *report) error {
	return func(ctx context.Context, r *report) error {
		return r.execute(ctx, interpreter, filepath.Join(r.programs, path))
	}
}

// execute runs an external suite with the node addresses as its last arguments. The suite prints "ok" and a
// name for each passed check. At the first failure it prints the reason, and exits with a non-zero status.
func (r *report) execute(ctx context.Context, command ...string) error {
	return r.follow(ctx, exec.CommandContext(ctx, command[0], append(command[1:], r.nodes...)...), nil)
}

// follow runs the command of an external suite. If the suite prints a key of requests, follow calls that function.
func (r *report) follow(ctx context.Context, cmd *exec.Cmd, requests map[string]func() error) error {
	cmd.WaitDelay = time.Second // bounds the wait for orphaned grandchildren
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	passed := 0
	for lines := bufio.NewScanner(out); lines.Scan(); {
		line := lines.Text()
		if check, ok := strings.CutPrefix(line, "ok "); ok {
			r.ok(check)
			passed++
		} else if request := requests[line]; request != nil {
			if err := request(); err != nil {
				return errors.Join(fmt.Errorf("%s: %w", line, err), cmd.Process.Kill(), cmd.Wait())
			}
		} else {
			fmt.Println(line)
		}
	}
	if err := cmd.Wait(); err != nil {
		return errors.Join(err, ctx.Err())
	}
	if passed == 0 {
		return fmt.Errorf("%s reported no passed check", cmd)
	}
	return nil
}

// useHiredis compiles a program that uses hiredis, and runs it.
func useHiredis(ctx context.Context, r *report) error {
	binary := filepath.Join(r.dir, "hiredis")
	compile := exec.CommandContext(ctx, "cc", "-Wall", "-Wextra", "-Werror", "-o", binary,
		filepath.Join(r.programs, "c/hiredis.c"), "-lhiredis")
	if err := proctest.Run(compile); err != nil {
		return err
	}
	return r.execute(ctx, binary)
}

// phononPython is the directory of phonond's package for Python.
func (r *report) phononPython() string { return filepath.Join(r.programs, "../../../../client/python") }

// usePhononPython runs the tests of the package, and checks its types and style.
//
// The exhaustive tests do not depend on the topology, so they run beside the others. The other tests mostly sleep, so
// with -short two workers share them, each with its own cluster.
func usePhononPython(ctx context.Context, r *report) error {
	exhaustive := make(chan error, 1)
	go func() { exhaustive <- r.pytestExhaustive(ctx) }()
	nodes, workers := r.nodes, "0"
	if r.short {
		nodes, workers = nil, "2"
	}
	err := r.pytest(ctx, "not exhaustive", nodes, "/usr/bin/python3", "-m", "pytest", "-n", workers)
	return errors.Join(err, <-exhaustive)
}

// pytestExhaustive runs the exhaustive tests on a cluster of their own. They are niced, because the other suites have
// time limits. Their cluster must not inherit that: on a busy machine, it would not answer within their timeout.
func (r *report) pytestExhaustive(ctx context.Context) error {
	dev, err := proctest.StartDev(ctx, r.program, r.dir, "--topology", "a=1,b=1")
	if err != nil {
		return err
	}
	defer dev.Stop()
	return r.pytest(ctx, "exhaustive", []string{dev.Addr(0), dev.Addr(1)}, "nice", "/usr/bin/python3", "-m", "pytest")
}

// pytest runs the package's tests that match a marker expression. Without nodes, they start a cluster.
func (r *report) pytest(ctx context.Context, markers string, nodes []string, command ...string) error {
	cmd := exec.CommandContext(ctx, command[0], append(command[1:], "-v", "-m", markers)...)
	cmd.Dir = r.phononPython()
	cmd.Env = append(os.Environ(), "PHONOND_NODES="+strings.Join(nodes, " "))
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // the last test that pytest names hangs
	cmd.WaitDelay = checkTimeout
	out, err := cmd.CombinedOutput() // its unfinished lines would mix with those of the other suites
	fmt.Printf("%s", out)
	if err != nil {
		return errors.Join(fmt.Errorf("pytest -m %q: %w", markers, err), ctx.Err())
	}
	r.ok("the tests that are " + markers)
	return nil
}

// phononProgram returns the command for one of the Python package's test programs.
func phononProgram(dir, name string, args ...string) *exec.Cmd {
	cmd := exec.Command("/usr/bin/python3", append([]string{filepath.Join(dir, "tests/programs", name)}, args...)...)
	cmd.Env = append(os.Environ(), "PYTHONPATH="+dir)
	return cmd
}

// phononLocker is a lock client that uses phonond's Python package with its default settings.
type phononLocker struct {
	plainPython
	healthy, key string
}

func newPhononLocker(_ context.Context, h *hungNode, addrs []string, key string) (locker, error) {
	s, err := startSubprocess(phononProgram(h.phononPython, "locker.py", key, strings.Join(addrs, ",")))
	return phononLocker{plainPython: plainPython{s}, healthy: h.healthy, key: key}, err
}

func (p phononLocker) waiting() bool { return hasWaiters(p.healthy, p.key) }
