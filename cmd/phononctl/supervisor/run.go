//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime/debug"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"phonond/client"
)

// "lock NAME -- CMD" uses two processes. The parent, started by the user, only forwards signals and the exit
// code. Its child, the supervisor, holds the session and runs the command. If the parent is killed, the
// supervisor terminates the command and releases the lock. If the supervisor is killed, the parent terminates
// the command.

// supervisorName is the supervisor's process name. It differs from phononctl so that "killall phononctl" leaves
// the supervisor alive to terminate the command.
const supervisorName = "lock-keeper"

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

// tryTimeout bounds how long --try waits for a reply. It is longer than a leader election.
const tryTimeout = 5 * time.Second

// runLocked runs the command under the lock. In the parent it starts the supervisor; in the supervisor it does
// the work.
func runLocked(ctx context.Context, j *lockJob) error {
	fd, err := strconv.Atoi(os.Getenv(supervisorPipeEnv))
	if err != nil {
		return runSupervisor()
	}
	os.Unsetenv(supervisorPipeEnv)
	syscall.CloseOnExec(fd)
	return j.supervise(ctx, receive(os.NewFile(uintptr(fd), "pipe")))
}

// runSupervisor re-executes this binary as the supervisor and waits for it to exit.
func runSupervisor() error {
	program, err := os.Executable()
	if err != nil {
		return exitCode{code: exitInternal, text: err.Error()}
	}
	r, w, err := os.Pipe()
	if err != nil {
		return exitCode{code: exitInternal, text: err.Error()}
	}

	signals := make(chan os.Signal, 8)
	signal.Notify(signals, forwarded()...)
	adoptOrphans()

	// Keep the pipe's descriptor number: ExtraFiles would use 3, which the command may need to inherit.
	fd := int(r.Fd())
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0); err != nil {
		return exitCode{code: exitInternal, text: err.Error()}
	}
	supervisor := exec.Command(program, os.Args[1:]...)
	supervisor.Args[0] = supervisorName
	supervisor.Stdin = os.Stdin
	supervisor.Stdout = os.Stdout
	supervisor.Stderr = os.Stderr
	supervisor.Env = append(os.Environ(), supervisorPipeEnv+"="+strconv.Itoa(fd))
	if err := supervisor.Start(); err != nil {
		return exitCode{code: exitInternal, text: err.Error()}
	}
	r.Close()

	var interrupted atomic.Bool
	go func() {
		for s := range signals {
			interrupted.Store(interrupted.Load() || s == syscall.SIGINT)
			w.Write([]byte{byte(s.(syscall.Signal))})
		}
	}()
	supervisor.Wait()

	status := supervisor.ProcessState.Sys().(syscall.WaitStatus)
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
	return exitCode{
		code: exitLost,
		text: fmt.Sprintf("the lock supervisor was killed (%v), so the command was terminated", status.Signal()),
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
func (j *lockJob) supervise(ctx context.Context, signals <-chan os.Signal) error {
	// Survive direct delivery: the signals to act on arrive through the pipe, and a terminal would duplicate them.
	signal.Notify(make(chan os.Signal, 1), forwarded()...)
	rename(supervisorName)
	// A panic then kills the supervisor with a signal, which makes the parent terminate the command.
	debug.SetTraceback("crash")
	defer signal.Ignore(syscall.SIGTTOU) // so that the supervisor can print an error from the background

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		p   *client.Process
		l   grant
		err error
	}
	answered := make(chan answer, 1)
	d := make(jeopardyChan, 1)
	go func() {
		p, err := j.open(ctx, d)
		var l grant
		if err == nil {
			l, err = j.waitForLock(ctx, p)
		}
		answered <- answer{p: p, l: l, err: err}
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
			if got.p != nil {
				defer got.p.Close(context.Background()) // closing the session releases the lock
			}
			switch {
			case abortedBy != nil:
				return exitCode{code: 128 + int(abortedBy.(syscall.Signal))}
			case got.err != nil:
				return got.err
			}
			return j.runChild(got.p, got.l, signals, d)
		}
	}
}

// jeopardyChan holds the time at which a session with failing keep-alives will expire, or zero once one
// succeeds. It keeps only the latest value, so that an outage during the wait for the lock cannot terminate a
// command started later.
type jeopardyChan chan time.Time

func (d jeopardyChan) set(end time.Time) {
	select {
	case <-d:
	default:
	}
	d <- end
}

// open opens a session.
func (j *lockJob) open(ctx context.Context, d jeopardyChan) (*client.Process, error) {
	limit := j.timeout
	if j.try || j.wait > 0 {
		limit = min(limit, max(j.wait, tryTimeout))
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	host, _ := os.Hostname()
	p, err := j.client.OpenProcess(ctx, client.ProcessOptions{
		TTL:  j.ttl,
		Name: fmt.Sprintf("%.200s:%d", host, os.Getppid()),
		Meta: fmt.Sprintf("%.4000s", "phononctl lock "+j.name+" -- "+strings.Join(j.child, " ")),
		OnJeopardy: func(inJeopardy bool) {
			var end time.Time
			if inJeopardy { // the client reports jeopardy (failing keep-alives) when half of the session's TTL is left
				end = time.Now().Add(j.ttl / 2)
			}
			d.set(end)
		},
	})
	if err != nil {
		return nil, j.requestError(err, limit)
	}
	return p, nil
}

// waitForLock waits for the lock, as long as the flags allow.
func (j *lockJob) waitForLock(ctx context.Context, p *client.Process) (grant, error) {
	limit := j.wait
	if j.try {
		limit = tryTimeout
	}
	if limit > 0 {
		limited, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		ctx = limited
	}

	l, err := j.acquire(ctx, p)
	switch {
	case errors.Is(err, client.ErrNotAcquired):
		return nil, exitCode{code: exitTimeout, text: j.name + " is not free" + j.describeHolder()}
	case errors.Is(err, context.DeadlineExceeded) && !j.try:
		return nil, exitCode{
			code: exitTimeout,
			text: fmt.Sprintf("%s was not free within %v%s", sanitize(j.name), j.wait, j.describeHolder()),
		}
	case err != nil:
		return nil, j.requestError(err, limit)
	}
	return l, nil
}

// requestError converts the error of a failed request. After a timeout, it names the regions that have no
// leader.
func (j *lockJob) requestError(err error, within time.Duration) error {
	if !isUnavailable(err) && !errors.Is(err, context.DeadlineExceeded) {
		return exitCode{code: exitInternal, text: explain(err)}
	}

	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	regions, failed := j.client.Admin().Regions(ctx)
	if failed != nil {
		return exitCode{code: exitInternal, text: explain(failed)}
	}
	text := fmt.Sprintf("the command was not run: the cluster did not reply within %v", within)
	for _, r := range regions {
		if r.Leader == "" && !r.Witness {
			text += "; region " + sanitize(r.Name) + " has no leader"
		}
	}
	return exitCode{code: exitInternal, text: text}
}

// exitError converts a wait status to an exitCode error, or nil for success.
func exitError(status syscall.WaitStatus) error {
	switch {
	case status.Signaled():
		return exitCode{code: 128 + int(status.Signal())}
	case status.ExitStatus() != 0:
		return exitCode{code: status.ExitStatus()}
	}
	return nil
}
