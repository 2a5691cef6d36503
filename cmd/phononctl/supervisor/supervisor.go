// Package supervisor runs the command of "phononctl lock NAME -- CMD", and makes sure that it does not outlive its
// lock. It handles processes and signals. The lock is its caller's: see [Session], and phononctl's lock.go.
//
// There are two processes. The parent, started by the user, only forwards signals and the exit code. Its child, the
// supervisor, holds the session and runs the command. If the parent is killed, the supervisor terminates the command
// and releases the lock. If the supervisor is killed, the parent terminates the command.
//
//   - supervisor.go: the interface, and the exit codes
//   - run.go: the two processes, and the wait for the lock
//   - child.go: the command's environment, forwarding signals to it, and terminating it
//   - exec.go: finding and starting its program
//   - survivors.go: the processes that keep the lock after the command has exited
//   - descendants_linux.go: finding those processes
package supervisor

import (
	"context"
	"io"
	"os"
	"time"
)

// Exit codes that "lock NAME -- CMD" uses for its own failures. As in shells, a command killed by a signal
// yields 128 plus the signal number.
const (
	ExitLost     = 123 // the lock was lost, so the command was terminated
	ExitTimeout  = 124 // the lock was not acquired in time
	ExitInternal = 125 // phononctl itself failed, for example on an invalid flag
	ExitNoExec   = 126 // the command cannot be executed
	ExitNotFound = 127 // the command does not exist
)

// Exit is an error that sets phononctl's exit code.
type Exit struct {
	Code int
	Text string // may be empty
}

func (e Exit) Error() string { return e.Text }

// ProcessName is the supervisor's process name. It differs from phononctl so that "killall phononctl" leaves
// the supervisor alive to terminate the command.
const ProcessName = "lock-keeper"

// pipeEnv is set only in the supervisor of "lock NAME -- CMD". It holds the file descriptor of a pipe
// that carries signals, one byte each, and that closes when the parent exits.
const pipeEnv = "PHONONCTL_KEEPER_PIPE"

// IsCurrentProcess reports whether this process is the supervisor. It must be called before [Job.Run].
func IsCurrentProcess() bool { return os.Getenv(pipeEnv) != "" }

// Job is a command that runs while its lock is held.
type Job struct {
	Key         string        // the name of the lock
	Command     []string      // the program and its arguments
	KillAfter   time.Duration // from SIGTERM to SIGKILL
	HoldAtLeast time.Duration // from the command's start
	Warnings    io.Writer     // must not block

	// Open opens a session. While its keep-alives fail, the session tells onExpiry when it will expire, and it passes
	// the zero time once they succeed again.
	Open func(ctx context.Context, onExpiry func(time.Time)) (Session, error)
}

// Session holds the lock. [Job.Run] returns the errors of Open and Acquire unchanged.
type Session interface {
	// Acquire waits for the lock.
	Acquire(context.Context) (Grant, error)
	// Release releases the lock. It returns an error only if the lock had already been lost.
	Release(Grant) error
	// ReleaseAfter is like Release, but the lock stays held for the given time, even after Close.
	ReleaseAfter(Grant, time.Duration) error
	// Close ends the session, which releases the lock.
	Close()
}

// Grant is a held lock or semaphore permit.
type Grant interface {
	Token() uint64
	// Context is canceled, with the cause, when the grant is lost.
	Context() context.Context
}
