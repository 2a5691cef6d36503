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

// The pauses before a keeper restarts a node that has ended by itself. The pause grows, unless the
// node ran for at least ranWell.
const (
	firstPause = time.Second
	maxPause   = 5 * time.Second
	ranWell    = 30 * time.Second
)

// endTimeout is how long a process may take to end after SIGKILL or SIGTERM. A node needs ten
// seconds at most if its disk answers.
const endTimeout = 12 * time.Second

var errStillThere = errors.New("the process still runs")

// keeper is the supervisor of a node. It starts the node whenever it has ended, unless a fault
// requires that it stays down.
type keeper struct {
	node   *proctest.Node
	health *health
	faults *suite.Violations
	say    func(format string, args ...any)
	ended  func(reason string) // called when a process has ended by itself for a good reason
	traced sync.Mutex          // held by the fault that traces the process with strace

	mu      sync.Mutex
	away    int    // how many faults require that the node stays down
	asked   string // why the process was asked to end, "" if it was not
	started time.Time
	logged  int64 // the length of the log at that time
	fell    int   // how often a process has ended by itself for a good reason
	running bool
	wake    chan struct{} // closed and replaced when one of these fields changes
}

func newKeeper(n *proctest.Node, r *rig) *keeper {
	return &keeper{node: n, health: r.health, faults: r.faults, say: r.say, ended: r.measure.countEnd, wake: make(chan struct{})}
}

// changed wakes the goroutines that wait for a change. The caller holds mu.
func (k *keeper) changed() {
	close(k.wake)
	k.wake = make(chan struct{})
}

// run supervises the node until ctx ends.
func (k *keeper) run(ctx context.Context) {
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
		if asked := k.gone(code); asked {
			pause = firstPause
			continue
		}
		if time.Since(began) > ranWell {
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

// awaitWanted waits until no fault requires that the node stays down.
func (k *keeper) awaitWanted(ctx context.Context) bool {
	for {
		k.mu.Lock()
		away, wake := k.away > 0, k.wake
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

func (k *keeper) start() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.logged = 0
	if info, err := os.Stat(k.node.LogFile()); err == nil {
		k.logged = info.Size()
	}
	if err := k.node.Start(); err != nil {
		k.faults.Add("start %s: %v", k.node.ID, err)
		return false
	}
	k.asked, k.running, k.started = "", true, time.Now()
	k.changed()
	return true
}

// infancy is how long after its start a process may not handle signals yet. Until then SIGTERM
// kills it.
const infancy = time.Second

// gone judges how the process has ended. It returns true if the process was asked to end.
func (k *keeper) gone(code int) (asked bool) {
	k.mu.Lock()
	why, age := k.asked, time.Since(k.started)
	reason := endReason(k.node.LogFile(), k.logged)
	meant := code > 0 && k.excused(why, reason)
	if meant {
		k.fell++
	}
	k.running = false
	k.changed()
	k.mu.Unlock()
	switch {
	case why == "killed", why == "terminated" && code == 0:
		return true
	case why == "terminated" && code < 0 && age < infancy:
		return true
	case meant:
		k.ended(reason)
		k.say("%s ended with code %d: %s", k.node.ID, code, reason)
		return why != ""
	}
	k.faults.Add("%s ended with code %d for no known reason (asked to end: %q): %s", k.node.ID, code, why, reason)
	return false
}

// lateStop is the log message of a node that could not stop in time.
const lateStop = "the node did not stop in time: the process ends as it is, which loses nothing"

// excused reports whether a process had the reason for its end that it has reported.
func (k *keeper) excused(why, reason string) bool {
	if why == "terminated" && strings.HasPrefix(reason, lateStop) {
		return k.health.mayBeLate(k.node.ID)
	}
	return slices.ContainsFunc(k.health.excuses(k.node.ID), func(text string) bool { return strings.Contains(reason, text) })
}

// leave stops the node with SIGKILL or SIGTERM. It stays down until back was called as often.
func (k *keeper) leave(sig syscall.Signal) { k.signalEnd(sig, 1) }

// end stops the process; the keeper starts it again.
func (k *keeper) end(sig syscall.Signal) { k.signalEnd(sig, 0) }

func (k *keeper) signalEnd(sig syscall.Signal, away int) {
	k.health.setReady(k.node.ID, false)
	k.mu.Lock()
	defer k.mu.Unlock()
	k.away += away
	if k.running && k.ask(sig) {
		k.node.Signal(sig) // if the process has ended by itself, its keeper will notice
	}
}

// ask notes why the process is to end. It returns false if the process must not get the signal: a second
// SIGTERM ends a node at once, and two faults may stop the same node.
func (k *keeper) ask(sig syscall.Signal) (send bool) {
	switch {
	case sig != syscall.SIGTERM:
		k.asked = "killed"
	case k.asked == "":
		k.asked = "terminated"
	default:
		return false
	}
	return true
}

// back allows the keeper to start the node again.
func (k *keeper) back() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.away--
	k.changed()
}

// awaitEnd waits until the process has ended.
func (k *keeper) awaitEnd(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, endTimeout)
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
			return fmt.Errorf("%s has not ended: %w", k.node.ID, ctx.Err())
		}
	}
}

// pid returns the id of the process, 0 if none runs.
func (k *keeper) pid() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !k.running {
		return 0
	}
	return k.node.Pid()
}

// ends returns how often a process has ended by itself for a good reason.
func (k *keeper) ends() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.fell
}

// awaitOther waits until another process runs than this one. It returns false if that does not
// happen in time.
func (k *keeper) awaitOther(pid int, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return proctest.Until(ctx, func() error {
		if k.pid() == pid {
			return errStillThere
		}
		return nil
	}) == nil
}

// signal sends a signal to the process if it still has this id.
func (k *keeper) signal(pid int, sig syscall.Signal) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.running && k.node.Pid() == pid {
		k.node.Signal(sig)
	}
}

// endings are the messages with which a process ends. It may log other errors after them.
var endings = []string{"fatal: the process ends", "the node cannot start", lateStop, left}

// left is the log message of a node that has left the cluster. It is no error.
const left = "the process ends"

// endReason returns the error with which a process has ended, or its last error if there is no such
// message. It reads the log from the place where the process began to write.
func endReason(file string, from int64) string {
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
		if slices.Contains(endings, m.Msg) {
			break
		}
	}
	return last
}
