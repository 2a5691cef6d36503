package sqltable

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"phonond/client/internal/cell"
)

// The expected value of a column is the worker's own, so that a cut or a conversion on the way to the database shows.
// It comes from the database only where that has to compute it.

// DifferenceError says that a table does not have the total that was just written.
type DifferenceError string

func (e DifferenceError) Error() string { return string(e) }

// needsEachRow reports whether some rows prove nothing about the others. In MySQL, [Merger.upsert] checks further.
func (l *Layout) needsEachRow() bool {
	if l.dialect != MySQL {
		return !l.uniform || slices.ContainsFunc(l.columns, func(c *column) bool { return c.syntax == unknownSyntax })
	}
	// Even in its strict mode, MySQL changes some texts that it parses or converts.
	return slices.ContainsFunc(l.columns, func(c *column) bool {
		return c.syntax != noSyntax || c.charset != "" && c.charset != "utf8mb4"
	})
}

// find returns the table's row for each of the given ones. Its key is nil if there is none. With lock, find locks the
// rows, and selects [column.foreseen]. Otherwise it needs only their keys, and selects [column.readBack].
func (m *Merger) find(ctx context.Context, rows []row, lock bool) ([]row, error) {
	u, parameters := m.derivedTable(m.columns[:len(rows[0])], rows)
	results, err := m.tx.QueryContext(ctx, m.findIn(u, lock), parameters...)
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

// foreseen returns a field's new value if the database computes it, or else the column's old value.
func (c *column) foreseen(index int) string {
	if c.isNumeric() || !c.isKey() && c.syntax == respelledSyntax {
		return c.merged(c.given(index))
	}
	return "t." + c.quoted
}

// readBack returns the column's value. If the table may have a key in another spelling, which its collation takes as
// equal, it returns the one that has found the row.
func (c *column) readBack(index int) string {
	if c.isKey() && (c.takesText() || c.class == bytesClass) {
		return fmt.Sprintf("CASE WHEN t.%s IS NOT NULL THEN %s END", c.quoted, c.given(index))
	}
	return "t." + c.quoted
}

func (l *Layout) findIn(u string, lock bool) string {
	selections := list(l.columns, func(i int, c *column) string {
		if lock {
			return c.selection(c.foreseen(i))
		}
		return c.selection(c.readBack(i))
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
	if lock {
		ending = "FOR NO KEY UPDATE"
	}
	return query + fmt.Sprintf("LATERAL (SELECT %s FROM %s AS t WHERE %s %s) AS t ON true",
		quotedNames(l.columns), table, match, ending)
}

// prove reads rows back. before has the results of the locking read.
func (m *Merger) prove(ctx context.Context, rows, before []row) error {
	keys := make([]row, len(rows))
	for n, r := range rows {
		keys[n] = r[:len(m.key())]
	}
	after, err := m.find(ctx, keys, false)
	for n := 0; n < len(rows) && err == nil; n++ {
		err = m.compare(rows[n], before[n], after[n])
	}
	return err
}

func (l *Layout) compare(own, before, after row) error {
	if after[0] == nil {
		return l.missing(own, before)
	}
	isNew := before[0] == nil
	for i, c := range l.columns {
		switch want := c.expected(own[i], before[i], isNew); {
		case want == nil && (isNew || c.isKey()): // a default, or a key in the table's spelling
		case c.same(want, after[i]):
		case c.mayChange(own[i]):
			return l.changes(c, own[i], fmt.Sprintf("%.100q", plainText(after[i])))
		default:
			return l.difference(own,
				fmt.Sprintf("should have %s = %.100s, but has %.100s", c.Name, plainText(want), plainText(after[i])),
				"a trigger or rule that changes the column or skips the row")
		}
	}
	return nil
}

func (c *column) expected(own, foreseen any, isNew bool) any {
	switch {
	case c.syntax == respelledSyntax && c.isKey():
		return nil
	case c.syntax != respelledSyntax && (isNew || !c.isNumeric() && own != nil):
		return own
	}
	return foreseen
}

// same reports whether two values differ at most in their spelling.
func (c *column) same(want, got any) bool {
	if want == nil || got == nil {
		return want == nil && got == nil
	}
	if n, ok := want.(int64); ok && got == n {
		return true
	}
	wanted, found := plainText(want), plainText(got)
	if wanted == found {
		return true
	}
	if float, ok := want.(float64); ok { // SQLite may store it as an integer
		f, err := strconv.ParseFloat(found, 64)
		return err == nil && f == float
	}

	switch {
	case c.class == decimalClass, c.class == integerClass: // MySQL's ZEROFILL adds leading zeros
		a, ok := cell.ParseDecimal(wanted)
		b, _ := cell.ParseDecimal(found)
		return ok && cell.TrimZeros(a) == cell.TrimZeros(b)
	case c.class == localClass, c.class == instantClass:
		return plainTime(wanted) == plainTime(found)
	case c.class == uuidClass:
		return strings.EqualFold(uuidPunctuation.Replace(wanted), uuidPunctuation.Replace(found))
	case c.syntax == jsonSyntax:
		return sameJSON(wanted, found)
	}
	return c.trims && strings.TrimRight(wanted, " ") == strings.TrimRight(found, " ")
}

var uuidPunctuation = strings.NewReplacer("-", "", "{", "", "}", "")

// plainTime returns a time without its zone, which is UTC, and without zeros at the end of its fraction.
func plainTime(text string) string { return cell.TrimZeros(strings.TrimSuffix(text, "+00:00")) }

// mayChange reports whether the column itself may have changed a value, which is then the row's fault.
func (c *column) mayChange(own any) bool {
	text, isText := own.(string)
	convertsCharacters := c.charset != "" && !strings.HasPrefix(c.charset, "utf8")
	if convertsCharacters || c.labels != nil {
		return strings.ContainsFunc(text, func(r rune) bool { return r > unicode.MaxASCII })
	}
	return isText && (c.syntax == unknownSyntax || c.syntax == jsonSyntax || c.syntax == clockSyntax)
}

func (l *Layout) changes(c *column, own any, result string) error {
	return l.unfit("has the column %s of type %s, which cannot hold %.100q, but stores it as %s; spell it as the "+
		"database does, or use a column of text", c.Name, c.typeName, plainText(own), result)
}

func (l *Layout) missing(own, before row) error {
	for i, c := range l.key() {
		if c.syntax == unknownSyntax {
			return l.changes(c, own[i], "another key")
		}
	}
	totals := list(l.fields(), func(i int, c *column) string {
		i += len(l.key())
		return fmt.Sprintf("%s = %.100s", c.Name, plainText(c.expected(own[i], before[i], before[0] == nil)))
	})
	return l.difference(own, "should have "+totals+", but has no row",
		"a trigger that changes the key or skips the row, or a policy that hides it")
}

func (l *Layout) difference(r row, problem, cause string) error {
	return DifferenceError(fmt.Sprintf("the table %s does not keep what is written: the key (%.200s) %s; the likely cause "+
		"is %s; the rows wait until the table is mended", l.table.Name, l.keyText(r), problem, cause))
}

func (l *Layout) keyText(r row) string {
	return list(r[:len(l.key())], func(_ int, part any) string { return strconv.Quote(plainText(part)) })
}
