package sqlguard

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"weak"

	"phonond/client"
	"phonond/client/internal/sqltable"
)

// This file makes the transaction atomic and durable, whatever the pool's settings are: the cluster forgets a record
// once it is committed.

// durableCommit is appended to findMarks in PostgreSQL, where it saves a round trip. It adds no row.
const durableCommit = ` UNION ALL SELECT '', 0 WHERE (` + sqltable.DurableCommit + `) = ''`

// lockSQLite takes SQLite's write lock, and changes nothing. After a read, SQLite would not wait for that lock.
const lockSQLite = "UPDATE phonond_generations SET generation = generation WHERE 0"

// dialects maps a weak pointer to each pool to its [sqltable.Dialect].
var dialects sync.Map

// dialectOf asks the database only once for each pool.
func dialectOf(ctx context.Context, db *sql.DB) (sqltable.Dialect, error) {
	key := weak.Make(db)
	if known, ok := dialects.Load(key); ok {
		return known.(sqltable.Dialect), nil
	}
	dialect, err := sqltable.FindDialect(ctx, db)
	if err == nil {
		dialects.Store(key, dialect)
		runtime.AddCleanup(db, dialects.Delete, any(key))
	}
	return dialect, err
}

// transact runs f in a transaction, and commits unless it fails.
func transact(ctx context.Context, db *sql.DB, dialect sqltable.Dialect, f func(*sql.Tx) error) error {
	conn, err := db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	if dialect == sqltable.SQLite {
		restore, err := sqltable.PrepareSQLite(ctx, conn)
		defer sqltable.Restore(ctx, conn, restore...)
		if err != nil {
			return markRefusal(err)
		}
	}

	tx, err := conn.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if dialect == sqltable.SQLite {
		if _, err := tx.ExecContext(ctx, lockSQLite); err != nil {
			return fmt.Errorf("lock the guard: %w", err)
		}
		if err := sqltable.CheckCommit(ctx, tx, "phonond_generations", ""); err != nil {
			return markRefusal(err)
		}
	}
	if err := f(tx); err != nil {
		return err
	}
	return tx.Commit()
}

func markRefusal(err error) error {
	if _, ok := errors.AsType[sqltable.JournalError](err); ok {
		return fmt.Errorf("%w: %w", client.ErrConfig, err)
	}
	return err
}
