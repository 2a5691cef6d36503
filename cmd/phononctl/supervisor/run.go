//go:build unix

package supervisor

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime/debug"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// forwarded returns the signals to forward to the command. It omits those that were ignored at startup, for
// example under nohup.
func forwarded() (list []os.Signal) {
	all := []os.Signal{
		syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2,
	}
	for _, s := range all {
		if !signal.Ignored(s) {
			list = append(list, s)
		}
	}
	return list
}

// Run runs the command under the lock. In the parent it starts the supervisor, with this process's arguments, so
// that it arrives here too and does the work.
func (j *Job) Run(ctx context.Context) error {
	fd, err := strconv.Atoi(os.Getenv(pipeEnv))
	if err != nil {
		return runSupervisor()
	}
	os.Unsetenv(pipeEnv)
	syscall.CloseOnExec(fd)
	return j.supervise(ctx, receive(os.NewFile(uintptr(fd), "pipe")))
}

// runSupervisor re-executes this binary as the supervisor and waits for it to exit.
func runSupervisor() error {
	program, err := os.Executable()
	if err != nil {
		return Exit{Code: ExitInternal, Text: err.Error()}
	}
	r, w, err := os.Pipe()
	if err != nil {
		return Exit{Code: ExitInternal, Text: err.Error()}
	}

	signals := make(chan os.Signal, 8)
	signal.Notify(signals, forwarded()...)
	adoptOrphans()

	// Keep the pipe's descriptor number: ExtraFiles would use 3, which the command may need to inherit.
	fd := int(r.Fd())
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0); err != nil {
		return Exit{Code: ExitInternal, Text: err.Error()}
	}
	supervisor := exec.Command(program, os.Args[1:]...)
	supervisor.Args[0] = ProcessName
	supervisor.Stdin = os.Stdin
	supervisor.Stdout = os.Stdout
	supervisor.Stderr = os.Stderr
	supervisor.Env = append(os.Environ(), pipeEnv+"="+strconv.Itoa(fd))
	if err := supervisor.Start(); err != nil {
		return Exit{Code: ExitInternal, Text: err.Error()}
	}
	r.Close()

	var interrupted atomic.Bool
	go func() {
		for s := range signals {
			interrupted.Store(interrupted.Load() || s == syscall.SIGINT)
			w.Write([]byte{byte(s.(syscall.Signal))})
		}
	}()

	// As the first process of a container, this one also inherits the orphans of others, such as health checks.
	ended := make(chan syscall.WaitStatus, 1)
	go reap(supervisor.Process.Pid, ended)
	status, known := <-ended
	if !known {
		return Exit{Code: ExitInternal, Text: "the exit status of the lock supervisor is lost"}
	}

	if interrupted.Load() && status.ExitStatus() == 128+int(syscall.SIGINT) {
		signal.Reset(syscall.SIGINT) // die by the signal itself, or a calling shell loop would continue
		syscall.Kill(os.Getpid(), syscall.SIGINT)
		time.Sleep(time.Second)
	}
	if !status.Signaled() {
		return exitError(status)
	}

	for killOrphans() {
		time.Sleep(killPause)
	}
	return Exit{
		Code: ExitLost,
		Text: fmt.Sprintf("the lock supervisor was killed (%v), so the command was terminated", status.Signal()),
	}
}

// receive returns the signals sent through the pipe. The channel is closed when the parent exits.
func receive(pipe *os.File) <-chan os.Signal {
	signals := make(chan os.Signal)
	go func() {
		defer close(signals)
		b := make([]byte, 1)
		for {
			if _, err := pipe.Read(b); err != nil {
				return
			}
			signals <- syscall.Signal(b[0])
		}
	}()
	return signals
}

// supervise is the supervisor's main function: it waits for the lock and runs the command. A signal aborts the
// wait.
func (j *Job) supervise(ctx context.Context, signals <-chan os.Signal) error {
	// Survive direct delivery: the signals to act on arrive through the pipe, and a terminal would duplicate them.
	signal.Notify(make(chan os.Signal, 1), forwarded()...)
	rename(ProcessName)
	// A panic then kills the supervisor with a signal, which makes the parent terminate the command.
	debug.SetTraceback("crash")
	defer signal.Ignore(syscall.SIGTTOU) // so that the supervisor can print an error from the background

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		session Session
		l       Grant
		err     error
	}
	answered := make(chan answer, 1)
	d := make(expiryChan, 1)
	go func() {
		session, err := j.Open(ctx, d.set)
		var l Grant
		if err == nil {
			l, err = session.Acquire(ctx)
		}
		answered <- answer{session: session, l: l, err: err}
	}()

	var abortedBy os.Signal
	for {
		select {
		case s, more := <-signals:
			abortedBy = s
			if !more { // the parent has exited
				abortedBy = syscall.SIGKILL
				signals = nil
			}
			cancel()
		case got := <-answered:
			if got.session != nil {
				defer got.session.Close() // closing the session releases the lock
			}
			switch {
			case abortedBy != nil:
				return Exit{Code: 128 + int(abortedBy.(syscall.Signal))}
			case got.err != nil:
				return got.err
			}
			return j.runChild(got.session, got.l, signals, d)
		}
	}
}

// expiryChan holds the time at which a session with failing keep-alives will expire, or zero once one
// succeeds. It keeps only the latest value, so that an outage during the wait for the lock cannot terminate a
// command started later.
type expiryChan chan time.Time

func (d expiryChan) set(end time.Time) {
	select {
	case <-d:
	default:
	}
	d <- end
}

// exitError converts a wait status to an Exit error, or nil for success.
func exitError(status syscall.WaitStatus) error {
	switch {
	case status.Signaled():
		return Exit{Code: 128 + int(status.Signal())}
	case status.ExitStatus() != 0:
		return Exit{Code: status.ExitStatus()}
	}
	return nil
}
