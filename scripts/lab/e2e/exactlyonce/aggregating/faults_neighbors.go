//go:build unix

package aggregating

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// In these scenarios, the workers of a second cluster or of another release write the database too.

// withDev runs a worker of each client on a new "phonond dev", as a developer who tries the application would.
func (t *trial) withDev(ctx context.Context, db database, flags []string, use func([]*worker) error) error {
	dev, err := proctest.StartDev(ctx, t.Server, t.Dir, "--topology", "dev=1")
	if err != nil {
		return err
	}
	defer dev.Stop()
	s := setup{program: t.program, label: "dev-", nodes: []string{dev.Addr(0)}, db: db, flags: flags}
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
func (t *trial) tryDev(ctx context.Context, db database, flags ...string) error {
	return t.withDev(ctx, db, flags, func(workers []*worker) error { return flushAndQuit(ctx, workers) })
}

func flushAndQuit(ctx context.Context, workers []*worker) error {
	if err := proctest.Parallel(len(workers), func(i int) error { return workers[i].awaitFlush(ctx) }); err != nil {
		return err
	}
	return proctest.Parallel(len(workers), func(i int) error { return workers[i].quit(ctx) })
}

// devFirst has a second cluster use the database before the trial's cluster has the aggregator. The second one is
// younger, so its generations are higher. For the opposite order, see [trial.rebuilt].
func (t *trial) devFirst(ctx context.Context) error {
	if err := t.tryDev(ctx, t.db); err != nil {
		return err
	}
	contents, err := t.db.contents(ctx)
	if err := errors.Join(err, t.startOwnWorkers(ctx)); err != nil {
		return err
	}
	return t.refuseAndResolve(ctx, foreign, contents, "--replay")
}

// undisturbed fails if a worker has asked for a command, other than one that was run.
func (t *trial) undisturbed(context.Context) error {
	if report := findReport("", t.workers); report != "" {
		return errors.New("a worker asks for a command: " + report)
	}
	return nil
}

// devBetween returns a scenario in which a second cluster uses the database while the workers are stopped. flags are
// for its workers.
func devBetween(option string, flags ...string) func(*trial, context.Context) error {
	return func(t *trial, ctx context.Context) error {
		if err := t.quitWorkers(ctx); err != nil {
			return err
		}
		if err := t.tryDev(ctx, t.db, flags...); err != nil {
			return err
		}
		contents, err := t.db.contents(ctx)
		if err := errors.Join(err, t.eachWorker((*worker).start)); err != nil {
			return err
		}
		return t.refuseAndResolve(ctx, foreign, contents, option)
	}
}

// devBeside runs a second cluster at the same time, until the workers of one of the two refuse to store.
func (t *trial) devBeside(ctx context.Context) error {
	if err := t.withDev(ctx, t.db, nil, func(others []*worker) error {
		_, err := t.awaitReport(ctx, "MISMATCH", append(others, t.workers...)...)
		return err
	}); err != nil {
		return err
	}
	replays, err := t.settle(ctx)
	t.Notef("%d replays", replays)
	return err
}

func buildOldWorkers(ctx context.Context, dir string) (*rig.Program, error) {
	old, err := rig.OpenVersion(ctx, proctest.OldestPeer, filepath.Join(dir, proctest.OldestPeer))
	if err != nil {
		return nil, err
	}
	return old.BuildWorker(ctx)
}

// oldWorkersFirst has the workers of an old release create the guard, and store in it.
func (t *trial) oldWorkersFirst(ctx context.Context) (err error) {
	s := t.setup()
	s.label = "old-"
	s.program, err = t.buildOld()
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
