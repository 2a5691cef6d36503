package proctest

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
)

// Process is a child process. On Linux the kernel kills it when this process exits for any reason; elsewhere
// the caller must call [Process.Kill].
type Process struct {
	cmd  *exec.Cmd
	done chan struct{} // closed when the process has exited
}

// StartProcess starts a command.
func StartProcess(cmd *exec.Cmd) (*Process, error) {
	p := &Process{cmd: cmd, done: make(chan struct{})}
	cmd.SysProcAttr = killWithParent()
	started := make(chan error)
	go func() {
		// Pdeathsig fires when the thread that started the child exits, so keep this thread until the child has
		// exited.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			cmd.Wait() // the exit status is read from cmd.ProcessState
			close(p.done)
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	return p, nil
}

// UnignoreInterrupts makes child processes react to SIGINT. Shells start background jobs with SIGINT ignored,
// and children would inherit that.
func UnignoreInterrupts() {
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
}

// Pid returns the process id.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Done returns a channel that is closed when the process has exited.
func (p *Process) Done() <-chan struct{} { return p.done }

// Code waits for the process to exit, and returns its exit code, or -1 if a signal killed it.
func (p *Process) Code() int {
	<-p.done
	return p.cmd.ProcessState.ExitCode()
}

// Signal sends a signal to the process.
func (p *Process) Signal(s os.Signal) error { return p.cmd.Process.Signal(s) }

// Terminate sends SIGTERM. It does not wait.
func (p *Process) Terminate() error { return p.Signal(syscall.SIGTERM) }

// Kill sends SIGKILL, and waits for the process to exit.
func (p *Process) Kill() error {
	err := p.cmd.Process.Signal(os.Kill)
	if err != nil && err != os.ErrProcessDone {
		return fmt.Errorf("kill %d: %w", p.Pid(), err)
	}
	<-p.done
	return nil
}
