// Package sqlguard stores each record of a [client.Cache] once in PostgreSQL or SQLite, although the cache may
// execute it more than once. It works with any database/sql driver for them, and imports none.
//
// The guard is a table with the last stored generation of each resource. It is apart from the application's
// tables, because generations are ordered only within one resource of one Redis database, and several resources
// may write one row. The Python package uses the same table.
package sqlguard

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"unicode/utf8"

	"phonond/client"
)

// Schema creates the guard's table. Clusters that use the same keys must not share it.
const Schema = `CREATE TABLE IF NOT EXISTS phonond_generations (
    db         INTEGER NOT NULL,
    resource   TEXT    NOT NULL,
    generation BIGINT  NOT NULL,
    PRIMARY KEY (db, resource)
)`

// advance changes no row if the generation is stored already. It locks the row until the transaction ends, so a
// second executor of the record waits for the outcome of the first.
const advance = `INSERT INTO phonond_generations (db, resource, generation) VALUES ($1, $2, $3)
ON CONFLICT (db, resource) DO UPDATE SET generation = excluded.generation
WHERE phonond_generations.generation < excluded.generation`

const find = "SELECT generation FROM phonond_generations WHERE db = $1 AND resource = $2"

// Store calls write for each record that is not stored yet, all in one new transaction, and commits. After an
// error it rolls back. c is the client of the cache's process. Call it from [client.Update.ExecuteBatch].
//
// It logs a warning if it skips a record because a later generation is stored, which may be another cluster's.
func Store[T any](ctx context.Context, c *client.Client, db *sql.DB, records []client.Record[T],
	write func(context.Context, *sql.Tx, client.Record[T]) error,
) error {
	var postgres bool
	if slices.ContainsFunc(records, func(r client.Record[T]) bool { return !isPlain(r.Resource) }) {
		var err error
		if postgres, err = isPostgres(ctx, db); err != nil {
			return err
		}
	}

	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback()

	warned := false
	// Concurrent batches lock rows in the same order, and so do not deadlock.
	byResource := func(a, b client.Record[T]) int { return cmp.Compare(a.Resource, b.Resource) }
	for _, r := range slices.SortedFunc(slices.Values(records), byResource) {
		number, name := c.Redis().Options().DB, r.Resource
		if postgres && !isPlain(name) {
			if name, err = rowName(ctx, tx, number, name); err != nil {
				return err
			}
		}

		result, err := tx.ExecContext(ctx, advance, number, name, int64(r.Generation))
		if err != nil {
			return fmt.Errorf("record the generation of %s: %w", r.Resource, err)
		}
		changed, err := result.RowsAffected()
		switch {
		case err != nil:
		case changed < 0:
			err = errors.New("the driver does not count changed rows, so the guard cannot tell what is stored")
		case changed > 0:
			err = write(ctx, tx, r)
		case !warned:
			warned, err = warnIfAhead(ctx, tx, number, name, r.Completion)
		}
		if err != nil {
			return err
		}
	}
	return tx.Commit()
}

// warnIfAhead logs a warning if the guard's row is past a skipped record. A plain repeat finds its own generation. A
// later one is no error, because it also follows a takeover, a recovery or a restore.
func warnIfAhead(ctx context.Context, tx *sql.Tx, db int, row string, c client.Completion) (warned bool, _ error) {
	var stored int64
	if err := tx.QueryRowContext(ctx, find, db, row).Scan(&stored); err != nil || stored <= int64(c.Generation) {
		return false, err
	}
	slog.Warn("phonond: a record is skipped, because phonond_generations has a later generation; unless this follows a "+
		"takeover, recovery or restore, another cluster has written that table, and records are being lost",
		"resource", c.Resource, "generation", c.Generation, "guard", stored)
	return true, nil
}

// longestResource is the length in bytes above which PostgreSQL's index may refuse a resource.
const longestResource = 2680

func isText(resource string) bool {
	return utf8.ValidString(resource) && !strings.Contains(resource, "\x00")
}

// isPlain reports whether PostgreSQL certainly accepts a resource in the guard's table.
func isPlain(resource string) bool { return len(resource) <= longestResource && isText(resource) }

// isPostgres tells PostgreSQL from SQLite, which accepts any resource.
func isPostgres(ctx context.Context, db *sql.DB) (bool, error) {
	var version string
	err := db.QueryRowContext(ctx, "SELECT version()").Scan(&version)
	if err != nil && db.QueryRowContext(ctx, "SELECT sqlite_version()").Scan(&version) == nil {
		return false, nil
	}
	return true, err
}

// rowName returns a digest for a resource that is not plain, as the Python package does. A long resource that has a
// row under its own name keeps that.
func rowName(ctx context.Context, tx *sql.Tx, db int, resource string) (string, error) {
	if isText(resource) {
		err := tx.QueryRowContext(ctx, find, db, resource).Scan(new(int64))
		if !errors.Is(err, sql.ErrNoRows) {
			return resource, err
		}
	}
	return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(resource))), nil
}
