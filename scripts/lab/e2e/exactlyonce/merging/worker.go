//go:build unix

package merging

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// worker is a process with the role merging, behind its own proxy. It reads these commands, one per line:
//
//	set RECORD EVENT ...   add each event to the cache, printing "accepted EVENT" after each
//	fill RECORD EVENT ...  the same, concurrently
//	flush                  expire all updates
//	quit                   flush, close the session and exit
//
// It retries failed calls, and prints "ok" at startup and after each command. To execute a record it prints
// "store ID RECORD GENERATION EVENT ...", and waits for "stored ID". On a signal it prints "interrupted",
// abandons its command, and quits.
type worker struct {
	*rig.Worker
	experiment *experiment
	name       string
	proxy      *rig.Proxy

	interrupted chan struct{} // closed when the worker has reported a signal
	flushes     atomic.Int64  // number of flushes that have returned
	killed      atomic.Bool
	quitting    atomic.Bool // the worker was sent a signal or the command "quit"
	faulty      atomic.Bool // a fault is being injected

	mu      sync.Mutex
	session string   // ID of the worker's most recently opened session
	cached  []string // IDs of the events added to the worker's cache since the last flush
}

// startWorker starts a worker, and waits until it accepts commands.
func (c *experiment) startWorker(ctx context.Context, name string) (_ *worker, err error) {
	w := &worker{experiment: c, name: name, interrupted: make(chan struct{})}
	// The proxy may call inspect immediately, and a fault needs the worker fully initialized.
	started := make(chan struct{})
	w.proxy, err = rig.StartProxy(c.nodes, rig.Hooks{
		Inspect: func(m rig.Message) func() {
			<-started
			return w.inspect(message(m))
		},
		Drain: func(m rig.Message) bool { return message(m).merges() },
	})
	if err != nil {
		return nil, err
	}
	w.Worker, err = rig.StartWorker(w.command(), rig.WorkerOptions{
		Name:    name,
		Timeout: c.timeout,
		Notice:  w.notice,
		OnExit:  w.checkExit,
	})
	close(started)
	if err != nil {
		w.proxy.Close()
		return nil, err
	}
	c.mu.Lock()
	c.workers = append(c.workers, w)
	c.mu.Unlock()
	return w, w.await(ctx, "start")
}

func (w *worker) command() *exec.Cmd {
	c := w.experiment
	cmd := c.program.Command(c.client,
		"-role", "merging",
		"-addr", w.proxy.Addr(),
		"-name", c.id,
		"-size", strconv.Itoa(c.size),
		"-ttl", fmt.Sprint(c.ttl.Seconds()),
		"-soft", fmt.Sprint(c.soft.Seconds()),
		"-hard", fmt.Sprint(c.hard.Seconds()))
	if c.noWait {
		cmd.Args = append(cmd.Args, "-nowait")
	}
	cmd.Stderr = stderr{w}
	return cmd
}

// stderr adds what a worker logs to the trace of its experiment.
type stderr struct{ *worker }

func (s stderr) Write(b []byte) (int, error) {
	s.logf("%s", strings.TrimSpace(string(b)))
	return len(b), nil
}

func (w *worker) logf(format string, args ...any) { w.experiment.logf(w.name+": "+format, args...) }

// notice handles every line of the worker's output except the reply "ok".
func (w *worker) notice(line string) bool {
	switch words := strings.Fields(line); {
	case line == "ok":
		return false
	case line == "interrupted":
		close(w.interrupted)
	case len(words) == 2 && words[0] == "accepted":
		w.experiment.ledger.Accept(words[1])
		w.mu.Lock()
		w.cached = append(w.cached, words[1])
		w.mu.Unlock()
	case len(words) >= 4 && words[0] == "store":
		// A malformed number becomes 0, so the write is ignored and its events are reported as lost.
		generation, _ := strconv.ParseUint(words[3], 10, 64)
		if w.experiment.noWait {
			w.experiment.database.store(words[2], generation, words[4:]...)
		} else {
			w.experiment.writes.Go(func() { w.store(words[1], words[2], generation, words[4:]) })
		}
	default:
		w.experiment.fail(fmt.Errorf("%s printed unexpected line %q", w.name, line))
	}
	return true
}

// checkExit fails the experiment unless the worker was killed, or has quit on request.
func (w *worker) checkExit(code int) {
	if !w.killed.Load() && (code != 0 || !w.quitting.Load()) {
		w.experiment.fail(fmt.Errorf("%s exited with code %d", w.name, code))
	}
}

// store applies and acknowledges a write.
func (w *worker) store(id, record string, generation uint64, events []string) {
	reach := func(after bool) (paused bool) {
		pause := w.experiment.reach(w, point{step: step{name: stepStore, record: record}, after: after}, nil)
		if pause != nil {
			pause()
		}
		return pause != nil
	}
	if reach(false) && w.killed.Load() {
		return
	}
	w.logf("stores generation %d of %s: %v", generation, record, events)
	w.experiment.database.store(record, generation, events...)
	reach(true)
	w.Send("stored", id)
}

// inspect is the proxy's hook: it records sessions and confirmed merges, and pauses the worker at points.
func (w *worker) inspect(m message) (pause func()) {
	if m.Args[0] == "SESSION.OPEN" && m.Reply != nil && !m.Reply.IsError() {
		w.mu.Lock()
		w.session = m.Reply.Str
		w.mu.Unlock()
	}
	if w.experiment.noWait {
		return nil
	}
	w.experiment.ledger.Acknowledge(m.merged()...)
	p, ok := m.point(w.experiment.prefix())
	if !ok {
		return nil
	}
	if m.Reply != nil {
		w.logf("%s", m)
	}
	return w.experiment.reach(w, p, m.Link)
}

func (w *worker) lastSession() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.session
}

// await waits until the worker has finished a command, or has exited.
func (w *worker) await(ctx context.Context, command string) error {
	if _, err := w.Reply(ctx, command); !errors.Is(err, rig.ErrExited) {
		return err
	}
	return nil
}

// do executes a command. A worker that has exited ignores it.
func (w *worker) do(ctx context.Context, command string, args ...string) error {
	w.logf("%s %.200s", command, strings.Join(args, " "))
	w.Send(command, strings.Join(args, " "))
	return w.await(ctx, command)
}

// set makes the worker add one new test update (an event) to its cache for each record.
func (w *worker) set(ctx context.Context, records ...string) error {
	if w.Exited() {
		return nil
	}
	return w.do(ctx, "set", w.experiment.issue(records)...)
}

func (w *worker) flush(ctx context.Context) error {
	if err := w.do(ctx, "flush"); err != nil || w.Exited() {
		return err
	}
	w.flushes.Add(1)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cached = nil
	return nil
}

// kill kills the worker, and allows the loss of the events that only its cache held.
func (w *worker) kill() error {
	err := w.destroy()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.experiment.ledger.Orphan(w.cached...)
	return err
}

// destroy kills the worker without allowing any loss of events.
func (w *worker) destroy() error {
	w.killed.Store(true)
	return w.Kill()
}
