//go:build unix

package storing

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
)

// worker is a process from the directory worker. It reads these commands, one per line:
//
//	set KEY EVENT ...   add each event to the cache
//	merge               flush without waiting for the database
//	flush               flush, and wait until the records are stored
//	usage               reply with the bytes of live memory, and the number of threads or goroutines
//	quit                close the cache and the process, and exit
//
// At startup and after each command it prints "ok", or "error" with "pending", "dead" or "other" and a text.
// Whenever it is asked to store records, it prints "try RESOURCE GENERATION ...".
type worker struct {
	trial   *trial
	fleet   *fleet
	name    string
	process *proctest.Process
	stdin   *os.File
	meter   *meter // counts the worker's traffic, if the trial is metered
	replies chan string
	log     tail
	cached  []string // events added since the last flush
}

func (t *trial) startWorker(f *fleet, flags string) (err error) {
	w := &worker{trial: t, fleet: f, name: fmt.Sprint(f.client, "-", len(f.workers)), replies: make(chan string, 1)}
	addrs := proctest.Addrs(t.cluster.Nodes())
	first := len(f.workers) % len(addrs)
	addrs = append(addrs[first:], addrs[:first]...)
	if t.metered {
		w.meter, err = startMeter(addrs[0])
		if err != nil {
			return err
		}
		addrs = []string{w.meter.listener.Addr().String()}
	}
	cmd := t.WorkerCommand("storing", f.client)
	cmd.Args = append(cmd.Args, "-addrs", strings.Join(addrs, ","), "-collection", f.collection, "-database", t.postgres.URL(t.name))
	cmd.Args = append(cmd.Args, strings.Fields(flags)...)
	in, stdin, err := os.Pipe()
	if err != nil {
		return err
	}
	defer in.Close()
	stdout, out, err := os.Pipe()
	if err != nil {
		return err
	}
	defer out.Close()
	w.stdin = stdin
	cmd.Stdin = in
	cmd.Stdout = out
	cmd.Stderr = &w.log
	go w.read(stdout)
	w.process, err = proctest.StartProcess(cmd)
	if err == nil {
		f.workers = append(f.workers, w)
	}
	return err
}

func (w *worker) read(stdout *os.File) {
	defer close(w.replies)
	defer stdout.Close()
	for in := bufio.NewScanner(stdout); in.Scan(); {
		tried, ok := strings.CutPrefix(in.Text(), "try ")
		if !ok {
			w.replies <- in.Text()
			continue
		}
		for words := strings.Fields(tried); len(words) >= 2; words = words[2:] {
			w.trial.attempts.try(attempt{resource: words[0], generation: words[1]}, time.Now())
		}
	}
}

// do returns the reply to a command. Without a command it waits for the start.
func (w *worker) do(ctx context.Context, command string) (reply string, err error) {
	if command != "" {
		fmt.Fprintln(w.stdin, command) // if the worker has exited, replies is closed
	}
	select {
	case reply, ok := <-w.replies:
		if !ok {
			err = violation{fmt.Errorf("%s exited with code %d", w.name, w.process.Code())}
		}
		return reply, err
	case <-time.After(w.trial.Timeout):
		return "", violation{fmt.Errorf("%s does not reply to %.40q", w.name, command)}
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// expect fails unless the reply to a command starts with want.
func (w *worker) expect(ctx context.Context, command, want string) error {
	reply, err := w.do(ctx, command)
	if err == nil && !strings.HasPrefix(reply, want) {
		err = fmt.Errorf("%s replied to %.40q with %.300q, want %q", w.name, command, reply, want)
	}
	return err
}

func (w *worker) must(ctx context.Context, command string) error { return w.expect(ctx, command, "ok") }

// set adds a new event for each key.
func (w *worker) set(ctx context.Context, keys ...string) error {
	command := "set"
	for _, key := range keys {
		id := w.trial.ledger.Issue(w.fleet.resource(key))
		w.cached = append(w.cached, id)
		command += " " + key + " " + id
	}
	return w.must(ctx, command)
}

// merge acknowledges the cached events. Only a fault of the cluster excuses an error.
func (w *worker) merge(ctx context.Context) (err error) {
	if w.trial.ownCluster {
		err = w.trial.await(ctx, func() error { return w.must(ctx, "merge") })
	} else {
		err = w.must(ctx, "merge")
	}
	if err == nil {
		w.trial.ledger.Acknowledge(w.cached...)
		w.cached = nil
	}
	return err
}

func (w *worker) send(ctx context.Context, keys ...string) error {
	if err := w.set(ctx, keys...); err != nil {
		return err
	}
	return w.merge(ctx)
}

// hold adds an event, and waits until the worker has its reference. The key must have no other.
func (w *worker) hold(ctx context.Context, key string) error {
	if err := w.set(ctx, key); err != nil {
		return err
	}
	return w.trial.await(ctx, func() error {
		n, err := w.trial.call("REF.COUNT", w.fleet.resource(key))
		if err == nil && n.Int == 0 {
			err = fmt.Errorf("%s has no reference to %s", w.name, key)
		}
		return err
	})
}

type usage struct{ bytes, threads int }

func (w *worker) usage(ctx context.Context) (u usage, _ error) {
	reply, err := w.do(ctx, "usage")
	if err == nil {
		_, err = fmt.Sscanf(reply, "ok %d %d", &u.bytes, &u.threads)
	}
	return u, err
}

func (w *worker) quit(ctx context.Context) error {
	if len(w.cached) > 0 {
		return errors.New("the scenario has left events in a cache")
	}
	return w.must(ctx, "quit")
}

func (w *worker) kill() {
	w.process.Kill()
	w.stdin.Close()
	if w.meter != nil {
		w.meter.close()
	}
}

// tail keeps the end of a log.
type tail struct {
	mu   sync.Mutex
	text []byte
}

func (t *tail) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.text = append(t.text, b...)
	t.text = t.text[max(0, len(t.text)-2000):]
	return len(b), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(t.text)
}
