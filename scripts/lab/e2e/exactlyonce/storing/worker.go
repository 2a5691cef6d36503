//go:build unix

package storing

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// worker is a process with the role storing. It reads these commands, one per line:
//
//	set KEY EVENT ...   add each event to the cache
//	merge               flush without waiting for the database
//	flush               flush, and wait until the records are stored
//	usage               reply with the bytes of live memory, and the number of threads or goroutines
//	quit                close the cache and the process, and exit
//
// At startup and after each command it prints "ok", or "error" with "pending", "mismatch", "dead" or "other" and a
// text. Whenever it is asked to store records, it prints "try RESOURCE GENERATION ...".
type worker struct {
	*rig.Worker
	trial  *trial
	fleet  *fleet
	cached []string // events added since the last flush

	// If the trial is metered:
	proxy    *rig.Proxy
	commands atomic.Int64 // REF.* commands
}

func (t *trial) startWorker(program *rig.Program, f *fleet, flags string) error {
	w := &worker{trial: t, fleet: f}
	log, err := t.NewLog(fmt.Sprint(f.client, "-", len(f.workers)))
	if err != nil {
		return err
	}
	addrs := proctest.Addrs(t.Cluster.Nodes())
	first := len(f.workers) % len(addrs)
	addrs = append(addrs[first:], addrs[:first]...)
	if t.metered {
		w.proxy, err = rig.StartProxy(addrs[:1], rig.Hooks{Inspect: w.count})
		if err != nil {
			return err
		}
		t.Cleanup(w.proxy.Close)
		addrs = []string{w.proxy.Addr()}
	}
	cmd := program.Command(f.client,
		"-role", "storing",
		"-addr", strings.Join(addrs, ","),
		"-name", f.collection,
		"-database", t.databaseURL()+"&application_name="+f.collection)
	cmd.Args = append(cmd.Args, strings.Fields(flags)...)
	f.workers = append(f.workers, w)
	w.Worker, err = t.StartWorker(cmd, log, w.noticeAttempts)
	return err
}

// count is the proxy's hook.
func (w *worker) count(m rig.Message) (pause func()) {
	if m.Reply == nil && strings.HasPrefix(m.Args[0], "REF.") {
		w.commands.Add(1)
	}
	return nil
}

func (w *worker) noticeAttempts(line string) bool {
	tried, ok := strings.CutPrefix(line, "try ")
	if !ok {
		return false
	}
	for words := strings.Fields(tried); len(words) >= 2; words = words[2:] {
		w.trial.attempts.try(attempt{resource: words[0], generation: words[1]}, time.Now())
	}
	return true
}

// expect sends a command, and fails unless the reply starts with want.
func (w *worker) expect(ctx context.Context, command, want string) error {
	w.Send(command)
	return w.awaitReply(ctx, command, want)
}

func (w *worker) awaitReply(ctx context.Context, command, want string) error {
	reply, err := w.Reply(ctx, command)
	if err == nil && !strings.HasPrefix(reply, want) {
		err = fmt.Errorf("%s replied to %.40q with %.300q, want %q", w, command, reply, want)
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
		err = w.trial.Await(ctx, func() error { return w.must(ctx, "merge") })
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
	return w.trial.Await(ctx, func() error {
		n, err := w.trial.Call("REF.COUNT", w.fleet.resource(key))
		if err == nil && n.Int == 0 {
			err = fmt.Errorf("%s has no reference to %s", w, key)
		}
		return err
	})
}

type usage struct{ bytes, threads int }

func (w *worker) usage(ctx context.Context) (u usage, _ error) {
	reply, err := w.Ask(ctx, "usage")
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
