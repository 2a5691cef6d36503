//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sys/unix"

	"phonond/client"
)

const (
	// killMargin is the time between killing the command and the moment at which another holder may get the lock.
	killMargin = 50 * time.Millisecond
	// killPause is the time that killed processes have to end before phononctl looks for the rest.
	killPause = 50 * time.Millisecond
)

// child is the command that runs while the lock is held, with the processes that it has started.
type child struct {
	pid int
	// group is the command's process group. With a terminal it is the group of phononctl, so that the command may read
	// from the terminal, and ctrl-C and ctrl-Z reach all that the shell has started there. Without a terminal the
	// command has its own group.
	group  int
	shared bool     // the group is that of phononctl
	tty    *os.File // nil without a terminal
}

// startChild starts the command in the process group of phononctl, if there is a terminal, and moves the keeper out of
// it.
func (j *lockJob) startChild(l grant) (*child, error) {
	c := &child{group: syscall.Getpgrp()}
	if tty, err := os.OpenFile("/dev/tty", os.O_RDWR|unix.O_NOCTTY, 0); err == nil {
		c.tty, c.shared = tty, tracksOrphans || foreground(tty) == c.group
	}
	cmd := exec.Command(j.child[0], j.child[1:]...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.Env = append(os.Environ(), "PHONOND_LOCK_KEY="+j.name, "PHONOND_LOCK_TOKEN="+strconv.FormatUint(l.Token(), 10))
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if c.shared {
		cmd.SysProcAttr.Pgid = c.group
	}
	syscall.Setpgid(0, 0) // ctrl-Z stops the command, not the keeper: the lock stays held
	adoptOrphans()
	dieWithParent(cmd.SysProcAttr)
	if err := cmd.Start(); err != nil {
		if errors.Is(err, exec.ErrNotFound) || errors.Is(err, os.ErrNotExist) {
			return nil, exitCode{exitNotFound, err.Error()}
		}
		return nil, exitCode{exitNoExec, err.Error()}
	}
	if c.pid = cmd.Process.Pid; !c.shared {
		c.group = c.pid
	}
	return c, nil
}

func foreground(tty *os.File) int {
	group, _ := unix.IoctlGetInt(int(tty.Fd()), unix.TIOCGPGRP)
	return group
}

// wait sends the status of the command when it ends, and closes the channel when all of its descendants have ended, as
// far as the system reports them.
func (c *child) wait(ended chan<- syscall.WaitStatus) {
	defer close(ended)
	for {
		var status syscall.WaitStatus
		switch pid, err := syscall.Wait4(-1, &status, 0, nil); {
		case err == syscall.EINTR:
		case err != nil: // no process is left
			return
		case pid == c.pid:
			ended <- status
		}
	}
}

// forward forwards a signal that phononctl has received.
func (c *child) forward(s syscall.Signal) {
	switch typed := s == syscall.SIGINT || s == syscall.SIGQUIT; {
	case !c.shared:
		syscall.Kill(-c.group, s)
	case typed && foreground(c.tty) == c.group: // the terminal has sent it to the command, too
	case s == syscall.SIGUSR1 || s == syscall.SIGUSR2:
		syscall.Kill(c.pid, s)
	default:
		c.signal(s, c.group)
	}
}

// signal sends a signal to the command and its descendants: to those in a process group, or to all if group is 0. It
// returns false if no process was left.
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

// runChild runs the command until it ends, and ends it when the lock is lost or in doubt.
func (j *lockJob) runChild(p *client.Process, l grant, signals <-chan os.Signal, d jeopardyChan) error {
	if l.Context().Err() != nil {
		return exitCode{exitLost, fmt.Sprintf("the lock was lost before the command began: %v", context.Cause(l.Context()))}
	}
	began := time.Now()
	runtime.LockOSThread() // the kernel kills the command when the thread that started it ends
	defer runtime.UnlockOSThread()
	c, err := j.startChild(l)
	if err != nil {
		return err
	}
	ended := make(chan syscall.WaitStatus, 1)
	go c.wait(ended)
	var (
		status     syscall.WaitStatus
		over       bool   // the command has ended
		why        string // the reason to end the command, "" if there is none
		term, kill <-chan time.Time
	)
	end := func(reason string) {
		if why != "" {
			return
		}
		why, kill = reason, time.After(j.killAfter)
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
			c.forward(s.(syscall.Signal))
		case at := <-d:
			if term = nil; !at.IsZero() {
				term = time.After(time.Until(at) - killMargin - j.killAfter)
			}
		case <-term:
			end("no node has confirmed the lock for too long: the command was ended before another holder may get the lock")
		case <-lost:
			lost = nil
			cause := context.Cause(l.Context())
			end(fmt.Sprintf("the lock was lost while the command ran: %v", cause))
			if !forciblyReleased(cause) { // the session has expired: another holder may have the lock already
				kill = time.After(0)
			}
		case <-kill:
			running = c.signal(syscall.SIGKILL, 0) || !over
			kill = time.After(killPause)
		case s, more := <-ended:
			if more {
				status, over = s, true
			}
			running = more && why != ""
		}
	}
	if why != "" {
		c.signal(syscall.SIGKILL, 0)   // descendants that wait does not see
		return exitCode{exitLost, why} // closing the session releases the lock
	}
	if left := j.holdAtLeast - time.Since(began); left > 0 && status.Exited() && l.Context().Err() == nil {
		err = j.extendHold(p, l, left)
	} else {
		err = unlock(l)
	}
	if err != nil {
		return exitCode{exitLost, fmt.Sprintf("the lock was lost while the command ran: %v", err)}
	}
	return exitError(status)
}

// forciblyReleased reports whether somebody took the lock or closed the session, rather than that no node confirmed it in time.
func forciblyReleased(cause error) bool {
	return errors.Is(cause, client.ErrLost) || redis.HasErrorPrefix(cause, "NOSESSION")
}

// unlock releases the lock. If the lock was lost before, it returns the reason.
func unlock(l grant) error {
	var err error
	switch l := l.(type) {
	case *client.Lock:
		err = l.Unlock(context.Background())
	case *client.Permits:
		err = l.Release(context.Background())
	}
	if errors.Is(err, client.ErrLost) || errors.Is(err, client.ErrSessionLost) {
		return err
	}
	return nil // after another error, closing the session releases the lock
}

// extendHold keeps the lock held for the time left, without this process. One transaction releases the lock and acquires it
// again, with an expiry time and without a session, so that no waiter gets the lock in between. SET NX acquires it
// because LOCK.ACQUIRE would queue behind the waiters. LOCK.ACQUIRE by the same owner then adds the META text for
// operators.
func (j *lockJob) extendHold(p *client.Process, l grant, left time.Duration) error {
	until := time.Now().Add(left)
	ctx, cancel := context.WithTimeout(context.Background(), min(left, j.timeout))
	defer cancel()
	owner := fmt.Sprintf("%s/%d", p.Name(), l.Token()) // the same in each try
	for tries := 1; ; tries++ {
		ms := max(time.Until(until).Milliseconds(), 1)
		tx := j.client.Redis().TxPipeline()
		released := tx.Do(ctx, "LOCK.RELEASE", j.name, l.Token())
		tx.Do(ctx, "SET", j.name, owner, "PX", ms, "NX")
		tx.Do(ctx, "LOCK.ACQUIRE", j.name, owner, ms, "META", fmt.Sprintf("the command has ended: --hold-at-least %v", j.holdAtLeast))
		_, err := tx.Exec(ctx)
		switch err = client.Classify(err); {
		case tries == 1 && errors.Is(released.Err(), redis.Nil):
			return fmt.Errorf("%w: %s", client.ErrLost, j.name)
		case !errors.Is(err, client.ErrNotApplied) && !errors.Is(err, client.ErrUnknownOutcome), ctx.Err() != nil:
			return nil
		}
		time.Sleep(killPause)
	}
}
