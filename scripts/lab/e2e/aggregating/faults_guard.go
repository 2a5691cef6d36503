//go:build unix

package aggregating

import (
	"context"
	"errors"
	"fmt"
	"os"

	"phonond/scripts/harness/proctest"
)

// The scenarios in this file leave the workers with a database that is not as they have left it.

// swap replaces the database with one that does not match the cluster, and returns its contents.
func (t *trial) swap(ctx context.Context, other database) (string, error) {
	contents, err := other.contents(ctx)
	if err != nil {
		return "", err
	}
	return contents, t.db.replaceWith(ctx, other)
}

// rollBack replaces the database with a dump that lacks some generations.
func (t *trial) rollBack(ctx context.Context) (contents string, _ error) {
	restored, err := t.db.copy(ctx)
	if err != nil {
		return "", err
	}
	if err := errors.Join(t.awaitProgress(ctx), t.awaitProgress(ctx)); err != nil {
		return "", err
	}
	return t.swap(ctx, restored)
}

// dump restores an older dump under running workers.
func (t *trial) dump(ctx context.Context) error {
	contents, err := t.rollBack(ctx)
	if err != nil {
		return err
	}
	return t.refuseAndResolve(ctx, behind, contents, "--replay")
}

// dumpAndClose restores an older dump. Each worker must then fail to close, when it is the only one.
func (t *trial) dumpAndClose(ctx context.Context) error {
	contents, err := t.rollBack(ctx)
	if err := errors.Join(err, t.eachWorker((*worker).kill)); err != nil {
		return err
	}
	for _, w := range t.workers {
		if err := w.start(); err != nil {
			return err
		}
		if err := errors.Join(w.awaitFlush(ctx), w.process.Signal(os.Interrupt)); err != nil {
			return err
		}
		if err := w.awaitCode(ctx, 1); err != nil {
			return err
		}
		if last := w.lastLine(); findIn(last, behind) == "" {
			return fmt.Errorf("the %s worker has exited without naming the cause and a command: %s", w.client, last)
		}
	}
	t.markLogsRead()
	if err := t.eachWorker((*worker).start); err != nil {
		return err
	}
	return t.refuseAndResolve(ctx, behind, contents, "--replay")
}

// promotion fails over to a streaming replica that lacks the last generations.
func (t *trial) promotion(ctx context.Context) error {
	replica, err := t.db.server.StartReplica(ctx)
	if err != nil {
		return err
	}
	defer replica.Close()
	standby := database{replica, t.db.name}
	position, err := t.position(ctx)
	if err != nil {
		return err
	}
	if err := t.await(ctx, func() error { return standby.has(ctx, position+sourceKeys) }); err != nil {
		return fmt.Errorf("the replica does not stream: %w", err)
	}
	if err := errors.Join(replica.StopStreaming(ctx), t.awaitProgress(ctx), t.awaitProgress(ctx)); err != nil {
		return err
	}
	t.db.server.Crash()
	if err := replica.Promote(ctx); err != nil {
		return err
	}
	contents, err := t.swap(ctx, standby)
	if err != nil {
		return err
	}
	return t.refuseAndResolve(ctx, behind, contents, "--replay")
}

// newServer starts a server with an empty database of the same name as the trial's.
func (t *trial) newServer(ctx context.Context) (database, error) {
	server, err := proctest.StartPostgres(ctx)
	if err != nil {
		return database{}, err
	}
	db := database{server, t.db.name}
	if err := db.create(ctx); err != nil {
		server.Close()
		return database{}, err
	}
	return db, nil
}

// emptied restarts the server without its data. The workers warn and go on, and the table is rebuilt as they advise.
func (t *trial) emptied(ctx context.Context) error {
	empty, err := t.newServer(ctx)
	if err != nil {
		return err
	}
	defer empty.server.Close()
	if err := t.db.replaceWith(ctx, empty); err != nil {
		return err
	}
	report, err := t.awaitReport(ctx, missing, t.workers...)
	if err != nil {
		return err
	}
	position, err := t.position(ctx)
	if err := errors.Join(err, t.quitWorkers(ctx)); err != nil {
		return err
	}
	if err := t.db.exec(ctx, "DELETE FROM totals; DELETE FROM phonond_aggregators"); err != nil {
		return err
	}
	if err := errors.Join(t.resolve(ctx, report, "--replay"), t.eachWorker((*worker).start)); err != nil {
		return err
	}
	return t.awaitStored(ctx, position)
}

// replaced brings up another cluster's database at the same address, which that cluster has written during the outage.
func (t *trial) replaced(ctx context.Context) error {
	other, err := t.newServer(ctx)
	if err != nil {
		return err
	}
	defer other.server.Close()
	t.db.server.Crash()
	if err := errors.Join(t.awaitFailures(ctx, 1), t.tryDev(ctx, other)); err != nil {
		return err
	}
	contents, err := t.swap(ctx, other)
	if err != nil {
		return err
	}
	return t.refuseAndResolve(ctx, foreign, contents, "--replay")
}

// loseGuard returns a scenario that deletes the guard, but not the totals. Each worker must warn, and go on.
func loseGuard(statement string) func(*trial, context.Context) error {
	return func(t *trial, ctx context.Context) error {
		defer t.sole.Store(nil)
		lose := func(ctx context.Context, _ *injection) error {
			t.markLogsRead()
			return t.db.exec(ctx, statement)
		}
		for _, w := range t.workers {
			t.sole.Store(w)
			if err := t.inject(ctx, w, point{command: "AGG.DONE", after: true}, []action{lose}); err != nil {
				return fmt.Errorf("%s: %w", w.client, err)
			}
			if _, err := t.awaitReport(ctx, missing, w); err != nil {
				return fmt.Errorf("%s: %w", w.client, err)
			}
		}
		return nil
	}
}
