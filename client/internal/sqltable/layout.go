package sqltable

import (
	"context"
	"fmt"
	"slices"
	"time"

	"phonond/client/internal/cell"
)

// Layout is a table that was found to fit. It is safe for concurrent use.
type Layout struct {
	table   *Table
	dialect Dialect
	columns []*column // the parts of the key, then the fields
	queries queries
	fold    string
	readAt  time.Time

	mariaDB bool
	storage

	// HasRivalKey means that a row's own values can violate a unique index, although its key is new.
	HasRivalKey bool
}

// Age returns how long ago the catalog was read.
func (l *Layout) Age() time.Duration { return time.Since(l.readAt) }

// column is a part of the key or a field, with its column in the table.
type column struct {
	Column
	definition
	dialect    Dialect
	quoted     string
	comparison string // how the unique index compares it, which alone can use the index
}

func (l *Layout) key() []*column    { return l.columns[:len(l.table.Key)] }
func (l *Layout) fields() []*column { return l.columns[len(l.table.Key):] }

// Inspect reads the catalog. It returns an [UnfitError] if the table does not fit.
func (t *Table) Inspect(ctx context.Context, db Database, d Dialect) (*Layout, error) {
	c := catalog{db: db, dialect: d, table: t}
	definitions, err := c.columns(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the columns of the table %s: %w", t.Name, err)
	}
	l := &Layout{table: t, dialect: d, readAt: time.Now()}
	if d == MySQL {
		if l.mariaDB, err = c.isMariaDB(ctx); err != nil {
			return nil, fmt.Errorf("read the database's version: %w", err)
		}
	}
	if err := l.matchColumns(definitions); err != nil {
		return nil, err
	}

	indexes, err := c.indexes(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the indexes of the table %s: %w", t.Name, err)
	}
	if err := l.checkStorage(ctx, c); err != nil {
		return nil, err
	}
	if err := l.matchIndexes(indexes); err != nil {
		return nil, err
	}
	if err := l.findFold(ctx, db); err != nil {
		return nil, err
	}
	l.queries = l.newQueries()
	return l, nil
}

// exactCollation returns the collation of MySQL that tells all texts apart. utf8mb4_bin ignores trailing spaces.
func (l *Layout) exactCollation() string {
	if l.mariaDB {
		return "utf8mb4_nopad_bin"
	}
	return "utf8mb4_0900_bin"
}

func (l *Layout) unfit(format string, args ...any) error {
	return UnfitError("the table " + l.table.Name + " " + fmt.Sprintf(format, args...))
}

// samples are values that a column must hold if a program adds their type. Whether text or bytes fit depends on each
// value.
var samples = map[cell.Tag]string{
	cell.Integer: "0",
	cell.Float:   "0",
	cell.Decimal: "0",
	cell.Instant: "2000-01-01T00:00:00.000000",
	cell.Date:    "2000-01-01",
	cell.UUID:    "00000000-0000-0000-0000-000000000000",
}

func (l *Layout) matchColumns(definitions []definition) error {
	t, d := l.table, l.dialect
	if len(definitions) == 0 {
		return l.unfit("does not exist; run: %s", l.createStatement())
	}
	for _, want := range slices.Concat(t.Key, t.Fields) {
		i := slices.IndexFunc(definitions, func(have definition) bool { return d.sameName(have.name, want.Name) })
		if i < 0 {
			return l.unfit("has no column %s; run: ALTER TABLE %s ADD COLUMN %s",
				want.Name, t.quoted(d), l.declaration(want))
		}
		c := &column{Column: want, definition: definitions[i], dialect: d, quoted: d.quote(want.Name)}
		if sample, ok := samples[c.Tag]; ok && c.parameter(c.Tag, sample) == nil {
			if d == SQLite && c.Tag == cell.Decimal || c.class == decimalClass && c.Tag == cell.Float {
				return l.cannotHold(c, c.Tag, "")
			}
			return l.unfit("has the column %s of type %s, which cannot hold %v exactly; this would fit: %s",
				c.Name, c.typeName, c.Tag, l.createStatement())
		}
		l.columns = append(l.columns, c)
	}

	for _, other := range definitions {
		if !other.optional && !named(l.columns, other.name) {
			return l.unfit("has the column %s, which is NOT NULL, has no default, and is no field; give it a default "+
				"in the database, or use: %s", other.name, l.createStatement())
		}
	}
	return nil
}

func named(columns []*column, name string) bool {
	return slices.ContainsFunc(columns, func(c *column) bool { return c.name == name })
}

func (l *Layout) matchIndexes(indexes []index) error {
	t, d := l.table, l.dialect
	// An index that has the whole key among its columns is violated only by a row with the same key.
	coversKey := func(x index) bool {
		return x.whole && !slices.ContainsFunc(l.key(), func(c *column) bool { return !slices.Contains(x.columns, c.name) })
	}
	i := slices.IndexFunc(indexes, func(x index) bool { return coversKey(x) && len(x.columns) == len(t.Key) })
	if i < 0 {
		_, name := t.split()
		return l.unfit("has no unique key on exactly (%s) that is neither partial, a prefix nor deferrable; run: "+
			"CREATE UNIQUE INDEX %s ON %s (%[1]s)", t.quotedKey(d), d.quote(name+"_key"), t.quoted(d))
	}
	for _, c := range l.key() {
		c.comparison = indexes[i].comparisons[slices.Index(indexes[i].columns, c.name)]
		if d == Postgres && c.baseType == "enum" { // its operators take no domain
			c.comparison = "::" + c.typeName + " " + c.comparison
		}
	}
	l.HasRivalKey = slices.ContainsFunc(indexes, func(x index) bool {
		return !x.whole || !coversKey(x) && slices.ContainsFunc(x.columns, func(name string) bool { return named(l.columns, name) })
	})
	return nil
}

// Session returns the assignments of a SET statement that prepare a connection for [Layout.Merger], and those that undo
// this. Only MySQL needs them.
//
// Outside its strict mode, MySQL clips values that are out of range. It also takes the key 0 for a request for a new
// number, converts a TIMESTAMP by the session's zone, and may be set to refuse joins.
func (l *Layout) Session() (enter, leave string) {
	if l.dialect != MySQL {
		return "", ""
	}
	enter = "@phonond_mode = @@sql_mode, " +
		"sql_mode = CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'STRICT_ALL_TABLES', 'NO_AUTO_VALUE_ON_ZERO'), " +
		"@phonond_safe = @@sql_safe_updates, sql_safe_updates = 0, @phonond_big = @@sql_big_selects, sql_big_selects = 1"
	leave = "sql_mode = @phonond_mode, sql_safe_updates = @phonond_safe, sql_big_selects = @phonond_big"
	if l.dependsOnZone() { // otherwise the zone is left alone, for the sake of the table's defaults and triggers
		enter += ", @phonond_zone = @@time_zone, time_zone = '+00:00'"
		leave += ", time_zone = @phonond_zone"
	}
	return enter, leave
}

func (l *Layout) dependsOnZone() bool {
	return l.dialect == MySQL && slices.ContainsFunc(l.columns, func(c *column) bool { return c.class == instantClass })
}
