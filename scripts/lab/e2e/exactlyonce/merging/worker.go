//go:build unix

package exactlyonce

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/scripts/harness/proctest"
)

// worker is a process from the directory worker, behind its own proxy. It reads these commands, one per line:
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
	experiment *experiment
	name       string
	proxy      *proxy
	process    *proctest.Process
	stdin      *os.File

	ok          chan struct{}
	interrupted chan struct{} // closed when the worker has reported a signal
	gone        chan struct{} // closed when the process has exited and its output has been read
	flushes     atomic.Int64  // number of flushes that have returned
	killed      atomic.Bool
	quitting    atomic.Bool // the worker was sent a signal or the command "quit"
	faulty      atomic.Bool // a fault is being injected

	mu      sync.Mutex
	session string   // ID of the worker's most recently opened session
	cached  []string // IDs of the events added to the worker's cache since the last flush
}

// errHung is wrapped by the error for a call that has not returned in time.
var errHung = errors.New("no reply")

// startWorker starts a worker, and waits until it accepts commands.
func (c *experiment) startWorker(ctx context.Context, name string) (_ *worker, err error) {
	w := &worker{
		experiment:  c,
		name:        name,
		ok:          make(chan struct{}, 1),
		interrupted: make(chan struct{}),
		gone:        make(chan struct{}),
	}
	// The proxy may call inspect immediately, and a fault needs the worker fully initialized.
	started := make(chan struct{})
	w.proxy, err = startProxy(c.nodes, func(m message) func() {
		<-started
		return w.inspect(m)
	})
	if err != nil {
		return nil, err
	}
	stdout, err := w.start()
	close(started)
	if err != nil {
		w.proxy.close()
		return nil, err
	}
	c.mu.Lock()
	c.workers = append(c.workers, w)
	c.mu.Unlock()
	go w.read(stdout)
	return w, w.await(ctx, "start")
}

func (w *worker) start() (stdout *os.File, err error) {
	c := w.experiment
	args := []string{"-addr", w.proxy.addr(), "-cell", c.id, "-size", strconv.Itoa(c.size),
		"-ttl", fmt.Sprint(c.ttl.Seconds()), "-soft", fmt.Sprint(c.soft.Seconds()), "-hard", fmt.Sprint(c.hard.Seconds())}
	if c.noWait {
		args = append(args, "-nowait")
	}
	cmd := c.version.worker(c.client, args...)
	var in, out *os.File
	in, w.stdin, err = os.Pipe()
	if err != nil {
		return nil, err
	}
	defer in.Close()
	if stdout, out, err = os.Pipe(); err == nil {
		defer out.Close()
		cmd.Stdin = in
		cmd.Stdout = out
		cmd.Stderr = stderr{w}
		w.process, err = proctest.StartProcess(cmd)
	}
	if err != nil {
		w.stdin.Close()
		stdout.Close()
	}
	return stdout, err
}

// stderr adds what a worker logs to the trace of its experiment.
type stderr struct{ *worker }

func (s stderr) Write(b []byte) (int, error) {
	s.logf("%s", strings.TrimSpace(string(b)))
	return len(b), nil
}

func (w *worker) logf(format string, args ...any) { w.experiment.logf(w.name+": "+format, args...) }

// read handles the output of the worker until it exits.
func (w *worker) read(stdout io.ReadCloser) {
	defer close(w.gone)
	defer stdout.Close()
	for in := bufio.NewReader(stdout); ; {
		line, err := in.ReadString('\n')
		if err != nil {
			break
		}
		switch words := strings.Fields(line); {
		case line == "ok\n":
			w.ok <- struct{}{}
		case line == "interrupted\n":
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
	}
	switch code := w.process.Code(); {
	case w.killed.Load():
	case code != 0 || !w.quitting.Load():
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
	fmt.Fprintln(w.stdin, "stored", id) // the worker may have exited
}

// inspect is the proxy's hook: it records sessions and confirmed merges, and pauses the worker at points.
func (w *worker) inspect(m message) (pause func()) {
	if m.args[0] == "SESSION.OPEN" && m.reply != nil && !m.reply.IsError() {
		w.mu.Lock()
		w.session = m.reply.Str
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
	if m.reply != nil {
		w.logf("%s", m)
	}
	return w.experiment.reach(w, p, m.connPair)
}

func (w *worker) lastSession() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.session
}

// exited reports whether the worker's process has exited.
func (w *worker) exited() bool {
	select {
	case <-w.gone:
		return true
	default:
		return false
	}
}

// await waits until the worker has finished a command, or has exited.
func (w *worker) await(ctx context.Context, command string) error {
	select {
	case <-w.ok:
	case <-w.gone:
	case <-time.After(w.experiment.timeout):
		return fmt.Errorf("%w from %s in %s", errHung, command, w.name)
	case <-ctx.Done():
		return ctx.Err()
	}
	return nil
}

// do executes a command. A worker that has exited ignores it.
func (w *worker) do(ctx context.Context, command string, args ...string) error {
	w.logf("%s %.200s", command, strings.Join(args, " "))
	fmt.Fprintln(w.stdin, command, strings.Join(args, " "))
	return w.await(ctx, command)
}

// set makes the worker add one new test update (an event) to its cache for each record.
func (w *worker) set(ctx context.Context, records ...string) error {
	if w.exited() {
		return nil
	}
	return w.do(ctx, "set", w.experiment.issue(records)...)
}

func (w *worker) flush(ctx context.Context) error {
	if err := w.do(ctx, "flush"); err != nil || w.exited() {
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
	if err := w.process.Kill(); err != nil {
		return err
	}
	<-w.gone
	return nil
}
