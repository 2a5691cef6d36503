package sqltable

import (
	"context"
	"database/sql"
	"fmt"
	"reflect"
	"strings"
)

// Some drivers of PostgreSQL, such as lib/pq, parse a statement in one round trip and execute it in the next. Outside a
// transaction, PgBouncer may send the second to another server connection, whose unnamed statement is another client's.

// Transactor is a pool or a connection.
type Transactor interface {
	Database
	BeginTx(context.Context, *sql.TxOptions) (*sql.Tx, error)
}

// FindDialect asks a database for its kind. Outside a transaction it only executes statements without parameters, which
// take one round trip.
func FindDialect(ctx context.Context, db Transactor) (Dialect, error) {
	if _, err := db.ExecContext(ctx, "SELECT version()"); err != nil {
		if _, notSQLite := db.ExecContext(ctx, "SELECT sqlite_version()"); notSQLite != nil {
			return 0, err
		}
		return SQLite, nil
	}
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return 0, err
	}
	defer tx.Rollback()
	var version string
	if err := tx.QueryRowContext(ctx, "SELECT version()").Scan(&version); err != nil {
		return 0, err
	}
	if strings.Contains(version, "PostgreSQL") {
		return Postgres, nil
	}
	return MySQL, nil
}

// Reader returns what to read a pool's database with outside a transaction, and a function that releases it.
func Reader(ctx context.Context, pool *sql.DB, d Dialect) (_ Database, release func(), _ error) {
	if d != Postgres {
		return pool, func() {}, nil
	}
	conn, err := pool.Conn(ctx)
	if err != nil {
		return nil, nil, err
	}
	if keepsStatements(conn) {
		return conn, func() { conn.Close() }, nil
	}
	r := &transactionalReader{Conn: conn}
	return r, func() {
		if r.begun {
			Restore(ctx, conn, "ROLLBACK")
		}
		conn.Close()
	}, nil
}

// keepsStatements reports whether a driver is known never to rely on an unnamed statement of an earlier round trip,
// which spares it the two of a transaction. That is pgx, unless its mode is describe_exec.
func keepsStatements(conn *sql.Conn) (keeps bool) {
	conn.Raw(func(driverConn any) error {
		v := reflect.ValueOf(driverConn)
		for _, field := range []string{"connConfig", "DefaultQueryExecMode"} {
			if v = reflect.Indirect(v); v.Kind() != reflect.Struct {
				return nil
			}
			v = v.FieldByName(field)
		}
		const describeExec = 3
		keeps = v.CanInt() && v.Int() != describeExec
		return nil
	})
	return keeps
}

// transactionalReader runs each query in a transaction of its own, which lasts until the next query.
type transactionalReader struct {
	*sql.Conn
	begun bool
}

func (r *transactionalReader) begin(ctx context.Context) error {
	statement := "BEGIN"
	if r.begun {
		statement = "ROLLBACK; BEGIN"
	}
	r.begun = true
	if _, err := r.ExecContext(ctx, statement); err != nil {
		return fmt.Errorf("begin a transaction: %w", err)
	}
	return nil
}

func (r *transactionalReader) QueryContext(ctx context.Context, query string, args ...any) (*sql.Rows, error) {
	if err := r.begin(ctx); err != nil {
		return nil, err
	}
	return r.Conn.QueryContext(ctx, query, args...)
}

func (r *transactionalReader) QueryRowContext(ctx context.Context, query string, args ...any) *sql.Row {
	if r.begin(ctx) != nil { // only a query can make a Row with an error
		ended, cancel := context.WithCancel(ctx)
		cancel()
		ctx = ended
	}
	return r.Conn.QueryRowContext(ctx, query, args...)
}
