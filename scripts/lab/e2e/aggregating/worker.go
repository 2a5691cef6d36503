//go:build unix

package aggregating

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"

	"phonond/scripts/harness/proctest"
)

// worker is a process from the directory worker, which is restarted whenever a fault ends it. It adds events until it
// gets SIGINT or SIGTERM, and then closes its aggregator. After each flush, it prints how many events of its own it has
// added.
type worker struct {
	trial   *trial
	client  string
	proxy   *proxy
	log     *os.File
	process *proctest.Process
	runs    []*run
}

// run is one process of a worker.
type run struct {
	key     string
	flushed atomic.Int64
	read    chan struct{} // closed at the end of its output
}

func (t *trial) newWorker(client string) (w *worker, err error) {
	w = &worker{trial: t, client: client}
	w.log, err = os.CreateTemp(t.Dir, "worker-")
	if err != nil {
		return nil, err
	}
	w.proxy, err = startProxy(w)
	if err != nil {
		return nil, err
	}
	return w, w.start()
}

func (w *worker) start() (err error) {
	t, r := w.trial, &run{key: fmt.Sprint(w.client, "-", len(w.runs)), read: make(chan struct{})}
	cmd := t.WorkerCommand("aggregating", w.client)
	cmd.Args = append(cmd.Args, "-addr", w.proxy.listener.Addr().String(), "-name", t.name, "-key", r.key,
		"-database", t.postgres.URL(t.database()), "-every", fmt.Sprint(t.every.Seconds()))
	stdout, out, err := os.Pipe()
	if err != nil {
		return err
	}
	defer out.Close()
	cmd.Stdout = out
	cmd.Stderr = w.log
	go r.follow(stdout)
	w.runs = append(w.runs, r)
	w.process, err = proctest.StartProcess(cmd)
	return err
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
			return fmt.Errorf("the %s worker does not flush", w.client)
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
func (w *worker) awaitExit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, w.trial.Timeout)
	defer cancel()
	select {
	case <-w.process.Done():
	case <-ctx.Done():
		return fmt.Errorf("the %s worker does not exit", w.client)
	}
	<-w.current().read
	if w.process.Code() != 0 {
		return fmt.Errorf("the %s worker has exited with code %d", w.client, w.process.Code())
	}
	return nil
}

func (w *worker) close() {
	w.process.Kill()
	w.proxy.close()
	w.log.Close()
}

func (w *worker) logTail() []byte {
	text, _ := os.ReadFile(w.log.Name()) // it only explains another error
	return text[max(0, len(text)-1500):]
}
