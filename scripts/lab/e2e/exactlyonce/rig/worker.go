//go:build unix

package rig

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
)

var (
	// ErrHung is wrapped by the error for a worker that has not replied or exited in time.
	ErrHung = errors.New("no reply")
	// ErrExited is wrapped by the error for a worker that has exited instead of replying.
	ErrExited = errors.New("exited")
)

// WorkerOptions say how to treat a worker's process.
type WorkerOptions struct {
	Name    string
	Timeout time.Duration // for a reply, and for the exit
	// Notice, if set, sees each line of the output, and reports whether it has dealt with it. Other lines are replies.
	Notice func(line string) bool
	// OnExit, if set, gets the exit code after the last line, and before anyone else learns of the exit.
	OnExit func(code int)
}

// Worker is a process that reads commands and prints replies, one per line.
type Worker struct {
	opts    WorkerOptions
	process *proctest.Process
	stdin   *os.File
	replies chan string   // closed after gone
	gone    chan struct{} // closed when the process has exited and its output has been read
	killed  chan struct{} // closed by Kill, after which replies may be dropped
	killing sync.Once
}

// StartWorker starts a command from [Program.Command].
func StartWorker(cmd *exec.Cmd, o WorkerOptions) (*Worker, error) {
	in, stdin, err1 := os.Pipe()
	stdout, out, err2 := os.Pipe()
	defer in.Close()
	defer out.Close()
	w := &Worker{
		opts:    o,
		stdin:   stdin,
		replies: make(chan string, 1),
		gone:    make(chan struct{}),
		killed:  make(chan struct{}),
	}
	err := errors.Join(err1, err2)
	if err == nil {
		cmd.Stdin = in
		cmd.Stdout = out
		w.process, err = proctest.StartProcess(cmd)
	}
	if err != nil {
		stdin.Close()
		stdout.Close()
		return nil, err
	}
	go w.read(stdout)
	return w, nil
}

func (w *Worker) read(stdout *os.File) {
	defer close(w.replies)
	defer close(w.gone)
	defer w.stdin.Close()
	defer stdout.Close()
	for in := bufio.NewReader(stdout); ; {
		line, err := in.ReadString('\n')
		if err != nil {
			break
		}
		line = strings.TrimSuffix(line, "\n")
		if w.opts.Notice != nil && w.opts.Notice(line) {
			continue
		}
		select {
		case w.replies <- line:
		case <-w.killed:
		}
	}
	code := w.process.Code()
	if w.opts.OnExit != nil {
		w.opts.OnExit(code)
	}
}

// Send writes a line to the worker. If that has exited, [Worker.Reply] says so.
func (w *Worker) Send(words ...string) { fmt.Fprintln(w.stdin, strings.Join(words, " ")) }

// Reply waits for the next reply. request is for the error's text. Its errors are [proctest.Final].
func (w *Worker) Reply(ctx context.Context, request string) (string, error) {
	select {
	case reply, ok := <-w.replies:
		if !ok {
			return "", proctest.Final(fmt.Errorf("%s %w with code %d", w.opts.Name, ErrExited, w.process.Code()))
		}
		return reply, nil
	case <-time.After(w.opts.Timeout):
		return "", proctest.Final(fmt.Errorf("%w from %s to %.40q", ErrHung, w.opts.Name, request))
	case <-ctx.Done():
		return "", proctest.Final(ctx.Err())
	}
}

// Ask sends a command, and returns the reply.
func (w *Worker) Ask(ctx context.Context, words ...string) (string, error) {
	w.Send(words...)
	return w.Reply(ctx, strings.Join(words, " "))
}

// CloseInput ends the worker's input.
func (w *Worker) CloseInput() error { return w.stdin.Close() }

// String returns the worker's name.
func (w *Worker) String() string { return w.opts.Name }

// Pid returns the process ID.
func (w *Worker) Pid() int { return w.process.Pid() }

// Signal sends a signal to the process.
func (w *Worker) Signal(s os.Signal) error { return w.process.Signal(s) }

// Exited reports whether the process has exited, and its output has been read.
func (w *Worker) Exited() bool {
	select {
	case <-w.gone:
		return true
	default:
		return false
	}
}

// AwaitExit waits until [Worker.Exited], and fails unless the exit code is want.
func (w *Worker) AwaitExit(ctx context.Context, want int) error {
	select {
	case <-w.gone:
	case <-time.After(w.opts.Timeout):
		return fmt.Errorf("%w from %s: it does not exit", ErrHung, w.opts.Name)
	case <-ctx.Done():
		return ctx.Err()
	}
	if code := w.process.Code(); code != want {
		return fmt.Errorf("%s has exited with code %d, want %d", w.opts.Name, code, want)
	}
	return nil
}

// Kill sends SIGKILL, and waits until [Worker.Exited].
func (w *Worker) Kill() error {
	w.killing.Do(func() { close(w.killed) })
	if err := w.process.Kill(); err != nil {
		return err
	}
	<-w.gone
	return nil
}
