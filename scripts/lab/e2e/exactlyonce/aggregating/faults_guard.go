//go:build unix

package aggregating

import (
	"context"
	"errors"
	"fmt"
	"os"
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
		if err := w.process.AwaitExit(ctx, 1); err != nil {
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
	replica, err := t.db.postgres().StartReplica(ctx)
	if err != nil {
		return err
	}
	defer replica.Close()
	standby := database{postgres{replica}, t.db.name}
	position, err := t.position(ctx)
	if err != nil {
		return err
	}
	if err := t.Await(ctx, func() error { return standby.has(ctx, position+sourceKeys) }); err != nil {
		return fmt.Errorf("the replica does not stream: %w", err)
	}
	if err := errors.Join(replica.StopStreaming(ctx), t.awaitProgress(ctx), t.awaitProgress(ctx)); err != nil {
		return err
	}
	t.db.postgres().Crash()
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
	server, err := startPostgres(ctx)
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

// refuseUnguarded expects the workers to leave a database without a guard as it is, until the operator resolves that.
func (t *trial) refuseUnguarded(ctx context.Context, option string) error {
	var contents string
	if err := t.Await(ctx, func() (err error) { // until a worker has created the guard's table
		contents, err = t.db.contents(ctx)
		return err
	}); err != nil {
		return err
	}
	return t.refuseAndResolve(ctx, unguarded, contents, option)
}

// emptied restarts the server without its data. The workers refuse to store, and the table is rebuilt as they advise.
func (t *trial) emptied(ctx context.Context) error {
	empty, err := t.newServer(ctx)
	if err != nil {
		return err
	}
	defer empty.server.Close()
	if err := t.db.replaceWith(ctx, empty); err != nil {
		return err
	}
	return t.refuseUnguarded(ctx, "--replay")
}

// replaced brings up another cluster's database at the same address, which that cluster has written during the outage.
func (t *trial) replaced(ctx context.Context) error {
	other, err := t.newServer(ctx)
	if err != nil {
		return err
	}
	defer other.server.Close()
	t.db.postgres().Crash()
	if err := errors.Join(t.awaitFailures(ctx, 1), t.tryDev(ctx, other)); err != nil {
		return err
	}
	contents, err := t.swap(ctx, other)
	if err != nil {
		return err
	}
	report, err := t.awaitRefusal(ctx, foreign, contents)
	if err != nil {
		return err
	}
	return t.resolveWith(ctx, report, "--replay") // the error offers only --accept, which does without the lost events
}

// loseGuard returns a scenario that deletes the guard, but not the totals. Each worker must refuse to store.
func loseGuard(statement string) func(*trial, context.Context) error {
	return func(t *trial, ctx context.Context) error {
		lose := func(ctx context.Context, _ *injection) error {
			t.markLogsRead()
			return t.db.exec(ctx, statement)
		}
		if err := t.inject(ctx, t.workers[0], point{command: "AGG.DONE", after: true}, []action{lose}); err != nil {
			return err
		}
		return t.refuseUnguarded(ctx, "--accept")
	}
}
