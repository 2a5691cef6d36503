//go:build unix

package merging

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// fault is a failure injected while a worker is paused before or after a step of the merge protocol.
type fault struct {
	name    string
	clients []string
	at      func(point) bool // selects the points at which the fault applies; nil selects all
	actions []action
}

// action is one part of a fault. It gets the connection of the paused message, or nil for a database write.
type action func(context.Context, *worker, *rig.Link) error

// Faults that need special handling: killing the leader, and deleting the hash of reference holders.
const (
	faultLeader   = "leader"
	faultNodelist = "nodelist"
)

var (
	// The clients to which a fault applies. asyncio differs from threaded Python only in cancellation.
	both     = []string{rig.Go, rig.Python}
	all      = rig.Clients
	threaded = []string{rig.Python}
)

var faults = []fault{
	{"kill", both, nil, []action{kill, cut}},
	{"stop", both, nil, []action{suspend}},
	{"interrupt", all, nil, []action{interrupt(os.Interrupt)}}, // KeyboardInterrupt, or a cancelled context or task
	{"cut+interrupt", all, nil, []action{cut, interrupt(os.Interrupt)}},
	{"exit", threaded, nil, []action{interrupt(syscall.SIGTERM)}},    // Python calls sys.exit in a signal handler
	{"handler", threaded, nil, []action{interrupt(syscall.SIGUSR1)}}, // Python calls expire_all in a signal handler
	{"cut", both, nil, []action{cut}},
	{"late", both, func(p point) bool { return !p.after && p.name != stepStore }, []action{delayRequest}},
	{"slow", both, point.takesOver, []action{awaitTakeover}},
	{"session", both, nil, []action{closeSession}},
	{"cut+session", both, nil, []action{closeSession, cut}},
	{"partition", both, nil, []action{partition}},
	{faultNodelist, both, nil, []action{deleteNodelists}},
	{"cut+" + faultNodelist, both, nil, []action{deleteNodelists, cut}},
	{faultLeader, both, nil, []action{killLeader}},
}

func (f fault) applies(client string, p point) bool {
	return slices.Contains(f.clients, client) && (f.at == nil || f.at(p))
}

// inject injects the fault, and returns when the worker may continue.
func (f fault) inject(ctx context.Context, w *worker, p point, l *rig.Link) {
	w.logf("FAULT %s %s", f.name, p)
	for _, act := range f.actions {
		if err := act(ctx, w, l); err != nil && ctx.Err() == nil {
			w.experiment.fail(fmt.Errorf("inject %s: %w", f.name, err))
		}
	}
	w.logf("resumes")
}

func kill(_ context.Context, w *worker, _ *rig.Link) error { return w.kill() }

// cut closes the worker's connections, which drops the paused message.
func cut(_ context.Context, w *worker, _ *rig.Link) error {
	w.proxy.Cut("")
	return nil
}

// suspend stops the worker until its session has expired and other workers have stored its pending records.
func suspend(ctx context.Context, w *worker, l *rig.Link) error {
	if err := w.Signal(syscall.SIGSTOP); err != nil {
		return unlessExited(err)
	}
	defer w.Signal(syscall.SIGCONT)
	return awaitExpiry(ctx, w, l)
}

// partition drops the paused message, and isolates the running worker until its session has expired and other
// workers have taken over its pending database writes.
func partition(ctx context.Context, w *worker, l *rig.Link) error {
	w.proxy.Partition(true)
	defer w.proxy.Partition(false)
	return awaitExpiry(ctx, w, l)
}

func awaitExpiry(ctx context.Context, w *worker, l *rig.Link) error {
	if err := proctest.Poll(ctx, w.experiment.timeout, pollEvery, func() error {
		info, err := w.experiment.call(ctx, "SESSION.INFO", w.lastSession())
		if err == nil && info.Kind == resp.Array && len(info.Elems) > 0 {
			return fmt.Errorf("session %s has not expired", w.lastSession())
		}
		return proctest.Final(err)
	}); err != nil {
		return err
	}
	return awaitTakeover(ctx, w, l)
}

// awaitTakeover gives other workers time to store what w left unstored. They poll twice per session TTL.
func awaitTakeover(ctx context.Context, w *worker, _ *rig.Link) error {
	_, err := w.experiment.awaitAbsent(ctx, w.experiment.ttl, w.experiment.keys(completionsKey))
	return err
}

// interrupt sends a signal, unless the worker is quitting already.
func interrupt(signal os.Signal) action {
	return func(_ context.Context, w *worker, _ *rig.Link) error {
		if w.quitting.Swap(true) {
			return nil
		}
		if err := w.Signal(signal); err != nil {
			return unlessExited(err)
		}
		select {
		case <-w.interrupted:
		case <-time.After(w.experiment.ttl): // give up waiting: Python runs a signal handler only when its main thread is not blocked
		}
		return nil
	}
}

func unlessExited(err error) error {
	if err == os.ErrProcessDone {
		return nil
	}
	return err
}

// delayRequest breaks the connection on the worker's side only, and delivers the request after the worker's next flush.
func delayRequest(ctx context.Context, w *worker, l *rig.Link) error {
	before := w.flushes.Load()
	l.Disconnect()
	// A worker that does not flush in time gets the request delivered anyway, and its call counts as hung.
	proctest.Poll(ctx, w.experiment.timeout, pollEvery, func() error {
		if w.flushes.Load() == before && !w.Exited() {
			return errors.New("no flush")
		}
		return nil
	})
	return ctx.Err()
}

// closeSession closes the worker's session without the worker noticing.
func closeSession(ctx context.Context, w *worker, _ *rig.Link) error {
	_, err := w.experiment.call(ctx, "SESSION.CLOSE", w.lastSession())
	return err
}

func deleteNodelists(ctx context.Context, w *worker, _ *rig.Link) error {
	_, err := w.experiment.call(ctx, append([]string{"DEL"}, w.experiment.keys(nodelistKey)...)...)
	return err
}

// killLeader kills the leader. The paused message is lost if it was on a connection to that node.
func killLeader(ctx context.Context, w *worker, _ *rig.Link) error {
	node, err := w.experiment.killLeader(ctx)
	if err == nil {
		w.proxy.Cut(node)
	}
	return err
}
