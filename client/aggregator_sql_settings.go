package client

import (
	"context"
	"database/sql"
	"fmt"
	"math"
	"strconv"

	"phonond/client/internal/sqltable"
)

// This file gives the guard's transaction the durability and isolation that it needs, whatever the pool's defaults are.

// prepare does what is only possible before the transaction begins.
func (tx *guardedTx) prepare(ctx context.Context) (err error) {
	switch tx.dialect {
	case sqlite:
		tx.restore, err = sqltable.PrepareSQLite(ctx, tx.conn)
		return err
	case mysql:
		return tx.prepareMySQL(ctx)
	}
	tx.isolation = tx.guard.isolation
	return nil
}

// checkStoreCommit refuses a connection on which SQLite might commit only a part of the guard and of what a Store
// writes.
func (tx *guardedTx) checkStoreCommit(ctx context.Context) error {
	if hasTable := tx.guard.isolation != sql.LevelDefault; hasTable || tx.dialect != sqlite {
		return nil
	}
	return markUnfit(sqltable.CheckCommit(ctx, tx, "phonond_aggregators", ""))
}

func (tx *guardedTx) prepareMySQL(ctx context.Context) error {
	var timeout int64
	if err := tx.conn.QueryRowContext(ctx, "SELECT @@wait_timeout").Scan(&timeout); err != nil {
		return err
	}
	tx.restore = append(tx.restore, fmt.Sprint("SET SESSION wait_timeout = ", timeout))
	guards := sqltable.Table{Name: "phonond_aggregators"}
	if err := guards.CheckEngine(ctx, tx.conn); isUnfit(err) {
		if _, refusal := tx.conn.ExecContext(ctx, "ALTER TABLE phonond_aggregators ENGINE = InnoDB"); refusal != nil {
			return fmt.Errorf("%w; the worker could not: %w", err, refusal)
		}
	} else if err != nil {
		return err
	}
	if tx.guard.isolation == sql.LevelDefault {
		return nil
	}
	// A binary log of statements needs a higher level. Locking reads are current there too, but also lock gaps.
	format, err := sqltable.MySQLVariable(ctx, tx.conn, "binlog_format")
	if format != "STATEMENT" {
		tx.isolation = tx.guard.isolation
	}
	return err
}

// settings returns the first statements of the transaction. A worker that hangs must not keep the guard locked, so the
// database gets a timeout too.
func (tx *guardedTx) settings() []string {
	switch tx.dialect {
	case postgres:
		timeout := strconv.FormatInt(min(milliseconds(tx.guard.timeout), math.MaxInt32), 10)
		return []string{
			"SET LOCAL statement_timeout = " + timeout,
			"SET LOCAL idle_in_transaction_session_timeout = " + timeout,
			"SET CONSTRAINTS ALL IMMEDIATE", // at the commit, a violation would name no row
			sqltable.DurableCommit,
		}
	case mysql:
		return []string{fmt.Sprint("SET SESSION wait_timeout = ", int64(tx.guard.timeout.Seconds())+1)}
	}
	return nil
}
