package client

import (
	"context"
	"database/sql"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"phonond/client/internal/sqltable"
)

// guard is an aggregator's row in the table phonond_aggregators: the last stored generation, and the positions of the
// sources at its end. The Python package uses the same table.
//
// The guard makes storing idempotent. The transaction that writes a generation's rows also locks and advances the
// guard, so a second attempt waits for the first, and then sees whether it has committed.
//
// A second row, the binding, says which cluster and table the guard belongs to, and holds the deferred rows. Only the
// cluster reads its text. Its db is -1 - db, and its generation is a key that the aggregators of one table share.
type guard struct {
	db      *sql.DB
	number  int // of the Redis database
	name    string
	timeout time.Duration // how long the database waits for a statement or for this process
	dialect atomic.Int32  // 0 until it is known
	// isolation is set for a table, whose statements must see what other writers have inserted meanwhile. A Store may
	// rely on the pool's own level.
	isolation sql.IsolationLevel
}

const (
	postgres = sqltable.Postgres
	sqlite   = sqltable.SQLite
	mysql    = sqltable.MySQL
)

const (
	createGuard = `CREATE TABLE IF NOT EXISTS phonond_aggregators (
    db INTEGER NOT NULL, name %s NOT NULL, generation BIGINT NOT NULL, positions %s NOT NULL, PRIMARY KEY (db, name))`
	insertGuard    = `INSERT INTO phonond_aggregators (db, name, generation, positions) VALUES (?, ?, 0, '') `
	lockGuard      = insertGuard + `ON CONFLICT (db, name) DO UPDATE SET generation = phonond_aggregators.generation`
	lockMySQLGuard = insertGuard + `ON DUPLICATE KEY UPDATE generation = generation`
	readGuard      = `SELECT generation, positions FROM phonond_aggregators WHERE db = ? AND name = ?`
	writeGuard     = `UPDATE phonond_aggregators SET generation = ?, positions = ? WHERE db = ? AND name = ?`

	readBindings  = `SELECT db, positions FROM phonond_aggregators WHERE db < 0 AND generation = ? OR name = ?`
	insertBinding = `INSERT INTO phonond_aggregators (db, name, generation, positions) VALUES (?, ?, ?, ?) `
	writeBinding  = insertBinding +
		`ON CONFLICT (db, name) DO UPDATE SET generation = excluded.generation, positions = excluded.positions`
	writeMySQLBinding = insertBinding +
		`ON DUPLICATE KEY UPDATE generation = VALUES(generation), positions = VALUES(positions)`
)

// guardedTx is the transaction that stores one generation.
type guardedTx struct {
	*sql.Tx
	guard     *guard
	conn      *sql.Conn
	dialect   sqltable.Dialect
	isolation sql.IsolationLevel
	restore   []string         // the statements that undo the settings of the session
	merger    *sqltable.Merger // nil without a table
	// The guard's row, as it was when it was locked. The generation of a new row is 0.
	generation int64
	positions  string

	destination string // as AGG.GUARD takes it
	bindingKey  int64
	bindings    []any                               // those with the aggregator's name or key
	next        struct{ positions, binding string } // what AGG.GUARD has said to commit
}

// begin locks the guard, and reads it with the bindings.
func (g *guard) begin(ctx context.Context, bindingKey int64) (_ *guardedTx, err error) {
	tx := &guardedTx{guard: g, destination: storeDestination, bindingKey: bindingKey}
	tx.conn, err = g.db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			tx.close(ctx)
			err = advisePooler(err)
		}
	}()

	tx.dialect, err = g.findDialect(ctx, tx.conn)
	if err != nil {
		return nil, err
	}
	if err := tx.prepare(ctx); err != nil {
		return nil, markUnfit(err)
	}
	if err := tx.lockOrCreate(ctx); err != nil {
		return nil, err
	}
	if err := tx.checkStoreCommit(ctx); err != nil {
		return nil, err
	}

	if err := tx.read(ctx); err != nil {
		return nil, fmt.Errorf("read the table phonond_aggregators: %w", err)
	}
	return tx, nil
}

// bindingNumber returns the value of the column db in the binding.
func (g *guard) bindingNumber() int { return -1 - g.number }

func (tx *guardedTx) read(ctx context.Context) error {
	g, read := tx.guard, tx.sql(readGuard)
	if tx.dialect == mysql {
		read += " FOR UPDATE"
	}
	if err := tx.QueryRowContext(ctx, read, g.number, g.name).Scan(&tx.generation, &tx.positions); err != nil {
		return err
	}
	_, err := tx.readBindings(ctx)
	return err
}

// readBindings reports whether the bindings differ from those that it has read before.
func (tx *guardedTx) readBindings(ctx context.Context) (changed bool, _ error) {
	rows, err := tx.QueryContext(ctx, tx.sql(readBindings), tx.bindingKey, tx.guard.name)
	if err != nil {
		return false, err
	}
	defer rows.Close()
	before := tx.bindings
	tx.bindings = nil
	for rows.Next() {
		var number int
		var text string
		switch err := rows.Scan(&number, &text); {
		case err != nil:
			return false, err
		case number < 0:
			tx.bindings = append(tx.bindings, text)
		case number != tx.guard.number: // a namesake's guard, which has no binding if an old client has written it
			tx.bindings = append(tx.bindings, fmt.Sprintf("0:%d:%s", number, text))
		}
	}
	return !slices.Equal(tx.bindings, before), rows.Err()
}

func (g *guard) findDialect(ctx context.Context, db sqltable.Transactor) (sqltable.Dialect, error) {
	if known := g.dialect.Load(); known != 0 {
		return sqltable.Dialect(known), nil
	}
	dialect, err := sqltable.FindDialect(ctx, db)
	if err == nil {
		g.dialect.Store(int32(dialect))
	}
	return dialect, err
}

// lock begins the transaction.
//
// It locks the guard with an upsert that changes nothing, which also works if the row does not exist yet.
func (tx *guardedTx) lock(ctx context.Context) (err error) {
	tx.rollback()
	tx.Tx, err = tx.conn.BeginTx(ctx, &sql.TxOptions{Isolation: tx.isolation})
	if err != nil {
		return err
	}

	lock := lockGuard
	if tx.dialect == mysql {
		lock = lockMySQLGuard
	}
	for _, statement := range tx.settings() {
		if _, err := tx.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	_, err = tx.ExecContext(ctx, tx.sql(lock), tx.guard.number, tx.guard.name)
	return err
}

// lockTries is how often a worker tries to lock the guard if it conflicts with others that do the same.
const lockTries = 3

// lockOrCreate locks the guard. It creates the table only after a failure, so that a user who may not create tables can
// use an existing one.
func (tx *guardedTx) lockOrCreate(ctx context.Context) error {
	err := tx.lock(ctx)
	if err != nil && mayLackTable(err) {
		tx.rollback()
		create := fmt.Sprintf(createGuard, "TEXT", "TEXT")
		if tx.dialect == mysql {
			create = fmt.Sprintf(createGuard, "VARBINARY(255)", "LONGTEXT") + " ENGINE = InnoDB"
		}
		// In PostgreSQL, this fails if another worker creates the table at the same time. The lock then succeeds.
		_, refusal := tx.conn.ExecContext(ctx, create)
		switch again := tx.lock(ctx); {
		case again == nil, refusal == nil:
			err = again
		case lacksTable(again):
			return fmt.Errorf("create the table phonond_aggregators: %w", refusal)
		case lacksTable(err):
			err = again
		}
	}
	for try := 1; try < lockTries && isConflict(err); try++ {
		err = tx.lock(ctx)
	}
	if err != nil {
		return fmt.Errorf("lock the row in phonond_aggregators: %w", err)
	}
	return nil
}

// sql adapts a statement's placeholders.
func (tx *guardedTx) sql(statement string) string {
	for n := 1; tx.dialect == postgres && strings.Contains(statement, "?"); n++ {
		statement = strings.Replace(statement, "?", "$"+strconv.Itoa(n), 1)
	}
	return statement
}

func (tx *guardedTx) record(ctx context.Context, generation int64, positions string) error {
	_, err := tx.ExecContext(ctx, tx.sql(writeGuard), generation, positions, tx.guard.number, tx.guard.name)
	return err
}

// commit advances the guard to fence, and commits. All generations up to that number then count as stored.
func (tx *guardedTx) commit(ctx context.Context, fence int64) error {
	if err := tx.record(ctx, fence, tx.next.positions); err != nil {
		return err
	}
	g, write := tx.guard, writeBinding
	if tx.dialect == mysql {
		write = writeMySQLBinding
	}
	if _, err := tx.ExecContext(ctx, tx.sql(write), g.bindingNumber(), g.name, tx.bindingKey, tx.next.binding); err != nil {
		return fmt.Errorf("write the binding in phonond_aggregators: %w", err)
	}
	if err := tx.Commit(); err != nil {
		return markedError{error: fmt.Errorf("commit: %w", err), mark: errCommit}
	}
	return nil
}

func (tx *guardedTx) rollback() {
	if tx.Tx != nil {
		tx.Rollback()
	}
}

// close rolls back unless the transaction has committed. If that fails, the connection is broken, and the database
// rolls back.
func (tx *guardedTx) close(ctx context.Context) {
	tx.rollback()
	sqltable.Restore(ctx, tx.conn, tx.restore...)
	tx.conn.Close()
}
