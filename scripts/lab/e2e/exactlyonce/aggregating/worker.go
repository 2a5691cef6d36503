//go:build unix

package aggregating

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/trialenv"
)

var clients = []string{"go", "python", "asyncio"}

// setup is what a set of workers runs, and on which servers.
type setup struct {
	env   trialenv.Options // has the clients' release
	label string           // tells the workers of another cluster or release from the trial's own
	nodes []string
	db    database
	flags []string
}

// worker is a process from the directory worker, which is restarted whenever a fault ends it. It adds events until it
// gets SIGINT or SIGTERM, and then closes its aggregator. After each flush, it prints how many events of its own it has
// added.
type worker struct {
	setup
	trial   *trial
	client  string
	proxy   *proxy
	log     *os.File
	read    int // how many bytes of the log are dealt with
	process *proctest.Process
	runs    []*run
}

// run is one process of a worker.
type run struct {
	key     string
	tally   string // a file, whose size the process sets to the number of each event of its own before it adds it
	flushed atomic.Int64
	read    chan struct{} // closed at the end of its output
}

// startWorkers starts a worker of each client. They are killed at the end of the trial.
func (t *trial) startWorkers(s setup) (workers []*worker, err error) {
	for _, client := range clients {
		w := &worker{setup: s, trial: t, client: client}
		w.log, err = os.CreateTemp(t.Dir, "worker-")
		if err != nil {
			return nil, err
		}
		w.proxy, err = startProxy(w)
		if err != nil {
			return nil, err
		}
		t.started = append(t.started, w)
		workers = append(workers, w)
		if err := w.start(); err != nil {
			return nil, err
		}
	}
	return workers, nil
}

func (w *worker) String() string { return w.label + w.client }

func (w *worker) command(addrs string, flags ...string) *exec.Cmd {
	cmd := w.env.WorkerCommand("aggregating", w.client)
	cmd.Args = slices.Concat(cmd.Args, flags, w.flags,
		[]string{"-addr", addrs, "-name", w.trial.name, "-database", w.db.url(), "-every", fmt.Sprint(w.trial.every.Seconds())})
	cmd.Stderr = w.log
	return cmd
}

func (w *worker) start() (err error) {
	t, r := w.trial, &run{key: fmt.Sprint(w, "-", len(w.runs)), read: make(chan struct{})}
	cmd := w.command(w.proxy.listener.Addr().String(), "-key", r.key)
	if w.label != oldLabel {
		r.tally = fmt.Sprint(w.log.Name(), ".", len(w.runs))
		if err := os.WriteFile(r.tally, nil, 0o600); err != nil {
			return err
		}
		cmd.Args = append(cmd.Args, "-tally", r.tally)
		if t.variant == withStore {
			cmd.Args = append(cmd.Args, "-callback")
		}
	}
	if w.label == "" {
		t.mu.Lock()
		t.runs = append(t.runs, r)
		t.mu.Unlock()
	}
	stdout, out, err := os.Pipe()
	if err != nil {
		return err
	}
	defer out.Close()
	cmd.Stdout = out
	go r.follow(stdout)
	w.runs = append(w.runs, r)
	w.process, err = proctest.StartProcess(cmd)
	return err
}

// added returns how many events of its own the process has begun to add.
func (r *run) added() (int64, error) {
	info, err := os.Stat(r.tally)
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func (r *run) follow(stdout io.ReadCloser) {
	defer close(r.read)
	defer stdout.Close()
	for in := bufio.NewScanner(stdout); in.Scan(); {
		if n, err := strconv.ParseInt(in.Text(), 10, 64); err == nil {
			r.flushed.Store(n)
		}
	}
}

func (w *worker) current() *run { return w.runs[len(w.runs)-1] }

// awaitFlush waits until the worker has flushed further events.
func (w *worker) awaitFlush(ctx context.Context) error {
	before := w.current().flushed.Load()
	return w.trial.await(ctx, func() error {
		if w.current().flushed.Load() == before {
			return fmt.Errorf("the %s worker does not flush", w)
		}
		return nil
	})
}

func (w *worker) quit(ctx context.Context) error {
	if err := w.process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	return w.awaitExit(ctx)
}

// awaitExit fails unless the worker closes its aggregator without an error.
func (w *worker) awaitExit(ctx context.Context) error { return w.awaitCode(ctx, 0) }

func (w *worker) awaitCode(ctx context.Context, want int) error {
	err := w.awaitProcess(ctx, want)
	if err == nil {
		<-w.current().read
	}
	return err
}

func (w *worker) awaitProcess(ctx context.Context, want int) error {
	ctx, cancel := context.WithTimeout(ctx, w.trial.Timeout)
	defer cancel()
	select {
	case <-w.process.Done():
	case <-ctx.Done():
		return fmt.Errorf("the %s worker does not exit", w)
	}
	if w.process.Code() != want {
		return fmt.Errorf("the %s worker has exited with code %d, want %d", w, w.process.Code(), want)
	}
	return nil
}

func (w *worker) kill() error {
	if w.process == nil {
		return nil
	}
	return w.process.Kill()
}

func (w *worker) close() {
	w.kill()
	w.proxy.close()
	w.log.Close()
}

// logText returns nothing if the log cannot be read, so a trial that waits for a line in it fails.
func (w *worker) logText() string {
	text, _ := os.ReadFile(w.log.Name())
	return string(text)
}

// unread returns what the worker has logged since [trial.markLogsRead].
func (w *worker) unread() string { return w.logText()[w.read:] }

func (w *worker) lastLine() string {
	text := strings.TrimSpace(w.logText())
	return text[strings.LastIndex(text, "\n")+1:]
}

func (w *worker) logTail() string {
	text := w.logText()
	return text[max(0, len(text)-1500):]
}
