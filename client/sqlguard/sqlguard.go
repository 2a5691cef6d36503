// Package sqlguard stores each record of a [client.Cache] once in PostgreSQL or SQLite, although the cache may
// execute it more than once. It works with any database/sql driver for them, and imports none.
//
// The guard is a table with the last stored generation of each resource. It is apart from the application's
// tables, because generations are ordered only within one resource of one Redis database, and several resources
// may write one row. Further rows say which cluster the table belongs to. The Python package uses the same table.
package sqlguard

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"phonond/client"
	"phonond/client/internal/sqltable"
)

// Schema creates the guard's table.
const Schema = `CREATE TABLE IF NOT EXISTS phonond_generations (
    db         INTEGER NOT NULL,
    resource   TEXT    NOT NULL,
    generation BIGINT  NOT NULL,
    PRIMARY KEY (db, resource)
)`

// lockRows locks rows until the transaction ends, so a second executor of a record waits for the outcome of the first,
// and returns their generations. SQLite's write lock covers all rows.
const lockRows = `INSERT INTO phonond_generations (db, resource, generation) VALUES %s
ON CONFLICT (db, resource) DO UPDATE SET generation = phonond_generations.generation
RETURNING resource, generation`

const rowsPerLock = 1000

const set = `INSERT INTO phonond_generations (db, resource, generation) VALUES ($1, $2, $3)
ON CONFLICT (db, resource) DO UPDATE SET generation = excluded.generation`

// confirm ends the negation that a generation has while its record is being written. So a negative row is committed only
// if write has committed, and shows that even if write then fails, or its process dies.
const confirm = "UPDATE phonond_generations SET generation = -generation WHERE db = $1 AND resource = $2"

const raiseMark = set + " WHERE phonond_generations.generation < excluded.generation"

const find = "SELECT generation FROM phonond_generations WHERE db = $1 AND resource = $2"

// marksDB is the db of the marks: rows that say which clusters write the table. Only the cluster interprets them.
const marksDB = -1

const findMarks = "SELECT resource, generation FROM phonond_generations WHERE db = -1"

// emptyMark is passed with the marks if the table had no rows, which the cluster cannot tell from those alone: a table
// of 0.7.0 has no marks either.
const emptyMark = "empty"

const findNone = "SELECT NOT EXISTS (SELECT 1 FROM phonond_generations)"

// Store calls write for each record that is not stored yet, all in one new transaction, and commits. After an
// error it rolls back. c is the client of the cache's process. Call it from [client.Update.ExecuteBatch], and return
// its error. write must neither commit nor roll back. If it commits, or succeeds after a rollback, its record becomes a
// dead letter: the guard cannot tell what is stored.
//
// If the table is another cluster's, or had no rows yet when the records' type was first stored, it stores nothing and
// returns [client.ErrMismatch], and the records wait in the cluster. A record that may have been stored before a
// restore or a recovery becomes a dead letter.
//
// The commit is durable, whatever the pool's settings are. If SQLite could commit only a part of it, Store returns
// [client.ErrConfig], and the records wait.
func Store[T any](ctx context.Context, c *client.Client, db *sql.DB, records []client.Record[T],
	write func(context.Context, *sql.Tx, client.Record[T]) error,
) error {
	dialect, err := dialectOf(ctx, db)
	if err != nil {
		return err
	}
	return transact(ctx, db, dialect, func(tx *sql.Tx) error {
		t := table{tx: tx, db: c.Redis().Options().DB, postgres: dialect != sqltable.SQLite}
		return store(ctx, c, t, records, write)
	})
}

// store implements Store within its transaction.
func store[T any](ctx context.Context, c *client.Client, t table, records []client.Record[T],
	write func(context.Context, *sql.Tx, client.Record[T]) error,
) (err error) {
	// Concurrent batches lock rows in the same order, and so do not deadlock.
	order := func(a, b client.Record[T]) int {
		return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Generation, b.Generation))
	}
	records = slices.SortedFunc(slices.Values(records), order)
	records = slices.CompactFunc(records, func(a, b client.Record[T]) bool { return order(a, b) == 0 })
	var empty bool
	if err := t.tx.QueryRowContext(ctx, findNone).Scan(&empty); err != nil { // before the locks insert rows
		return fmt.Errorf("read the guard: %w", err)
	}
	names := make([]string, len(records))
	for i, r := range records {
		if names[i], err = t.rowName(ctx, r.Resource); err != nil {
			return fmt.Errorf("read the guard of %s: %w", r.Resource, err)
		}
	}
	guards, err := t.lock(ctx, names)
	if err != nil {
		return fmt.Errorf("lock the guard: %w", err)
	}
	rows := make([]client.GuardRow, len(records))
	for i, r := range records {
		guard := guards[names[i]]
		rows[i] = client.GuardRow{Completion: r.Completion, Guard: uint64(max(guard, -guard))}
	}
	marks, err := t.marks(ctx)
	if err != nil {
		return fmt.Errorf("read the guard's marks: %w", err)
	}
	if empty {
		marks[emptyMark] = 1
	}
	verdict, err := c.CheckGuard(ctx, rows, marks)
	if err != nil {
		return err
	}

	// Each guard waits for its record, so that a write that commits leaves none for the records that follow.
	for i, r := range records {
		if !verdict.Store[i] {
			if guards[names[i]] == -int64(r.Generation) {
				return rows[i].Ended()
			}
			continue
		}
		transaction, err := t.begin(ctx, names[i], r.Generation)
		if err != nil {
			return fmt.Errorf("record the generation of %s: %w", r.Resource, err)
		}
		if err := write(ctx, t.tx, r); err != nil {
			return err
		}
		if ended, err := t.confirm(ctx, names[i], transaction); ended {
			return rows[i].Ended()
		} else if err != nil {
			return fmt.Errorf("check the transaction after writing %s: %w", r.Resource, err)
		}
	}

	// All of a cluster's transactions share the marks, so these are locked last.
	for _, name := range slices.Sorted(maps.Keys(verdict.Marks)) {
		if err := t.raiseMark(ctx, name, verdict.Marks[name]); err != nil {
			return fmt.Errorf("write the guard's marks: %w", err)
		}
	}
	return nil
}

// table is the guard's table within one transaction.
type table struct {
	tx       *sql.Tx
	db       int // the number of the Redis database
	postgres bool
}

// lock locks rows in the order of their names, and returns their generations. That of a missing row is 0.
func (t table) lock(ctx context.Context, names []string) (map[string]int64, error) {
	guards := map[string]int64{}
	names = slices.Compact(slices.Clone(names))
	if !t.postgres {
		for _, name := range names {
			var guard int64
			if err := t.tx.QueryRowContext(ctx, find, t.db, name).Scan(&guard); err != nil && !errors.Is(err, sql.ErrNoRows) {
				return nil, err
			}
			guards[name] = guard
		}
		return guards, nil
	}

	for part := range slices.Chunk(names, rowsPerLock) {
		values, args := make([]string, len(part)), make([]any, len(part))
		for i, name := range part {
			values[i], args[i] = fmt.Sprintf("(%d, $%d, 0)", t.db, i+1), name
		}
		if err := scanInto(ctx, t.tx, guards, fmt.Sprintf(lockRows, strings.Join(values, ", ")), args...); err != nil {
			return nil, err
		}
	}
	return guards, nil
}

// begin records a negated generation before it is written. An operator's acceptance may lower the row. It returns the id
// of the transaction in PostgreSQL.
func (t table) begin(ctx context.Context, name string, generation uint64) (transaction int64, err error) {
	if t.postgres {
		err = t.tx.QueryRowContext(ctx, set+" RETURNING txid_current()", t.db, name, -int64(generation)).Scan(&transaction)
	} else if _, err = t.tx.ExecContext(ctx, set, t.db, name, -int64(generation)); err == nil {
		_, err = t.tx.ExecContext(ctx, "SAVEPOINT phonond_record")
	}
	return transaction, err
}

// confirm records that a generation is written, unless the application has ended the transaction since begin.
func (t table) confirm(ctx context.Context, name string, transaction int64) (ended bool, err error) {
	if t.postgres {
		query := confirm + " AND txid_current() = $3 RETURNING 1"
		err = t.tx.QueryRowContext(ctx, query, t.db, name, transaction).Scan(new(int))
		ended = errors.Is(err, sql.ErrNoRows)
	} else if _, err = t.tx.ExecContext(ctx, "RELEASE phonond_record"); err == nil {
		_, err = t.tx.ExecContext(ctx, confirm, t.db, name)
	} else {
		ended = strings.Contains(err.Error(), "no such savepoint")
	}
	// database/sql itself rolls back when ctx ends.
	return ended || errors.Is(err, sql.ErrTxDone) && ctx.Err() == nil, err
}

func (t table) marks(ctx context.Context) (map[string]int64, error) {
	query := findMarks
	if t.postgres {
		query += durableCommit
	}
	marks := map[string]int64{}
	return marks, scanInto(ctx, t.tx, marks, query)
}

// scanInto adds the rows of a query, each a name and a number, to a map.
func scanInto(ctx context.Context, tx *sql.Tx, numbers map[string]int64, query string, args ...any) error {
	rows, err := tx.QueryContext(ctx, query, args...)
	if err != nil {
		return err
	}
	defer rows.Close()
	for rows.Next() {
		var name string
		var number int64
		if err := rows.Scan(&name, &number); err != nil {
			return err
		}
		numbers[name] = number
	}
	return rows.Err()
}

// raiseUnlockedMark does not wait for a transaction that is writing the same mark, whose commit may hang.
var raiseUnlockedMark = strings.Replace(raiseMark, "VALUES ($1, $2, $3)", `SELECT $1::integer, $2::text, $3::bigint
WHERE pg_try_advisory_xact_lock('phonond_generations'::regclass::integer, hashtext($2))`, 1)

// raiseMark writes a mark, unless a concurrent transaction does, which serves as well. Under REPEATABLE READ,
// PostgreSQL reports one that has just committed as an error.
func (t table) raiseMark(ctx context.Context, name string, value int64) error {
	if !t.postgres {
		_, err := t.tx.ExecContext(ctx, raiseMark, marksDB, name, value)
		return err
	}
	if _, err := t.tx.ExecContext(ctx, "SAVEPOINT phonond_mark"); err != nil {
		return err
	}
	_, err := t.tx.ExecContext(ctx, raiseUnlockedMark, marksDB, name, value)
	var state interface{ SQLState() string }
	if errors.As(err, &state) && state.SQLState() == serializationFailure {
		_, err = t.tx.ExecContext(ctx, "ROLLBACK TO phonond_mark")
	}
	return err
}

const serializationFailure = "40001"

// longestResource is the length in bytes above which PostgreSQL's index may refuse a resource.
const longestResource = 2680

func isText(resource string) bool {
	return utf8.ValidString(resource) && !strings.Contains(resource, "\x00")
}

// isPlain reports whether PostgreSQL certainly accepts a resource in the guard's table.
func isPlain(resource string) bool { return len(resource) <= longestResource && isText(resource) }

// rowName returns a digest for a resource that PostgreSQL may refuse, as the Python package does. A long resource that
// has a row under its own name keeps that.
func (t table) rowName(ctx context.Context, resource string) (string, error) {
	if !t.postgres || isPlain(resource) {
		return resource, nil
	}
	if isText(resource) {
		err := t.tx.QueryRowContext(ctx, find, t.db, resource).Scan(new(int64))
		if !errors.Is(err, sql.ErrNoRows) {
			return resource, err
		}
	}
	return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(resource))), nil
}
