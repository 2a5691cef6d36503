//go:build unix

package supervisor

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sys/unix"

	"phonond/client"
)

const (
	// killMargin is how long before the lock can expire the command is killed.
	killMargin = 50 * time.Millisecond
	// killPause is how long to wait after SIGKILL before looking for surviving processes.
	killPause = 50 * time.Millisecond
	// relayTime is how long a signal may take to reach the supervisor through phononctl. A terminal signals the
	// command directly, so the command can exit first.
	relayTime = 250 * time.Millisecond
)

// child is the command that runs under the lock, along with its descendants.
type child struct {
	pid int
	// group is the command's process group. With a terminal it is phononctl's group, so that the command can
	// read the terminal, and ctrl-C and ctrl-Z reach the whole shell job. Otherwise the command has its own
	// group.
	group  int
	shared bool     // group is phononctl's process group
	tty    *os.File // nil without a terminal
}

// startChild starts the command, in phononctl's process group if there is a terminal, and moves the supervisor
// out of that group.
func (j *Job) startChild(l Grant) (*child, error) {
	c := &child{group: syscall.Getpgrp()}
	if tty, err := os.OpenFile("/dev/tty", os.O_RDWR|unix.O_NOCTTY, 0); err == nil {
		c.tty = tty
		// A shared group cannot be signaled as a whole, because it contains phononctl. Where descendants cannot be
		// found in another way, the group is therefore shared only if it is in the terminal's foreground.
		c.shared = tracksOrphans || foreground(tty) == c.group
	}

	attr := &syscall.SysProcAttr{Setpgid: true}
	if c.shared {
		attr.Pgid = c.group
	}

	syscall.Setpgid(0, 0) // ctrl-Z must stop the command but not the supervisor, so that the lock stays held
	adoptOrphans()
	dieWithParent(attr)
	var err error
	c.pid, err = startProgram(j.Command, func(cmd *exec.Cmd) {
		cmd.Stdin = os.Stdin
		cmd.Stdout = os.Stdout
		cmd.Stderr = os.Stderr
		cmd.Env = append(os.Environ(), "PHONOND_LOCK_KEY="+j.Key, "PHONOND_LOCK_TOKEN="+strconv.FormatUint(l.Token(), 10))
		cmd.SysProcAttr = attr
	})
	if err != nil {
		return nil, err
	}
	if !c.shared {
		c.group = c.pid
	}
	return c, nil
}

func foreground(tty *os.File) int {
	group, _ := unix.IoctlGetInt(int(tty.Fd()), unix.TIOCGPGRP)
	return group
}

// reap collects the exit status of every child, including the orphans that this process has adopted. It sends that of
// the given child to ended, and closes ended once no child is left.
func reap(child int, ended chan<- syscall.WaitStatus) {
	defer close(ended)
	for {
		var status syscall.WaitStatus
		pid, err := syscall.Wait4(-1, &status, 0, nil)
		switch {
		case err == syscall.EINTR:
		case err != nil: // no children are left
			return
		case pid == child:
			ended <- status
		}
	}
}

// forward forwards a signal received by phononctl to the command.
func (c *child) forward(s syscall.Signal) {
	typed := s == syscall.SIGINT || s == syscall.SIGQUIT
	switch {
	case !c.shared:
		syscall.Kill(-c.group, s)
	case typed && foreground(c.tty) == c.group: // the terminal has already sent the signal to the command
	case s == syscall.SIGUSR1 || s == syscall.SIGUSR2:
		syscall.Kill(c.pid, s)
	default:
		c.signal(s, c.group)
	}
}

// signal signals the command and its descendants in a process group, or all of them if group is 0. It reports
// whether any process was left.
func (c *child) signal(s syscall.Signal, group int) bool {
	if tracksOrphans {
		return signalDescendants(s, group)
	}
	to := c.pid
	if !c.shared {
		to = -c.group
	}
	return syscall.Kill(to, s) == nil
}

// asksToStop reports whether a signal is a request to exit. SIGHUP may only ask to reload a configuration.
func asksToStop(s syscall.Signal) bool {
	return s == syscall.SIGTERM || s == syscall.SIGINT || s == syscall.SIGQUIT
}

// runChild runs the command, and terminates it early if the lock is lost or its session is about to expire.
func (j *Job) runChild(session Session, l Grant, signals <-chan os.Signal, d expiryChan) error {
	if l.Context().Err() != nil {
		return Exit{
			Code: ExitLost,
			Text: fmt.Sprintf("the lock was lost before the command started: %v", context.Cause(l.Context())),
		}
	}

	began := time.Now()
	runtime.LockOSThread() // Pdeathsig fires when the thread that started the command exits
	defer runtime.UnlockOSThread()
	c, err := j.startChild(l)
	if err != nil {
		return err
	}

	status, why := j.watchChild(c, l, signals, d)
	if why != "" {
		c.signal(syscall.SIGKILL, 0)           // kill the descendants that wait(2) does not see
		return Exit{Code: ExitLost, Text: why} // closing the session releases the lock
	}

	if left := j.HoldAtLeast - time.Since(began); left > 0 && status.Exited() && l.Context().Err() == nil {
		err = session.ReleaseAfter(l, left)
	} else {
		err = session.Release(l)
	}
	if err != nil {
		return Exit{Code: ExitLost, Text: fmt.Sprintf("the lock was lost while the command ran: %v", err)}
	}
	return exitError(status)
}

// watchChild forwards signals to the command until it exits. If the command had to be terminated, why is the reason.
//
// The command must not outlive the lock. It is terminated if the lock is lost, if phononctl is killed, or if the
// session is about to expire. It then gets SIGTERM, and SIGKILL after --kill-after, which is repeated until no
// descendant is left.
//
// A script that a signal ends does not wait for the program that it was running. So after a signal, watchChild also
// waits for the [survivors]. It does not kill them, because they may need long to shut down.
func (j *Job) watchChild(
	c *child, l Grant, signals <-chan os.Signal, d expiryChan,
) (status syscall.WaitStatus, why string) {
	ended := make(chan syscall.WaitStatus, 1)
	go reap(c.pid, ended)

	direct := make(chan os.Signal, 8) // signals to the supervisor itself, as when systemd stops a service
	signal.Notify(direct, forwarded()...)
	defer signal.Stop(direct)

	left := survivors{child: c}
	exited, askedToStop, warned := false, false, false
	var exitedAt time.Time
	var term, kill <-chan time.Time // when to send SIGTERM and SIGKILL
	var poll <-chan time.Time       // when to look for survivors
	end := func(reason string) {
		if why != "" {
			return
		}
		why = reason
		kill = time.After(j.KillAfter)
		c.signal(syscall.SIGTERM, 0)
		c.signal(syscall.SIGCONT, 0) // the command may be stopped
	}

	lost := l.Context().Done()
	for running := true; running; {
		select {
		case s, open := <-signals:
			if !open {
				signals = nil
				end("phononctl was killed")
				continue
			}
			stops := asksToStop(s.(syscall.Signal))
			if stops {
				left.awaitAll()
			}
			if stops && exited && askedToStop { // a shell's background programs ignore SIGINT and SIGQUIT
				left.terminate()
			} else {
				c.forward(s.(syscall.Signal))
			}
			askedToStop = askedToStop || stops
		case s := <-direct: // not forwarded, because its sender signals phononctl or the command too
			if asksToStop(s.(syscall.Signal)) {
				left.awaitAll()
			}
		case at := <-d:
			// Keep-alives are failing, and the session expires at this time; zero means that they work again. SIGTERM
			// must come early enough for SIGKILL to precede the expiry.
			term = nil
			if !at.IsZero() {
				term = time.After(time.Until(at) - killMargin - j.KillAfter)
			}
		case <-term:
			end("the session could not be renewed: the command was terminated before the lock could pass to another holder")
		case <-lost:
			lost = nil
			cause := context.Cause(l.Context())
			end(fmt.Sprintf("the lock was lost while the command ran: %v", cause))
			if !forciblyReleased(cause) { // the session has expired, so the lock may already have a new holder
				kill = time.After(0)
			}
		case <-kill:
			running = c.signal(syscall.SIGKILL, 0) || !exited
			kill = time.After(killPause)
		case s, more := <-ended:
			if more {
				status = s
				exited, exitedAt = true, time.Now()
			}
			switch {
			case why != "": // wait for all descendants, until ended is closed
				running = more
			case !more:
				ended = nil
			default:
				if s.Signaled() {
					left.awaitAll()
				}
				poll = time.After(0)
			}
		case <-poll:
			if why != "" {
				continue
			}
			awaited, others := left.find()
			running = len(awaited) > 0 || others && time.Since(exitedAt) < relayTime
			poll = time.After(killPause)
			if len(awaited) > 0 && !warned && time.Since(exitedAt) >= j.KillAfter {
				warned = true
				j.warnOfSurvivors(awaited)
			}
		}
	}
	return status, why
}

// forciblyReleased reports whether the lock was force-released or its session closed, as opposed to having
// timed out.
func forciblyReleased(cause error) bool {
	return errors.Is(cause, client.ErrLost) || redis.HasErrorPrefix(cause, "NOSESSION")
}
