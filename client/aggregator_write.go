package client

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
)

// This file calls Store inside the guard's transaction, and notices one that writes outside it. *sql.Tx is a concrete
// type that cannot be observed, so the database is asked what the transaction has done.

// storeUse is what a process has seen of how Store writes.
type storeUse struct {
	inside   atomic.Bool // a call has used tx; from then on, one that does not has merely skipped its rows
	reported atomic.Bool
}

// outside reports whether Store is taken to write outside the transaction, so that each call counts.
func (u *storeUse) outside() bool { return u.reported.Load() && !u.inside.Load() }

var errOutside = fmt.Errorf("%w: Store has not used its transaction; it must write through tx, not through DB, "+
	"or rows count again whenever it is repeated; to skip events, filter them before Add", ErrConfig)

// write calls Store, or writes the table. If the database rejects a row, write undoes the call, and returns the
// rejection. An error has the mark errStore if the rows may have caused it.
//
// idle means that the call is known not to have used the transaction. Unless watch is set, that is examined only until
// the first call that has.
func (a *rowsAttempt[K, V]) write(
	ctx context.Context, tx *guardedTx, rows []readRow[K, V], watch bool,
) (idle bool, rejection, err error) {
	if _, err := tx.ExecContext(ctx, "SAVEPOINT phonond_rows"); err != nil {
		return false, nil, err
	}
	var before int64
	if watch = watch || !a.use.inside.Load(); watch {
		if before, err = tx.activity(ctx); err != nil { // the user may not ask, so Store is trusted
			watch = false
			if _, err := tx.ExecContext(ctx, "ROLLBACK TO SAVEPOINT phonond_rows"); err != nil {
				return false, nil, err
			}
			a.use.inside.Store(true)
		}
	}

	failure := catchPanic(func() error {
		if a.table != nil {
			return a.merge(ctx, tx, rows)
		}
		return a.o.Store(ctx, tx.Tx, decoded(rows))
	})
	if watch {
		after, err := tx.activity(ctx)
		idle = err == nil && after == before+tx.activityOfAsking()
		if err == nil && !idle || isListed(err, abortedErrors) {
			a.use.inside.Store(true)
		}
	}
	if idle && !a.use.inside.Load() && (failure == nil || tx.cameFromOutside(failure)) {
		if !a.use.reported.Swap(true) {
			a.cluster.report(fmt.Errorf("the aggregator %s: %w", a.cluster.schema.name, errOutside))
		}
		// Halving counts some rows again, but retrying the whole generation would do so without end.
		if failure != nil && !concernsRow(failure) {
			return true, nil, fmt.Errorf("%w; %w", failure, errOutside)
		}
	}

	if failure != nil && !concernsRow(failure) {
		return idle, nil, markedError{error: advisePooler(failure), mark: errStore}
	}
	if err := tx.endSavepoint(ctx, failure != nil); err != nil {
		return idle, nil, markedError{mark: errStore, error: fmt.Errorf(
			"the transaction has ended or failed in Store, which must neither commit, roll back nor ignore errors: %w",
			errors.Join(failure, err))}
	}
	return idle, failure, nil
}

func (tx *guardedTx) endSavepoint(ctx context.Context, undo bool) error {
	if undo {
		if _, err := tx.ExecContext(ctx, "ROLLBACK TO SAVEPOINT phonond_rows"); err != nil {
			return err
		}
	}
	_, err := tx.ExecContext(ctx, "RELEASE SAVEPOINT phonond_rows")
	return err
}

// activity returns a number that changes when Store first uses the transaction, even if it changes no row.
func (tx *guardedTx) activity(ctx context.Context) (n int64, err error) {
	switch tx.dialect {
	case postgres: // a statement keeps a lock on each table that it reads or writes
		err = tx.QueryRowContext(ctx, "SELECT count(*) FROM pg_locks WHERE pid = pg_backend_pid()").Scan(&n)
	case mysql: // the number of statements
		err = tx.QueryRowContext(ctx, "SHOW SESSION STATUS LIKE 'Questions'").Scan(new(string), &n)
	case sqlite: // changes() is 1 after the guard's update, and 0 after a write that has changed nothing
		err = tx.QueryRowContext(ctx, "SELECT 2 * total_changes() + (changes() = 0)").Scan(&n)
	}
	return n, err
}

// activityOfAsking is how much a call of activity adds to the result of the next.
func (tx *guardedTx) activityOfAsking() int64 {
	if tx.dialect == mysql {
		return 1
	}
	return 0
}

// cameFromOutside reports whether the error of a call that has left the transaction idle is from another connection.
// Other errors prove nothing, since Store may check its rows before it writes.
func (tx *guardedTx) cameFromOutside(err error) bool {
	e, ok := findDatabaseError(err)
	if ok && tx.dialect == sqlite { // reads leave no trace there, but another writer waits for the transaction
		return e.is(lockedErrors)
	}
	// MySQL does not count a statement that it fails to prepare.
	return ok && (tx.dialect == postgres || e.is(rowErrors))
}
