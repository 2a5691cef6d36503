//go:build unix

package aggregating

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"

	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// setup is what a set of workers runs, and on which servers.
type setup struct {
	program *rig.Program
	label   string // tells the workers of another cluster or release from the trial's own
	nodes   []string
	db      database
	flags   []string
}

// worker is a process with the role aggregating, which is restarted whenever a fault ends it. It adds events until it
// gets SIGINT or SIGTERM, and then closes its aggregator. After each flush, it prints how many events of its own it has
// added.
type worker struct {
	setup
	trial   *trial
	client  string
	log     *rig.Log
	read    int // how many bytes of the log are dealt with
	process *rig.Worker
	runs    []*run

	proxy   *rig.Proxy
	session atomic.Value // the ID in the worker's latest AGG.CLAIM
}

// run is one process of a worker.
type run struct {
	key     string
	tally   string // a file, whose size the process sets to the number of each event of its own before it adds it
	flushed atomic.Int64
}

// startWorkers starts a worker of each client. They are killed at the end of the trial.
func (t *trial) startWorkers(s setup) (workers []*worker, err error) {
	for _, client := range rig.Clients {
		w := &worker{setup: s, trial: t, client: client}
		w.log, err = t.NewLog(w.String())
		if err != nil {
			return nil, err
		}
		if err := w.startProxy(); err != nil {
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

// command returns the command of a client's worker that connects to addrs.
func (t *trial) command(s setup, client string, addrs ...string) *exec.Cmd {
	cmd := s.program.Command(client,
		"-addr", strings.Join(addrs, ","),
		"-name", t.name,
		"-database", s.db.url(),
		"-every", fmt.Sprint(t.every.Seconds()))
	cmd.Args = append(cmd.Args, s.flags...)
	return cmd
}

func (w *worker) start() (err error) {
	t := w.trial
	r := &run{key: fmt.Sprint(w, "-", len(w.runs))}
	cmd := t.command(w.setup, w.client, w.proxy.Addr())
	cmd.Args = append(cmd.Args, "-key", r.key)
	r.tally = fmt.Sprint(w.log.File.Name(), ".", len(w.runs))
	if err := os.WriteFile(r.tally, nil, 0o600); err != nil {
		return err
	}
	cmd.Args = append(cmd.Args, "-role", "aggregating", "-tally", r.tally)
	if t.variant == withStore {
		cmd.Args = append(cmd.Args, "-callback")
	}
	if w.label == "" {
		t.mu.Lock()
		t.runs = append(t.runs, r)
		t.mu.Unlock()
	}
	w.runs = append(w.runs, r)
	w.process, err = t.StartWorker(cmd, w.log, r.noticeFlush)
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

func (r *run) noticeFlush(line string) bool {
	if n, err := strconv.ParseInt(line, 10, 64); err == nil {
		r.flushed.Store(n)
	}
	return true
}

func (w *worker) current() *run { return w.runs[len(w.runs)-1] }

// awaitFlush waits until the worker has flushed further events.
func (w *worker) awaitFlush(ctx context.Context) error {
	before := w.current().flushed.Load()
	return w.trial.Await(ctx, func() error {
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
func (w *worker) awaitExit(ctx context.Context) error { return w.process.AwaitExit(ctx, 0) }

func (w *worker) kill() error {
	if w.process == nil {
		return nil
	}
	return w.process.Kill()
}

// unread returns what the worker has logged since [trial.markLogsRead].
func (w *worker) unread() string { return w.log.Text()[w.read:] }

func (w *worker) lastLine() string {
	text := strings.TrimSpace(w.log.Text())
	return text[strings.LastIndex(text, "\n")+1:]
}
