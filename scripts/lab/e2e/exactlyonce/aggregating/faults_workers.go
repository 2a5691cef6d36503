//go:build unix

package aggregating

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"syscall"
	"time"

	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// injection is a fault of a worker whose message is paused.
type injection struct {
	*worker
	paused
	exited bool // the worker has been killed
	closes bool // the worker has been told to exit
}

// action is one part of a fault.
type action func(context.Context, *injection) error

// The commit lies between AGG.REJECT and AGG.DONE.
var commands = []string{"AGG.ADD", "AGG.CLAIM", "AGG.GUARD", "AGG.READ", "AGG.REJECT", "AGG.DONE"}

// atEachPoint returns a scenario that injects a fault before and after each command of each worker.
func atEachPoint(actions ...action) func(*trial, context.Context) error {
	return func(t *trial, ctx context.Context) error {
		injected := 0
		for _, w := range t.workers {
			sample := rand.IntN(2 * len(commands))
			for i := range 2 * len(commands) {
				if p := (point{command: commands[i/2], after: i%2 == 1}); !t.Short || i == sample {
					if err := t.inject(ctx, w, p, actions); err != nil {
						return fmt.Errorf("%s at %+v: %w", w.client, p, err)
					}
					injected++
				}
			}
		}
		t.Notef("%d faults", injected)
		return nil
	}
}

func (t *trial) inject(ctx context.Context, w *worker, p point, actions []action) (err error) {
	in := &injection{worker: w}
	defer t.trap.set(nil, p)
	select {
	case in.paused = <-t.trap.set(w, p):
	case <-time.After(t.Timeout):
		return errors.New("the worker does not get there")
	case <-ctx.Done():
		return ctx.Err()
	}
	for _, act := range actions {
		err = errors.Join(err, act(ctx, in))
	}
	close(in.resume)
	if in.closes {
		t.earlyEnds++
		err = errors.Join(err, w.awaitExit(ctx))
	}
	if err == nil && (in.exited || in.closes) {
		err = w.start()
	}
	if err != nil {
		return err
	}
	return w.awaitFlush(ctx)
}

func kill(_ context.Context, in *injection) error {
	in.exited = true
	return in.process.Kill()
}

// cut closes the worker's connections, which drops the paused message.
func cut(_ context.Context, in *injection) error {
	in.proxy.Cut("")
	return nil
}

// suspend stops the worker until its session has expired, and the others have stored without it.
func suspend(ctx context.Context, in *injection) error {
	if err := in.process.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	defer in.process.Signal(syscall.SIGCONT)
	return awaitTakeover(ctx, in)
}

func partition(ctx context.Context, in *injection) error {
	in.proxy.Partition(true)
	defer in.proxy.Partition(false)
	return awaitTakeover(ctx, in)
}

func awaitTakeover(ctx context.Context, in *injection) error {
	position, err := in.trial.position(ctx)
	if err != nil {
		return err
	}
	return in.trial.awaitStored(ctx, position+sourceKeys)
}

func interrupt(signal os.Signal) action {
	return func(_ context.Context, in *injection) error {
		in.closes = true
		return in.process.Signal(signal)
	}
}

// flushInHandler has the worker flush in a signal handler.
func flushInHandler(_ context.Context, in *injection) error {
	return in.process.Signal(syscall.SIGUSR1)
}

// delayRequest breaks the connection on the worker's side only, and delivers the message after the worker's next flush.
func delayRequest(ctx context.Context, in *injection) error {
	in.link.Disconnect()
	return in.awaitFlush(ctx)
}

// closeSession closes the worker's session without the worker noticing.
func closeSession(_ context.Context, in *injection) error {
	session, _ := in.session.Load().(string)
	_, err := in.trial.Call("SESSION.CLOSE", session)
	return err
}

func deleteNodelist(_ context.Context, in *injection) error {
	in.trial.earlyEnds += 2
	_, err := in.trial.Call("DEL", "phonon_"+in.trial.name+".nodelist")
	return err
}

func killLeader(ctx context.Context, in *injection) error {
	t := in.trial
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	leader, err := t.Cluster.Nodes()[0].Leader(ctx, rig.Region, nil)
	if err != nil {
		return err
	}
	if err := leader.Kill(); err != nil {
		return err
	}
	return leader.StartAndWait(ctx)
}
