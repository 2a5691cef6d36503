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

// The command of "lock NAME -- CMD" runs below two processes. The first process is the phononctl that the user started;
// it only forwards signals and the exit code. Its child, the keeper, has the session and runs the command. If the first
// process is killed, the keeper ends the command and releases the lock. If the keeper is killed, the first process ends
// the command.

// supervisorName is the keeper's name in ps and killall. It differs from phononctl, so that "killall phononctl" leaves the
// keeper alive to end the command.
const supervisorName = "lock-keeper"

// forwarded returns the signals that are forwarded to the command: all but those that phononctl was started to ignore,
// for example by nohup.
func forwarded() (list []os.Signal) {
	for _, s := range []os.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2} {
		if !signal.Ignored(s) {
			list = append(list, s)
		}
	}
	return list
}

// tryTimeout limits how long --try waits for an answer. It is longer than a cluster takes to elect a new leader.
const tryTimeout = 5 * time.Second

// runLocked runs the command while the lock is held: in the first process through the keeper, in the keeper itself.
func runLocked(ctx context.Context, j *lockJob) error {
	fd, err := strconv.Atoi(os.Getenv(supervisorPipeEnv))
	if err != nil {
		return runSupervisor()
	}
	os.Unsetenv(supervisorPipeEnv)
	syscall.CloseOnExec(fd)
	return j.supervise(ctx, receive(os.NewFile(uintptr(fd), "pipe")))
}

// runSupervisor starts this program again as the keeper, and waits until the keeper ends.
func runSupervisor() error {
	program, err := os.Executable()
	if err != nil {
		return exitCode{exitInternal, err.Error()}
	}
	r, w, err := os.Pipe()
	if err != nil {
		return exitCode{exitInternal, err.Error()}
	}
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, forwarded()...)
	adoptOrphans()
	// Keep the number of the descriptor: ExtraFiles would use 3, which the caller may have opened for the command.
	fd := int(r.Fd())
	if _, err := unix.FcntlInt(uintptr(fd), unix.F_SETFD, 0); err != nil {
		return exitCode{exitInternal, err.Error()}
	}
	supervisor := exec.Command(program, os.Args[1:]...)
	supervisor.Args[0] = supervisorName
	supervisor.Stdin, supervisor.Stdout, supervisor.Stderr = os.Stdin, os.Stdout, os.Stderr
	supervisor.Env = append(os.Environ(), supervisorPipeEnv+"="+strconv.Itoa(fd))
	if err := supervisor.Start(); err != nil {
		return exitCode{exitInternal, err.Error()}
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
		signal.Reset(syscall.SIGINT) // end by the signal itself: only then does a shell end its loop, too
		syscall.Kill(os.Getpid(), syscall.SIGINT)
		time.Sleep(time.Second)
	}
	if !status.Signaled() {
		return exitError(status)
	}
	for killOrphans() {
		time.Sleep(killPause)
	}
	return exitCode{exitLost, fmt.Sprintf("the process that keeps the lock was killed (%v), and the command was ended", status.Signal())}
}

// receive returns the signals from the pipe. The channel is closed when the first process has ended.
func receive(pipe *os.File) <-chan os.Signal {
	signals := make(chan os.Signal)
	go func() {
		defer close(signals)
		for b := make([]byte, 1); ; {
			if _, err := pipe.Read(b); err != nil {
				return
			}
			signals <- syscall.Signal(b[0])
		}
	}()
	return signals
}

// supervise does the work of the keeper: it waits for the lock and then runs the command. A signal ends the waiting.
func (j *lockJob) supervise(ctx context.Context, signals <-chan os.Signal) error {
	signal.Notify(make(chan os.Signal, 1), forwarded()...) // ignore them here: they come through the pipe, and a terminal would send them a second time
	rename(supervisorName)
	debug.SetTraceback("crash")          // a panic then ends the keeper by a signal, at which the first process ends the command
	defer signal.Ignore(syscall.SIGTTOU) // so that the keeper can print an error from the background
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
		answered <- answer{p, l, err}
	}()
	for by := os.Signal(nil); ; {
		select {
		case s, more := <-signals:
			if by = s; !more { // the first process has ended
				by, signals = syscall.SIGKILL, nil
			}
			cancel()
		case got := <-answered:
			if got.p != nil {
				defer got.p.Close(context.Background()) // releases the lock
			}
			switch {
			case by != nil:
				return exitCode{code: 128 + int(by.(syscall.Signal))}
			case got.err != nil:
				return got.err
			}
			return j.runChild(got.p, got.l, signals, d)
		}
	}
}

// jeopardyChan holds only the latest state of the session: the time at which it ends unless a node confirms it, or zero after a
// node has confirmed it. An older state, from the time of waiting for the lock, must not end a command that began later.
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
		TTL: j.ttl, Name: fmt.Sprintf("%.200s:%d", host, os.Getppid()), Meta: fmt.Sprintf("%.4000s", "phononctl lock "+j.name+" -- "+strings.Join(j.child, " ")),
		OnJeopardy: func(inJeopardy bool) {
			var end time.Time
			if inJeopardy { // half of the session's time is left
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
		return nil, exitCode{exitTimeout, j.name + " is not free" + j.describeHolder()}
	case errors.Is(err, context.DeadlineExceeded) && !j.try:
		return nil, exitCode{exitTimeout, fmt.Sprintf("%s was not free within %v%s", j.name, j.wait, j.describeHolder())}
	case err != nil:
		return nil, j.requestError(err, limit)
	}
	return l, nil
}

// requestError returns the error for a request that failed. If the cluster did not answer, the error names the regions
// without a leader.
func (j *lockJob) requestError(err error, within time.Duration) error {
	if !errors.Is(err, client.ErrNotApplied) && !errors.Is(err, client.ErrUnknownOutcome) && !errors.Is(err, context.DeadlineExceeded) {
		return exitCode{exitInternal, explain(err)}
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	regions, failed := j.client.Admin().Regions(ctx)
	if failed != nil {
		return exitCode{exitInternal, explain(failed)}
	}
	text := fmt.Sprintf("the command was not run: the cluster has not answered within %v", within)
	for _, r := range regions {
		if r.Leader == "" {
			text += "; region " + sanitize(r.Name) + " has no leader"
		}
	}
	return exitCode{exitInternal, text}
}

// exitError returns the exit code of a process that has ended as an error, nil for 0.
func exitError(status syscall.WaitStatus) error {
	switch {
	case status.Signaled():
		return exitCode{code: 128 + int(status.Signal())}
	case status.ExitStatus() != 0:
		return exitCode{code: status.ExitStatus()}
	}
	return nil
}
