// Package sqltable writes an aggregator's rows to a table of PostgreSQL, SQLite or MySQL, and reads them back.
//
// It works from cells rather than from a program's types, so that it stores whatever another program has added. It
// never lets the database round a key or a number, and passes only parameters that every driver takes.
package sqltable

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"phonond/client/internal/cell"
)

// Dialect is a kind of database. The zero value means that it is not known.
type Dialect int32

const (
	Postgres Dialect = 1 + iota
	SQLite
	MySQL
)

// DurableCommit makes PostgreSQL's current transaction durable, and keeps any setting that is so already.
const DurableCommit = `SELECT set_config('synchronous_commit', 'on', true)
WHERE current_setting('synchronous_commit') = 'off'`

// Database is a pool, a connection or a transaction.
type Database interface {
	ExecContext(context.Context, string, ...any) (sql.Result, error)
	PrepareContext(context.Context, string) (*sql.Stmt, error)
	QueryContext(context.Context, string, ...any) (*sql.Rows, error)
	QueryRowContext(context.Context, string, ...any) *sql.Row
}

// UnfitError says why a table does not fit an aggregator or a row, and what would.
type UnfitError string

func (e UnfitError) Error() string { return string(e) }

// Table is what an aggregator expects of its table.
type Table struct {
	Name        string // may start with a schema and a dot
	Key, Fields []Column
}

// Column is a part of the key, or a field.
type Column struct {
	Name     string
	Operator string   // "" for a part of the key
	Tag      cell.Tag // the type that this program adds
}

func (c *Column) isKey() bool { return c.Operator == "" }

// isNumeric reports whether the column's values are added or compared, rather than only kept.
func (c *Column) isNumeric() bool { return !c.isKey() && c.Operator != "last" }

// Validate checks the names.
func (t *Table) Validate() error {
	names := strings.SplitN(t.Name, ".", 2)
	tableNames := len(names)
	for _, c := range slices.Concat(t.Key, t.Fields) {
		if slices.Contains(names[tableNames:], c.Name) {
			return fmt.Errorf("the column %q occurs twice among the key and the fields", c.Name)
		}
		names = append(names, c.Name)
	}
	if slices.ContainsFunc(names, func(name string) bool { return name == "" || strings.Contains(name, "\x00") }) {
		return errors.New("the name of a schema, table or column must not be empty, or contain a NUL byte")
	}
	return nil
}

// split returns the schema, which may be "", and the table's own name.
func (t *Table) split() (schema, name string) {
	if schema, name, ok := strings.Cut(t.Name, "."); ok {
		return schema, name
	}
	return "", t.Name
}

func (t *Table) quoted(d Dialect) string {
	schema, name := t.split()
	if schema == "" {
		return d.quote(name)
	}
	return d.quote(schema) + "." + d.quote(name)
}

func (t *Table) quotedKey(d Dialect) string {
	return list(t.Key, func(_ int, c Column) string { return d.quote(c.Name) })
}

// createStatement returns the definition of a table that fits.
func (l *Layout) createStatement() string {
	t, d := l.table, l.dialect
	columns := list(slices.Concat(t.Key, t.Fields), func(_ int, c Column) string { return l.declaration(c) })
	return fmt.Sprintf("CREATE TABLE %s (%s, PRIMARY KEY (%s))", t.quoted(d), columns, t.quotedKey(d))
}

func (l *Layout) declaration(c Column) string {
	return l.dialect.quote(c.Name) + " " + l.typeFor(c.Tag)
}

// fittingTypes has a type of each dialect that holds all values of a tag. SQLite has none for decimals.
var fittingTypes = map[cell.Tag][3]string{
	cell.Text:    {"text", "TEXT", "VARCHAR(255)"},
	cell.Bytes:   {"bytea", "BLOB", "VARBINARY(255)"},
	cell.Integer: {"bigint", "INTEGER", "BIGINT"},
	cell.Float:   {"double precision", "REAL", "DOUBLE"},
	cell.Decimal: {"numeric", "INTEGER", "DECIMAL(65, 30)"},
	cell.Instant: {"timestamptz", "TEXT", "DATETIME(6)"},
	cell.Local:   {"timestamp", "TEXT", "DATETIME(6)"},
	cell.Date:    {"date", "TEXT", "DATE"},
	cell.UUID:    {"uuid", "TEXT", "CHAR(36)"},
}

func (l *Layout) typeFor(tag cell.Tag) string {
	name := fittingTypes[tag][l.dialect-Postgres]
	if tag == cell.Text && l.dialect == MySQL {
		name += " COLLATE " + l.exactCollation()
	}
	return name
}

func (d Dialect) quote(name string) string {
	mark := `"`
	if d == MySQL {
		mark = "`"
	}
	return mark + strings.ReplaceAll(name, mark, mark+mark) + mark
}

// placeholder returns that of the parameter with the index i.
func (d Dialect) placeholder(i int) string {
	if d == Postgres {
		return "$" + strconv.Itoa(i+1)
	}
	return "?"
}

// sameName compares the names of two columns.
func (d Dialect) sameName(a, b string) bool {
	return a == b || d != Postgres && strings.EqualFold(a, b)
}

// list joins a text for each item with commas.
func list[T any](items []T, text func(int, T) string) string {
	texts := make([]string, len(items))
	for i, item := range items {
		texts[i] = text(i, item)
	}
	return strings.Join(texts, ", ")
}
