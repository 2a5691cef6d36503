package sqltable

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// A connection of SQLite can have several databases, each with its own file and settings. The guard's transaction must
// be atomic and durable in all that it writes.

// JournalError is the [UnfitError] of a connection on which SQLite might commit only a part of a transaction.
type JournalError string

func (e JournalError) Error() string { return string(e) }
func (e JournalError) Unwrap() error { return UnfitError(e) }

// file is one of a connection's databases.
type file struct {
	schema  string
	onDisk  bool
	journal string
}

// files returns the main database first. It leaves out that of the temporary tables.
func files(ctx context.Context, db Database) (all []file, _ error) {
	rows, err := db.QueryContext(ctx, "SELECT name, file <> '' FROM pragma_database_list WHERE seq <> 1 ORDER BY seq")
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	for rows.Next() {
		var f file
		if err := rows.Scan(&f.schema, &f.onDisk); err != nil {
			return nil, err
		}
		all = append(all, f)
	}
	for i, f := range all {
		if err := db.QueryRowContext(ctx, f.pragma("journal_mode")).Scan(&all[i].journal); err != nil {
			return nil, err
		}
	}
	return all, rows.Err()
}

func (f file) pragma(name string) string { return "PRAGMA " + SQLite.quote(f.schema) + "." + name }

func (f file) checkJournal() error {
	switch {
	case f.journal == "off":
		return JournalError("SQLite cannot roll back with journal_mode=OFF, so rows would count twice; " +
			"use another mode, such as WAL")
	case f.journal == "memory" && f.onDisk:
		return JournalError("SQLite cannot roll back after a crash with journal_mode=MEMORY, so rows would be lost or " +
			"count twice; use another mode, such as WAL")
	}
	return nil
}

// PrepareSQLite makes a connection's commits durable. It returns the statements that undo this, even after an error.
func PrepareSQLite(ctx context.Context, conn Database) (restore []string, _ error) {
	all, err := files(ctx, conn)
	if err != nil {
		return nil, err
	}
	// With a rollback journal, a commit is the journal's deletion, which only EXTRA makes durable. With WAL, it is FULL.
	const extra = 3
	for _, f := range all {
		var synchronous int
		if err := conn.QueryRowContext(ctx, f.pragma("synchronous")).Scan(&synchronous); err != nil {
			return restore, err
		}
		if synchronous < extra {
			restore = append(restore, fmt.Sprint(f.pragma("synchronous = "), synchronous))
			if _, err := conn.ExecContext(ctx, fmt.Sprint(f.pragma("synchronous = "), extra)); err != nil {
				return restore, err
			}
		}
	}
	return restore, all[0].checkJournal()
}

// CheckCommit returns a [JournalError] unless SQLite commits a guard's table atomically with what is written to a
// schema. If that is "", it checks each file that the transaction can write. After an error, the transaction must roll
// back.
func CheckCommit(ctx context.Context, tx Database, table, schema string) error {
	all, err := files(ctx, tx)
	if err != nil {
		return err
	}
	var guardSchema string
	if err := tx.QueryRowContext(ctx, sqliteSchema, nil, table).Scan(&guardSchema); err != nil {
		return err
	}
	find := func(schema string) file {
		if i := slices.IndexFunc(all, func(f file) bool { return SQLite.sameName(f.schema, schema) }); i >= 0 {
			return all[i]
		}
		return file{schema: schema}
	}

	main, guard := all[0], find(guardSchema)
	if err := guard.checkJournal(); err != nil {
		return err
	}
	if schema != "" {
		return checkTogether(table, main, guard, find(schema), "")
	}
	for _, f := range all {
		err := checkTogether(table, main, guard, f, "; if it is only read, attach it as 'file:PATH?mode=ro'")
		if err != nil && f.onDisk && f.isWritable(ctx, tx) {
			return err
		}
	}
	return nil
}

// checkTogether checks that two databases commit atomically. That takes a super-journal beside the main one, which
// covers only rollback journals.
func checkTogether(table string, main, guard, other file, advice string) error {
	if err := other.checkJournal(); err != nil || other == guard {
		return err
	}
	if main.onDisk && guard.onDisk && other.onDisk && guard.journal != "wal" && other.journal != "wal" {
		return nil
	}
	return JournalError(fmt.Sprintf("SQLite cannot commit the database %s atomically with %s in %s, so a crash would "+
		"lose rows or count them twice; keep the tables in one file, or connect to a file and give both "+
		"journal_mode=DELETE%s", other.schema, table, guard.schema, advice))
}

// isWritable tries a write that changes nothing, because no statement tells how a database was attached.
func (f file) isWritable(ctx context.Context, tx Database) bool {
	var version int64
	err := tx.QueryRowContext(ctx, f.pragma("user_version")).Scan(&version)
	if err == nil {
		_, err = tx.ExecContext(ctx, fmt.Sprint(f.pragma("user_version = "), version))
	}
	return err == nil || !strings.Contains(err.Error(), "readonly")
}
