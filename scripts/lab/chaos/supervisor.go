package chaos

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/history/suite"
)

// The back-off before a supervisor restarts a node that exited on its own. It doubles, unless the node ran for
// at least stableRun.
const (
	firstPause = time.Second
	maxPause   = 5 * time.Second
	stableRun  = 30 * time.Second
)

// exitTimeout is how long a process may take to exit after SIGKILL or SIGTERM. With a working disk, a node
// needs at most ten seconds.
const exitTimeout = 12 * time.Second

var errStillRunning = errors.New("the process is still running")

// supervisor restarts a node whenever it exits, unless a fault requires it to stay down.
type supervisor struct {
	node       *proctest.Node
	health     *health
	violations *suite.Violations
	logf       func(format string, args ...any)
	onExit     func(reason string) // called when a process has exited on its own for an expected reason
	traced     sync.Mutex          // held by the fault that traces the process with strace

	mu        sync.Mutex
	downCount int    // the number of faults that require the node to stay down
	signalled string // "killed" or "terminated" if the process was signalled, else ""
	started   time.Time
	logged    int64 // the size of the log when the process started
	exits     int   // the number of exits for an expected reason
	running   bool
	wake      chan struct{} // closed and replaced whenever the supervisor's state changes
}

func newSupervisor(n *proctest.Node, r *harness) *supervisor {
	return &supervisor{
		node:       n,
		health:     r.health,
		violations: r.violations,
		logf:       r.logf,
		onExit:     r.stats.countExit,
		wake:       make(chan struct{}),
	}
}

// changed wakes the goroutines that wait for a change. The caller holds mu.
func (k *supervisor) changed() {
	close(k.wake)
	k.wake = make(chan struct{})
}

// run supervises the node until ctx is done.
func (k *supervisor) run(ctx context.Context) {
	pause := firstPause
	for k.awaitWanted(ctx) {
		began := time.Now()
		if !k.start() {
			return
		}
		var ready sync.WaitGroup
		ready.Go(func() {
			if k.node.Ready(ctx) == nil {
				k.health.setReady(k.node.ID, true)
			}
		})
		code, err := k.node.Exit(ctx)
		ready.Wait()
		k.health.setReady(k.node.ID, false)
		if err != nil {
			return
		}
		if asked := k.checkExit(code); asked {
			pause = firstPause
			continue
		}
		if time.Since(began) > stableRun {
			pause = firstPause
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
		pause = min(2*pause, maxPause)
	}
}

// awaitWanted waits until no fault requires the node to stay down.
func (k *supervisor) awaitWanted(ctx context.Context) bool {
	for {
		k.mu.Lock()
		away, wake := k.downCount > 0, k.wake
		k.mu.Unlock()
		if !away {
			return ctx.Err() == nil
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return false
		}
	}
}

func (k *supervisor) start() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.logged = 0
	if info, err := os.Stat(k.node.LogFile()); err == nil {
		k.logged = info.Size()
	}
	if err := k.node.Start(); err != nil {
		k.violations.Add("start %s: %v", k.node.ID, err)
		return false
	}
	k.signalled = ""
	k.running = true
	k.started = time.Now()
	k.changed()
	return true
}

// signalSetup is how long a new process may take to install its signal handler. Until then SIGTERM kills it.
const signalSetup = time.Second

// checkExit reports a violation unless the process's exit is explained. It returns true if the process was
// signalled.
func (k *supervisor) checkExit(code int) (asked bool) {
	k.mu.Lock()
	why, age := k.signalled, time.Since(k.started)
	reason := exitReason(k.node.LogFile(), k.logged)
	meant := code > 0 && k.expected(why, reason)
	if meant {
		k.exits++
	}
	k.running = false
	k.changed()
	k.mu.Unlock()
	switch {
	case why == "killed", why == "terminated" && code == 0:
		return true
	case why == "terminated" && code < 0 && age < signalSetup:
		return true
	case meant:
		k.onExit(reason)
		k.logf("%s exited with code %d: %s", k.node.ID, code, reason)
		return why != ""
	}
	k.violations.Add("%s exited unexpectedly with code %d (signalled: %q): %s", k.node.ID, code, why, reason)
	return false
}

// lateStop is the log message of a node that exceeded its shutdown deadline.
const lateStop = "graceful stop timed out; exiting anyway, which loses no data"

// expected reports whether an injected fault explains the exit reason that the process logged.
func (k *supervisor) expected(why, reason string) bool {
	if why == "terminated" && strings.HasPrefix(reason, lateStop) {
		return k.health.mayBeLate(k.node.ID)
	}
	return slices.ContainsFunc(k.health.allowedReasons(k.node.ID), func(text string) bool {
		return strings.Contains(reason, text)
	})
}

// holdDown stops the node with SIGKILL or SIGTERM, and keeps it down until a matching call of release.
func (k *supervisor) holdDown(sig syscall.Signal) { k.stopWith(sig, 1) }

// restart stops the process and lets the supervisor restart it.
func (k *supervisor) restart(sig syscall.Signal) { k.stopWith(sig, 0) }

func (k *supervisor) stopWith(sig syscall.Signal, away int) {
	k.health.setReady(k.node.ID, false)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.downCount += away
	if k.running && k.noteSignal(sig) {
		k.node.Signal(sig) // errors are ignored: if the process has already exited, supervisor.run notices
	}
}

// noteSignal records that the process is being signalled. It returns false if the signal must not be sent: two
// faults may stop the same node, and a second SIGTERM would abort its shutdown.
func (k *supervisor) noteSignal(sig syscall.Signal) (send bool) {
	switch {
	case sig != syscall.SIGTERM:
		k.signalled = "killed"
	case k.signalled == "":
		k.signalled = "terminated"
	default:
		return false
	}
	return true
}

// release lets the supervisor restart the node.
func (k *supervisor) release() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.downCount--
	k.changed()
}

// awaitExit waits until the process has exited.
func (k *supervisor) awaitExit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, exitTimeout)
	defer cancel()
	for {
		k.mu.Lock()
		running, wake := k.running, k.wake
		k.mu.Unlock()
		if !running {
			return nil
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return fmt.Errorf("wait for %s to exit: %w", k.node.ID, ctx.Err())
		}
	}
}

// pid returns the process id, or 0 if the node is not running.
func (k *supervisor) pid() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.running {
		return 0
	}
	return k.node.Pid()
}

// expectedExits returns how often the node has exited on its own for an expected reason.
func (k *supervisor) expectedExits() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.exits
}

// awaitPIDChange waits until process pid has exited or been replaced. It returns false on timeout.
func (k *supervisor) awaitPIDChange(pid int, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return proctest.Until(ctx, func() error {
		if k.pid() == pid {
			return errStillRunning
		}
		return nil
	}) == nil
}

// signal sends sig to the node if its process id is still pid.
func (k *supervisor) signal(pid int, sig syscall.Signal) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.running && k.node.Pid() == pid {
		k.node.Signal(sig)
	}
}

// exitMessages are the log messages that announce an exit. Other errors may be logged after them.
var exitMessages = []string{"fatal error; exiting", "failed to start node", lateStop, left}

// left is the log message of a node that exits because it has left the cluster. It is not an error.
const left = "exiting after leaving the cluster"

// exitReason returns the error with which a process exited or, failing that, its last logged error. It reads
// the log starting at the given offset.
func exitReason(file string, from int64) string {
	b, err := os.ReadFile(file)
	if err != nil {
		return err.Error()
	}
	last := "nothing was logged"
	for line := range strings.Lines(string(b[min(from, int64(len(b))):])) {
		var m struct{ Level, Msg, Error, Reason string }
		if json.Unmarshal([]byte(line), &m) != nil || m.Level != "ERROR" && m.Msg != left {
			continue
		}
		last = m.Msg + ": " + cmp.Or(m.Error, m.Reason)
		if slices.Contains(exitMessages, m.Msg) {
			break
		}
	}
	return last
}
