package sqltable

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"phonond/client/internal/cell"
)

// DifferenceError says that a table does not have the total that was just written.
type DifferenceError string

func (e DifferenceError) Error() string { return string(e) }

// find returns the table's row for each of the given ones. Its key is nil if there is none. With merged, find locks the
// rows, and returns what their fields should become.
func (m *Merger) find(ctx context.Context, rows []row, merged bool) ([]row, error) {
	u, parameters := m.derivedTable(m.columns, rows)
	results, err := m.tx.QueryContext(ctx, m.findIn(u, merged), parameters...)
	if err != nil {
		return nil, err
	}
	defer results.Close()

	var index int
	found, pointers := make([]row, len(rows)), make([]any, 1+len(m.columns))
	pointers[0] = &index
	for results.Next() {
		r := make(row, len(m.columns))
		for i := range r {
			pointers[1+i] = &r[i]
		}
		if err := results.Scan(pointers...); err != nil {
			return nil, err
		}
		if found[index] != nil {
			return nil, m.difference(rows[index], "has several rows", "a table that inherits from it")
		}
		found[index] = r
	}
	if results.Err() == nil && slices.ContainsFunc(found, func(r row) bool { return r == nil }) {
		return nil, DifferenceError("the database has returned fewer results than there are keys")
	}
	return found, results.Err()
}

func (l *Layout) findIn(u string, merged bool) string {
	selections := list(l.columns, func(i int, c *column) string {
		if merged && !c.isKey() {
			return c.selection(c.merged(c.given(i)))
		}
		return c.selection("t." + c.quoted)
	})
	query := fmt.Sprintf("SELECT u.i, %s FROM %s AS u LEFT JOIN ", selections, u)
	table, match := l.table.quoted(l.dialect), l.matchGiven()
	switch l.dialect {
	case SQLite:
		return query + table + " AS t ON " + match
	case MySQL: // only a locking read is current at every isolation level, and a session may have a limit
		return query + fmt.Sprintf("%s AS t ON %s LIMIT %d FOR UPDATE", table, match, statementParameters)
	}
	ending := "OFFSET 0" // like the lock, it makes PostgreSQL look up each row in turn
	if merged {
		ending = "FOR NO KEY UPDATE"
	}
	return query + fmt.Sprintf("LATERAL (SELECT %s FROM %s AS t WHERE %s %s) AS t ON true",
		quotedNames(l.columns), table, match, ending)
}

// prove reads rows back. They may differ from the expected ones only in their spelling, or in the defaults of a new row.
func (m *Merger) prove(ctx context.Context, rows, expected []row) error {
	found, err := m.find(ctx, rows, false)
	if err != nil {
		return err
	}
	width := len(m.key())
	for n, got := range found {
		want := expected[n]
		total := func(i int, c *column) string { return fmt.Sprintf("%s = %.100s", c.Name, plainText(want[width+i])) }
		if got[0] == nil {
			return m.difference(rows[n], "should have "+list(m.fields(), total)+", but has no row",
				"a trigger that changes the key or skips the row, or a policy that hides it")
		}
		for i, c := range m.fields() {
			defaulted := want[0] == nil && want[width+i] == nil
			if !defaulted && !c.same(want[width+i], got[width+i]) {
				return m.difference(rows[n], fmt.Sprintf("should have %s, but has %.100s", total(i, c), plainText(got[width+i])),
					"a trigger or rule that changes the column or skips the row")
			}
		}
	}
	return nil
}

func (c *column) same(want, got any) bool {
	if want == nil || got == nil {
		return want == nil && got == nil
	}
	wanted, found := plainText(want), plainText(got)
	float, isFloat := want.(float64)
	switch {
	case wanted == found, c.class == otherClass && c.dialect == MySQL: // such as JSON, which the column spells in its own way
		return true
	case isFloat: // SQLite may store it as an integer
		f, err := strconv.ParseFloat(found, 64)
		return err == nil && f == float
	case c.class == decimalClass:
		return cell.TrimZeros(wanted) == cell.TrimZeros(found)
	case c.class == textClass && c.dialect == MySQL: // CHAR drops trailing spaces
		return strings.TrimRight(wanted, " ") == strings.TrimRight(found, " ")
	}
	return false
}

func (l *Layout) difference(r row, problem, cause string) error {
	return DifferenceError(fmt.Sprintf("the table %s does not keep what is written: the key (%.200s) %s; the likely cause "+
		"is %s; the rows wait until the table is mended", l.table.Name, l.keyText(r), problem, cause))
}

func (l *Layout) keyText(r row) string {
	return list(r[:len(l.key())], func(_ int, part any) string { return strconv.Quote(plainText(part)) })
}
