//go:build unix

package aggregating

import (
	"context"
	"errors"
	"fmt"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// In these scenarios, the workers of a second cluster or of another release use the database too.

// withDev runs a worker of each client on a new "phonond dev", as a developer who tries the application would.
func (t *trial) withDev(ctx context.Context, db database, use func([]*worker) error) error {
	dev, err := proctest.StartDev(ctx, t.Server, t.Dir, "--topology", "dev=1")
	if err != nil {
		return err
	}
	defer dev.Stop()
	s := setup{program: t.program, label: "dev-", nodes: []string{dev.Addr(0)}, db: db}
	workers, err := t.startWorkers(s)
	for _, w := range workers {
		defer w.kill()
	}
	if err != nil {
		return err
	}
	t.earlyEnds += 2 + len(workers)
	return use(workers)
}

// tryDev has a second cluster store some events in a database, and stop.
func (t *trial) tryDev(ctx context.Context, db database) error {
	return t.withDev(ctx, db, func(workers []*worker) error { return flushAndQuit(ctx, workers) })
}

func flushAndQuit(ctx context.Context, workers []*worker) error {
	if err := proctest.Parallel(len(workers), func(i int) error { return workers[i].awaitFlush(ctx) }); err != nil {
		return err
	}
	return proctest.Parallel(len(workers), func(i int) error { return workers[i].quit(ctx) })
}

// devFirst has "phonond dev" use the database twice before the trial's cluster has the aggregator. Its second run must
// not be refused. It is younger than the trial's cluster, so its generations are higher. For the opposite order, see
// [trial.rebuilt].
func (t *trial) devFirst(ctx context.Context) error {
	if err := errors.Join(t.tryDev(ctx, t.db), t.tryDev(ctx, t.db)); err != nil {
		return err
	}
	contents, err := t.db.contents(ctx)
	if err := errors.Join(err, t.startOwnWorkers(ctx)); err != nil {
		return err
	}
	if err := t.refuseAndResolve(ctx, foreign, contents, "--accept"); err != nil {
		return err
	}
	defer t.markLogsRead() // a worker reports its refusal until that generation is stored
	return t.awaitProgress(ctx)
}

// undisturbed fails if a worker has asked for a command, other than one that was run.
func (t *trial) undisturbed(context.Context) error {
	if report := findReport("", t.workers); report != "" {
		return errors.New("a worker asks for a command: " + report)
	}
	return nil
}

// devBetween has a second cluster try the database while the workers are stopped.
func (t *trial) devBetween(ctx context.Context) error {
	if err := t.do(ctx, (*trial).quitWorkers, (*trial).refuseDev); err != nil {
		return err
	}
	return errors.Join(t.eachWorker((*worker).start), t.awaitProgress(ctx), t.undisturbed(ctx))
}

// devBeside has a second cluster try the database while the workers run.
func (t *trial) devBeside(ctx context.Context) error {
	return t.do(ctx, (*trial).refuseDev, (*trial).awaitProgress, (*trial).undisturbed)
}

// refuseDev expects each worker of a second cluster to refuse the database, and to store none of its own events.
func (t *trial) refuseDev(ctx context.Context) error {
	own := t.started
	defer t.sole.Store(nil)
	return t.withDev(ctx, t.db, func(workers []*worker) error {
		t.started = own
		for _, w := range workers {
			t.sole.Store(w)
			if _, err := t.awaitReport(ctx, foreign, w); err != nil {
				return fmt.Errorf("%s: %w", w, err)
			}
		}
		totals, err := t.db.totals(ctx)
		for _, w := range workers {
			if got, stored := totals[w.current().key]; stored {
				err = errors.Join(err, fmt.Errorf("%s has stored %+v", w, got))
			}
		}
		return err
	})
}

// oldWorkersFirst has the workers of an old release create the guard, and store in it.
func (t *trial) oldWorkersFirst(ctx context.Context) (err error) {
	s := t.setup()
	s.label = "old-"
	s.program, err = t.OldWorker()
	if err != nil {
		return err
	}
	workers, err := t.startWorkers(s)
	if err != nil {
		return err
	}
	t.earlyEnds += len(workers)
	if err := flushAndQuit(ctx, workers); err != nil {
		return err
	}
	return t.startOwnWorkers(ctx)
}

// mixedReleases starts the old workers again beside the current ones. Each is killed between its commit and AGG.DONE,
// and a worker of the other release finds that generation stored.
func (t *trial) mixedReleases(ctx context.Context) error {
	defer t.sole.Store(nil)
	current := t.workers
	old := t.started[:len(rig.Clients)]
	t.workers = t.started
	if err := proctest.Parallel(len(old), func(i int) error { return old[i].start() }); err != nil {
		return err
	}
	for i := range rig.Clients {
		for _, pair := range [][2]*worker{{old[i], current[i]}, {current[i], old[i]}} {
			t.sole.Store(pair[0])
			handOver := func(ctx context.Context, in *injection) error {
				t.sole.Store(pair[1])
				return errors.Join(kill(ctx, in), cut(ctx, in), awaitTakeover(ctx, in))
			}
			if err := t.inject(ctx, pair[0], point{command: "AGG.DONE"}, []action{handOver}); err != nil {
				return fmt.Errorf("%s: %w", pair[0], err)
			}
		}
	}
	return t.undisturbed(ctx)
}
