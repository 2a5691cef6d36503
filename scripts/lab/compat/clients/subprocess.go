package clients

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
)

// outputTimeout is how long a tool may take to print something.
const outputTimeout = 20 * time.Second

// tool returns the command that runs a Redis tool against the node.
func (r *report) tool(ctx context.Context, name string, args ...string) *exec.Cmd {
	host, port, _ := strings.Cut(r.node(), ":")
	return exec.CommandContext(ctx, name, append([]string{"-h", host, "-p", port}, args...)...)
}

// cli runs redis-cli and returns its output.
func (r *report) cli(ctx context.Context, stdin string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, outputTimeout)
	defer cancel()
	cmd := r.tool(ctx, "redis-cli", args...)
	cmd.Stdin = strings.NewReader(stdin)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("redis-cli %s: %w\n%.2000s", strings.Join(args, " "), err, out)
	}
	return string(out), err
}

// prints checks that the output of redis-cli contains want.
func (r *report) prints(ctx context.Context, want, stdin string, args ...string) error {
	out, err := r.cli(ctx, stdin, args...)
	if err == nil && !strings.Contains(out, want) {
		err = fmt.Errorf("redis-cli %s does not print %q:\n%.2000s", strings.Join(args, " "), want, out)
	}
	return err
}

// subprocess is a running process whose output is matched against patterns.
type subprocess struct {
	process *proctest.Process
	stdin   io.WriteCloser

	mu   sync.Mutex
	read int // how much of out was already matched
	out  strings.Builder
}

// startSubprocess starts a program. The caller has to stop it with end.
func startSubprocess(cmd *exec.Cmd) (s *subprocess, err error) {
	s = &subprocess{}
	s.stdin, err = cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	cmd.Stdout = s
	cmd.Stderr = s
	s.process, err = proctest.StartProcess(cmd)
	return s, err
}

func (s *subprocess) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.Write(b)
}

// output returns all that the program has printed.
func (s *subprocess) output() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.out.String()
}

// typeLine writes a line to the program's input.
func (s *subprocess) typeLine(line string) error {
	_, err := io.WriteString(s.stdin, line+"\r")
	return err
}

// expect waits until the output after the previous match matches pattern.
func (s *subprocess) expect(ctx context.Context, pattern string) error {
	re := regexp.MustCompile(pattern)
	return proctest.Within(ctx, outputTimeout, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		if at := re.FindStringIndex(s.out.String()[s.read:]); at != nil {
			s.read += at[1]
			return nil
		}
		return fmt.Errorf("pattern %q not found in output:\n%.2000s", pattern, s.out.String()[s.read:])
	})
}

// awaitExit waits for the process to exit.
func (s *subprocess) awaitExit() error {
	select {
	case <-s.process.Done():
		return nil
	case <-time.After(outputTimeout):
		return errors.New("the process did not exit")
	}
}

// end kills the process if it is still running.
func (s *subprocess) end() { s.process.Kill() }
