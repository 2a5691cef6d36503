package proctest

import (
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"syscall"
)

// Process is a program that this process has started. On Linux the kernel kills it when this
// process ends, however that happens. On other systems the caller has to use [Process.Kill].
type Process struct {
	cmd  *exec.Cmd
	done chan struct{} // closed when the process has ended
}

// StartProcess starts a command.
func StartProcess(cmd *exec.Cmd) (*Process, error) {
	p := &Process{cmd: cmd, done: make(chan struct{})}
	cmd.SysProcAttr = killWithParent()
	started := make(chan error)
	go func() {
		// For the kernel, the parent is the thread that started the process. So this thread has to
		// exist until the process has ended.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			cmd.Wait() // ProcessState has the result
			close(p.done)
		}
	}()
	if err := <-started; err != nil {
		return nil, fmt.Errorf("start %s: %w", cmd.Path, err)
	}
	return p, nil
}

// UnignoreInterrupts makes programs that this process starts end at a SIGINT. Otherwise they inherit that this
// process ignores it, as shells have it for programs in the background.
func UnignoreInterrupts() {
	if signal.Ignored(os.Interrupt) {
		signal.Notify(make(chan os.Signal, 1), os.Interrupt)
	}
}

// Pid returns the process id.
func (p *Process) Pid() int { return p.cmd.Process.Pid }

// Done returns a channel that is closed when the process has ended.
func (p *Process) Done() <-chan struct{} { return p.done }

// Code returns the exit code of a process that has ended, -1 if it was killed.
func (p *Process) Code() int {
	<-p.done
	return p.cmd.ProcessState.ExitCode()
}

// Signal sends a signal to the process.
func (p *Process) Signal(s os.Signal) error { return p.cmd.Process.Signal(s) }

// Terminate sends SIGTERM. It does not wait.
func (p *Process) Terminate() error { return p.Signal(syscall.SIGTERM) }

// Kill sends SIGKILL, and waits until the process has ended.
func (p *Process) Kill() error {
	err := p.cmd.Process.Signal(os.Kill)
	if err != nil && err != os.ErrProcessDone {
		return fmt.Errorf("kill %d: %w", p.Pid(), err)
	}
	<-p.done
	return nil
}
