package sqltable

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// Once sampleRows rows of a transaction are proved, a page of at least as many is not read back if the table treats all
// rows alike. That halves its cost. Pages are in the order of their keys' hashes, so the first is a fair sample.
const sampleRows = 1000

// Merger merges rows into the table in one transaction, and has the table prove the result: see ADR 60.
//
// It locks the rows that exist, and asks what their totals should become. It updates those rows, inserts only the
// others, and reads all of them back.
type Merger struct {
	*Layout
	tx        Database
	proved    int
	isUniform bool // [Layout.isUniformInMySQL] has held in this transaction
}

// Merger returns one for a transaction whose connection has the settings of [Layout.Session].
func (l *Layout) Merger(tx Database) *Merger { return &Merger{Layout: l, tx: tx} }

// InsertError is the failure to insert new rows. It is a duplicate if two new keys are one to the table, or if another
// writer has just inserted one.
type InsertError struct {
	Key string // that of the first row
	Err error
}

func (e InsertError) Error() string { return e.Err.Error() }
func (e InsertError) Unwrap() error { return e.Err }

// Merge writes rows, each of which is the cell of its key, then that of each field. It returns an [UnfitError] if a
// column cannot hold a cell, and a [DifferenceError] if the table does not keep what is written.
func (m *Merger) Merge(ctx context.Context, cells [][]string) (err error) {
	rows, parameters := make([]row, len(cells)), make([]any, 0, len(cells)*len(m.columns))
	for i, r := range cells {
		if parameters, err = m.appendKey(parameters, r[0]); err != nil {
			return err
		}
		if parameters, err = m.appendCells(parameters, m.fields(), r[1:]); err != nil {
			return err
		}
		rows[i] = parameters[i*len(m.columns):]
	}
	if min(m.proved, len(rows)) >= sampleRows && !m.needsEachRow() && !slices.ContainsFunc(rows, m.lacksRequired) {
		if m.dialect == Postgres {
			return m.writeUnproved(ctx, rows)
		}
		if done, err := m.tryUpsert(ctx, rows); done || err != nil {
			return err
		}
	}
	if m.dialect == Postgres && slices.ContainsFunc(m.columns, func(c *column) bool { return c.class == floatClass }) {
		_, err = m.tx.ExecContext(ctx, "SET LOCAL extra_float_digits = 3") // a session may be set to round what it reads
	}

	for len(rows) > 0 && err == nil {
		some := rows[:m.fitting(rows, statementParameters)]
		rows = rows[len(some):]
		for len(some) > 0 && err == nil {
			some, err = m.writeProved(ctx, some)
		}
	}
	if err == nil {
		m.proved += len(cells)
	} else if m.dialect == SQLite && strings.Contains(err.Error(), "integer overflow") {
		sums := slices.DeleteFunc(slices.Clone(m.columns), func(c *column) bool { return c.Operator != "sum" })
		return m.unfit("cannot hold a sum of more than 64 bits in %s; count in a larger unit", quotedNames(sums))
	}
	return err
}

func (l *Layout) lacksRequired(r row) bool {
	for i, c := range l.columns {
		if c.notNull && r[i] == nil {
			return true
		}
	}
	return false
}

func (m *Merger) writeUnproved(ctx context.Context, rows []row) error {
	u, parameters := m.derivedTable(m.columns, rows)
	_, err := m.tx.ExecContext(ctx, fmt.Sprintf(
		"WITH phonond_rows AS %s, phonond_updated AS (%s RETURNING u.i) %s WHERE u.i NOT IN (SELECT i FROM phonond_updated)",
		u, m.updateFrom("phonond_rows"), m.insertFrom("phonond_rows", m.columns)), parameters...)
	return err
}

// tryUpsert is writeUnproved for MySQL. A failure may be harmless: MySQL checks each row as a new one even if it then
// updates another, and a server that only speaks its protocol may lack parts of the catalog. tryUpsert then undoes its
// writes, and returns false.
func (m *Merger) tryUpsert(ctx context.Context, rows []row) (done bool, _ error) {
	if _, err := m.tx.ExecContext(ctx, "SAVEPOINT phonond_upsert"); err != nil {
		return false, err
	}
	done, err := m.upsert(ctx, rows)
	if err == nil {
		return done, nil
	}
	if _, undoErr := m.tx.ExecContext(ctx, "ROLLBACK TO SAVEPOINT phonond_upsert"); undoErr != nil {
		return false, err // the transaction has ended
	}
	return false, nil
}

func (m *Merger) upsert(ctx context.Context, rows []row) (done bool, err error) {
	if !m.isUniform {
		if m.isUniform, err = m.isUniformInMySQL(ctx, m.tx); !m.isUniform {
			return false, err
		}
	}
	for len(rows) > 0 && err == nil {
		some := rows[:m.fitting(rows, upsertParameters)]
		rows = rows[len(some):]
		_, err = m.tx.ExecContext(ctx, m.insertValues(m.columns, some)+m.onDuplicate(), slices.Concat(some...)...)
	}
	return err == nil, err
}

// onDuplicate returns the ending that makes an INSERT of MySQL merge the rows that exist.
func (l *Layout) onDuplicate() string {
	alias, added := " AS phonond_new", "phonond_new.%s"
	if l.mariaDB {
		alias, added = "", "VALUES(%s)"
	}
	var changes []string
	for _, c := range l.columns {
		old := l.table.quoted(MySQL) + "." + c.quoted
		if !c.isKey() {
			changes = append(changes, c.quoted+" = "+c.mergedWith(old, fmt.Sprintf(added, c.quoted)))
		} else if c.moves { // unless it is assigned
			changes = append(changes, c.quoted+" = "+old)
		}
	}
	return alias + " ON DUPLICATE KEY UPDATE " + strings.Join(changes, ", ")
}

// writeProved returns the rows that it has left, because an earlier one has the same row of the table.
func (m *Merger) writeProved(ctx context.Context, rows []row) (left []row, _ error) {
	found, err := m.find(ctx, rows, true)
	if err != nil {
		return nil, err
	}
	var old, fresh, written, before []row
	taken := map[string]bool{} // by the key as the table spells it
	for i, r := range rows {
		if found[i][0] == nil {
			fresh = append(fresh, r)
		} else if key := m.keyText(found[i]); taken[key] {
			left = append(left, r)
			continue
		} else {
			taken[key] = true
			old = append(old, r)
		}
		written, before = append(written, r), append(before, found[i])
	}

	if err := m.update(ctx, old); err != nil {
		return nil, err
	}
	if err := m.insert(ctx, fresh); err != nil {
		return nil, InsertError{Key: m.keyText(fresh[0]), Err: err}
	}
	return left, m.prove(ctx, written, before)
}

func (m *Merger) update(ctx context.Context, rows []row) error {
	switch {
	case len(rows) == 0:
		return nil
	case m.dialect == SQLite:
		return m.updateEach(ctx, rows)
	}
	u, parameters := m.derivedTable(m.columns, rows)
	_, err := m.tx.ExecContext(ctx, m.updateFrom(u), parameters...)
	return err
}

// updateEach does without UPDATE FROM, which SQLite has only from version 3.33.
func (m *Merger) updateEach(ctx context.Context, rows []row) error {
	numbered := func(i int) string { return fmt.Sprint("?", i+1) }
	changes := list(m.fields(), func(i int, c *column) string { return c.quoted + " = " + c.merged(numbered(len(m.key())+i)) })
	statement, err := m.tx.PrepareContext(ctx,
		fmt.Sprintf("UPDATE%s %s AS t SET %s WHERE %s", m.onConflict, m.table.quoted(SQLite), changes, m.match(numbered)))
	if err != nil {
		return err
	}
	defer statement.Close()
	for _, r := range rows {
		if _, err := statement.ExecContext(ctx, r...); err != nil {
			return err
		}
	}
	return nil
}

func (l *Layout) updateFrom(u string) string {
	var changes []string
	for i, c := range l.columns {
		if !c.isKey() {
			changes = append(changes, c.quoted+" = "+c.merged(c.given(i)))
		} else if c.moves { // unless it is assigned
			changes = append(changes, c.quoted+" = t."+c.quoted)
		}
	}
	table, match := l.table.quoted(l.dialect), l.matchGiven()
	if l.dialect == Postgres {
		return fmt.Sprintf("UPDATE %s AS t SET %s FROM %s AS u WHERE %s", table, strings.Join(changes, ", "), u, match)
	}
	return fmt.Sprintf("UPDATE %s AS u STRAIGHT_JOIN %s AS t ON %s SET t.%s", u, table, match, strings.Join(changes, ", t."))
}

// insert gives a row that lacks the field of a NOT NULL column the default.
func (m *Merger) insert(ctx context.Context, rows []row) error {
	for {
		n := slices.IndexFunc(rows, m.lacksRequired)
		if n < 0 {
			return m.insertInto(ctx, m.columns, rows)
		}
		if err := m.insertInto(ctx, m.columns, rows[:n]); err != nil {
			return err
		}
		var columns []*column
		var partial row
		for i, c := range m.columns {
			if p := rows[n][i]; p != nil || !c.notNull {
				columns, partial = append(columns, c), append(partial, p)
			}
		}
		if err := m.insertInto(ctx, columns, []row{partial}); err != nil {
			return err
		}
		rows = rows[n+1:]
	}
}

func (m *Merger) insertInto(ctx context.Context, columns []*column, rows []row) (err error) {
	switch {
	case len(rows) == 0:
	case m.dialect == Postgres:
		u, parameters := m.derivedTable(columns, rows)
		_, err = m.tx.ExecContext(ctx, m.insertFrom(u, columns), parameters...)
	default:
		_, err = m.tx.ExecContext(ctx, m.insertValues(columns, rows), slices.Concat(rows...)...)
	}
	return err
}

func (l *Layout) insertValues(columns []*column, rows []row) string {
	marks := "(?" + strings.Repeat(", ?", len(columns)-1) + ")"
	return fmt.Sprintf("INSERT%s INTO %s (%s) VALUES %s", l.onConflict, l.table.quoted(l.dialect), quotedNames(columns),
		list(rows, func(int, row) string { return marks }))
}

func (l *Layout) insertFrom(u string, columns []*column) string {
	return fmt.Sprintf("INSERT INTO %s (%s) SELECT %s FROM %s AS u", l.table.quoted(l.dialect), quotedNames(columns),
		list(columns, func(i int, c *column) string { return c.given(i) }), u)
}

func quotedNames(columns []*column) string {
	return list(columns, func(_ int, c *column) string { return c.quoted })
}

// merged returns the expression that merges a new value into the column. Either may be NULL, except a new sum, which is 0
// if the row lacks it.
func (c *column) merged(added string) string { return c.mergedWith("t."+c.quoted, added) }

func (c *column) mergedWith(old, added string) string {
	function := map[string]string{"min": "LEAST", "max": "GREATEST"}[c.Operator]
	switch {
	case c.Operator == "last":
		return fmt.Sprintf("COALESCE(%s, %s)", added, old)
	case c.Operator == "sum" && c.dialect == SQLite:
		// A sum of integers that overflows becomes a float. The absolute value of the least integer raises an error.
		return fmt.Sprintf("CASE WHEN %[2]s = 0 THEN %[1]s "+
			"WHEN typeof(%[1]s) || typeof(%[2]s) || typeof(%[1]s + %[2]s) = 'integerintegerreal' "+
			"THEN abs(-9223372036854775807 - (%[1]s IS NOT NULL)) ELSE COALESCE(%[1]s, 0) + %[2]s END", old, added)
	case c.Operator == "sum":
		return fmt.Sprintf("CASE WHEN %[2]s = 0 THEN %[1]s ELSE COALESCE(%[1]s, 0) + %[2]s END", old, added)
	case c.dialect == SQLite:
		// Another program may have spelled a time with a T or an offset. julianday has only milliseconds.
		return fmt.Sprintf("CASE WHEN typeof(%[2]s) <> 'text' OR typeof(%[3]s) <> 'text' "+
			"THEN COALESCE(%[1]s(%[2]s, %[3]s), %[2]s, %[3]s) "+
			"WHEN (ifnull(julianday(%[3]s) - julianday(%[2]s), 0), %[3]s) %[4]s "+
			"(0, replace(replace(%[2]s, 'T', ' '), 'Z', '')) THEN %[3]s ELSE %[2]s END",
			c.Operator, old, added, map[string]string{"min": "<", "max": ">"}[c.Operator])
	}
	return fmt.Sprintf("COALESCE(%s(%s, %s), %[2]s, %[3]s)", function, old, added)
}
