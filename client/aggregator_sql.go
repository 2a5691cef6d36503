package client

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

// guard is an aggregator's row in the table phonond_aggregators: the last stored generation, and the positions of the
// sources at its end. The Python package uses the same table.
//
// The guard makes storing idempotent. The transaction that writes a generation's rows also locks and advances the
// guard, so a second attempt waits for the first, and then sees whether it has committed.
type guard struct {
	db      *sql.DB
	number  int // of the Redis database
	name    string
	timeout time.Duration // how long the database waits for a statement or for this process
	dialect atomic.Int32  // 0 until it is known
}

const (
	postgres = 1 + iota
	sqlite
	mysql
)

const (
	createGuard = `CREATE TABLE IF NOT EXISTS phonond_aggregators (
    db INTEGER NOT NULL, name %s NOT NULL, generation BIGINT NOT NULL, positions %s NOT NULL, PRIMARY KEY (db, name))`
	insertGuard    = `INSERT INTO phonond_aggregators (db, name, generation, positions) VALUES (?, ?, 0, '') `
	lockGuard      = insertGuard + `ON CONFLICT (db, name) DO UPDATE SET generation = phonond_aggregators.generation`
	lockMySQLGuard = insertGuard + `ON DUPLICATE KEY UPDATE generation = generation`
	readGuard      = `SELECT generation, positions FROM phonond_aggregators WHERE db = ? AND name = ?`
	writeGuard     = `UPDATE phonond_aggregators SET generation = ?, positions = ? WHERE db = ? AND name = ?`
)

// guardedTx is the transaction that stores one generation.
type guardedTx struct {
	*sql.Tx
	guard     *guard
	conn      *sql.Conn
	dialect   int32
	positions string
}

// begin locks the guard, and reports whether the generation is stored already.
//
// The application's Store must not commit, but it can, for example by DDL in MySQL. To detect that, begin writes the
// negated generation to the guard, and [guardedTx.commit] overwrites it. So another transaction sees a negative number
// only after a premature commit.
func (g *guard) begin(ctx context.Context, generation int64) (_ *guardedTx, stored bool, err error) {
	tx := &guardedTx{guard: g}
	tx.conn, err = g.db.Conn(ctx)
	if err != nil {
		return nil, false, err
	}
	defer func() {
		if err != nil {
			tx.close(ctx)
		}
	}()

	tx.dialect, err = g.findDialect(ctx, tx.conn)
	if err != nil {
		return nil, false, err
	}
	// The table is created only after a failure, so that a user who may not create tables can use an existing one.
	if tx.lock(ctx) != nil {
		if err := tx.createAndLock(ctx); err != nil {
			return nil, false, err
		}
	}

	var last int64
	read := tx.sql(readGuard)
	if tx.dialect == mysql {
		read += " FOR UPDATE"
	}
	if err := tx.QueryRowContext(ctx, read, g.number, g.name).Scan(&last, &tx.positions); err != nil {
		return nil, false, err
	}
	switch {
	case last == -generation:
		return nil, false, fmt.Errorf(
			"%w: Store has committed the transaction, so generation %d may be partly stored; remove the commit or DDL "+
				"from Store; then drop that generation with \"phononctl records drop\", or, to store all of it, set the generation in "+
				"phonond_aggregators to %d", ErrConfig, generation, generation-1)
	case max(last, -last) >= generation:
		return tx, true, nil
	}
	return tx, false, tx.record(ctx, -generation) // marks the generation as incomplete
}

func (g *guard) findDialect(ctx context.Context, conn *sql.Conn) (int32, error) {
	if known := g.dialect.Load(); known != 0 {
		return known, nil
	}
	var version string
	err := conn.QueryRowContext(ctx, "SELECT version()").Scan(&version)
	switch {
	case err != nil && conn.QueryRowContext(ctx, "SELECT sqlite_version()").Scan(&version) != nil:
		return 0, err
	case err != nil:
		g.dialect.Store(sqlite)
	case strings.Contains(version, "PostgreSQL"):
		g.dialect.Store(postgres)
	default:
		g.dialect.Store(mysql)
	}
	return g.dialect.Load(), nil
}

// lock begins the transaction. A worker that hangs must not keep the guard locked, so the database gets a timeout too.
//
// It locks the guard with an upsert that changes nothing, which also works if the row does not exist yet.
func (tx *guardedTx) lock(ctx context.Context) (err error) {
	tx.Tx, err = tx.conn.BeginTx(ctx, nil)
	if err != nil {
		return err
	}

	var settings []string
	lock := lockGuard
	timeout := strconv.FormatInt(min(milliseconds(tx.guard.timeout), math.MaxInt32), 10)
	switch tx.dialect {
	case postgres: // at the commit, a deferred constraint would not tell which row is at fault
		settings = []string{
			"SET LOCAL statement_timeout = " + timeout,
			"SET LOCAL idle_in_transaction_session_timeout = " + timeout,
			"SET CONSTRAINTS ALL IMMEDIATE",
		}
	case mysql:
		settings = []string{fmt.Sprint("SET SESSION wait_timeout = ", int64(tx.guard.timeout.Seconds())+1)}
		lock = lockMySQLGuard
	}

	for _, statement := range settings {
		if _, err := tx.ExecContext(ctx, statement); err != nil {
			return err
		}
	}
	_, err = tx.ExecContext(ctx, tx.sql(lock), tx.guard.number, tx.guard.name)
	return err
}

func (tx *guardedTx) createAndLock(ctx context.Context) error {
	if tx.Tx != nil {
		tx.Rollback()
	}
	create := fmt.Sprintf(createGuard, "TEXT", "TEXT")
	if tx.dialect == mysql {
		create = fmt.Sprintf(createGuard, "VARBINARY(255)", "LONGTEXT")
	}
	if _, err := tx.conn.ExecContext(ctx, create); err != nil {
		return fmt.Errorf("create the table phonond_aggregators: %w", err)
	}
	return tx.lock(ctx)
}

// sql adapts a statement's placeholders.
func (tx *guardedTx) sql(statement string) string {
	for n := 1; tx.dialect == postgres && strings.Contains(statement, "?"); n++ {
		statement = strings.Replace(statement, "?", "$"+strconv.Itoa(n), 1)
	}
	return statement
}

func (tx *guardedTx) record(ctx context.Context, generation int64) error {
	_, err := tx.ExecContext(ctx, tx.sql(writeGuard), generation, tx.positions, tx.guard.number, tx.guard.name)
	return err
}

// write calls store. If the database rejects a row, write undoes the call, and returns the rejection.
func (tx *guardedTx) write(ctx context.Context, store func() error) (rejection, err error) {
	if _, err := tx.ExecContext(ctx, "SAVEPOINT phonond_rows"); err != nil {
		return nil, err
	}
	rejection = store()
	if rejection != nil {
		if !concernsRow(rejection) {
			return nil, rejection
		}
		_, err = tx.ExecContext(ctx, "ROLLBACK TO SAVEPOINT phonond_rows")
	}
	if err == nil {
		_, err = tx.ExecContext(ctx, "RELEASE SAVEPOINT phonond_rows")
	}
	if err != nil {
		return nil, fmt.Errorf(
			"the transaction has ended or failed in Store, which must neither commit, roll back nor ignore errors: %w",
			errors.Join(rejection, err))
	}
	return rejection, nil
}

// commit advances the guard to fence, and commits. All generations up to that number then count as stored.
func (tx *guardedTx) commit(ctx context.Context, fence int64) error {
	if err := tx.record(ctx, fence); err != nil {
		return err
	}
	return tx.Commit()
}

// close rolls back unless the transaction has committed. If that fails, the connection is broken, and the database
// rolls back.
func (tx *guardedTx) close(ctx context.Context) {
	if tx.Tx != nil {
		tx.Rollback()
	}
	if tx.dialect == mysql {
		tx.conn.ExecContext(ctx, "SET SESSION wait_timeout = DEFAULT")
	}
	tx.conn.Close()
}

// The errors that concern a row rather than the database or the program: invalid data, violated constraints and check
// options, exceeded limits, and errors that a trigger raises. 21000 means that two keys are one to the database.
// Halving separates them.
var (
	postgresRowStates = []string{"21000", "22", "23", "44", "54", "P0001"}
	mysqlRowNumbers   = []uint64{1048, 1062, 1264, 1265, 1292, 1366, 1369, 1406, 1451, 1452, 1644, 1690, 3819, 4025}
	sqliteRowCodes    = []int64{18, 19, 20}
)

// concernsRow reports whether an error of Store is the fault of some row. It knows the drivers' errors by their shape,
// so that this package imports none of them.
func concernsRow(err error) bool {
	if errors.Is(err, errPermanent) {
		return true
	}
	var stated interface{ SQLState() string }
	if errors.As(err, &stated) {
		return slices.ContainsFunc(postgresRowStates, func(class string) bool {
			return strings.HasPrefix(stated.SQLState(), class)
		})
	}
	var coded interface{ Code() int }
	if errors.As(err, &coded) && strings.Contains(reflect.TypeOf(coded).String(), "sqlite") {
		// The low byte of an extended result code is the primary code.
		return slices.Contains(sqliteRowCodes, int64(coded.Code()&0xff))
	}
	for e := err; e != nil; e = errors.Unwrap(e) {
		switch v := reflect.Indirect(reflect.ValueOf(e)); v.Type().String() {
		case "mysql.MySQLError":
			number := v.FieldByName("Number")
			return number.CanUint() && slices.Contains(mysqlRowNumbers, number.Uint())
		case "sqlite3.Error":
			code := v.FieldByName("Code")
			return code.CanInt() && slices.Contains(sqliteRowCodes, code.Int())
		}
	}

	// pgx and database/sql check the range of an integer before they send it.
	rangeErrors := []string{"than maximum value for int", "than minimum value for int", "values with high bit set"}
	return slices.ContainsFunc(rangeErrors, func(text string) bool { return strings.Contains(err.Error(), text) })
}
