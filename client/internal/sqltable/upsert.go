package sqltable

import (
	"context"
	"database/sql"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// The limits of one statement with a list of values. SQLite's drivers bind many parameters slowly, and MySQL limits the
// size of a packet.
const (
	sqliteParameters = 500
	mysqlParameters  = 4000
	statementBytes   = 1 << 20
)

// Upsert merges rows into the table, in their order. A row is the cell of its key, then that of each field. If a column
// cannot hold a cell, Upsert returns an [UnfitError] before it writes anything.
func (l *Layout) Upsert(ctx context.Context, tx Database, rows [][]string) (err error) {
	width := len(l.columns)
	parameters := make([]any, 0, len(rows)*width)
	for _, row := range rows {
		if parameters, err = l.appendKey(parameters, row[0]); err != nil {
			return err
		}
		if parameters, err = l.appendCells(parameters, l.fields(), row[1:]); err != nil {
			return err
		}
	}

	written := 0
	for start := 0; start < len(parameters); start += width {
		if row := parameters[start : start+width]; l.lacksRequired(row) {
			if err := l.upsert(ctx, tx, l.columns, parameters[written:start]); err != nil {
				return err
			}
			if err := l.upsertIncomplete(ctx, tx, row); err != nil {
				return err
			}
			written = start + width
		}
	}
	return l.upsert(ctx, tx, l.columns, parameters[written:])
}

func (l *Layout) lacksRequired(row []any) bool {
	for i, c := range l.columns {
		if c.notNull && row[i] == nil {
			return true
		}
	}
	return false
}

// upsertIncomplete writes a row that lacks the field of a NOT NULL column. Databases check that constraint before they
// look for the key. So an existing row is given its own value again, and a new one gets the column's default.
func (l *Layout) upsertIncomplete(ctx context.Context, tx Database, row []any) error {
	existing, err := scan(tx.QueryRowContext(ctx, l.queries.lock, l.lookup(row[:len(l.table.Key)])...), len(row))
	if err != nil {
		return err
	}
	var columns []*column
	var parameters []any
	for i, c := range l.columns {
		p := row[i]
		if p == nil && existing != nil {
			p = c.reuse(existing[i])
		}
		if p != nil || !c.notNull {
			columns = append(columns, c)
			parameters = append(parameters, p)
		}
	}
	return l.upsert(ctx, tx, columns, parameters)
}

// reuse returns the parameter for a value that [column.selection] has read.
func (c *column) reuse(value any) any {
	switch {
	case value == nil, c.class == bytesClass, c.dialect == SQLite:
		return value
	case c.class == instantClass && c.dialect == Postgres:
		return plainText(value) + "+00:00"
	}
	return plainText(value)
}

// upsert writes rows, whose parameters follow each other.
func (l *Layout) upsert(ctx context.Context, tx Database, columns []*column, parameters []any) error {
	if len(parameters) == 0 {
		return nil
	}
	if l.dialect == Postgres {
		return l.upsertArrays(ctx, tx, columns, parameters)
	}
	err := l.upsertLists(ctx, tx, columns, parameters)
	if err != nil && l.dialect == SQLite && strings.Contains(err.Error(), "integer overflow") {
		sums := slices.DeleteFunc(slices.Clone(columns), func(c *column) bool { return c.Operator != "sum" })
		return l.unfit("cannot hold a sum of more than 64 bits in %s; count in a larger unit", quotedNames(sums))
	}
	return err
}

// upsertArrays passes each column as the text of an array, which drivers without support for arrays take too.
func (l *Layout) upsertArrays(ctx context.Context, tx Database, columns []*column, parameters []any) error {
	arrays := make([]any, len(columns))
	var literal []byte
	for i := range columns {
		literal = append(literal[:0], '{')
		for n := i; n < len(parameters); n += len(columns) {
			literal = append(appendElement(literal, parameters[n]), ',')
		}
		literal[len(literal)-1] = '}'
		arrays[i] = string(literal)
	}

	source := fmt.Sprintf("SELECT %s FROM unnest(%s) AS u(%s)",
		list(columns, func(_ int, c *column) string {
			if c.class == otherClass {
				return c.quoted + "::" + c.typeName
			}
			return c.quoted
		}),
		list(columns, func(i int, c *column) string { return fmt.Sprintf("$%d::%s[]", i+1, c.elementType()) }),
		quotedNames(columns))
	_, err := tx.ExecContext(ctx, l.upsertStatement(columns, source), arrays...)
	return err
}

// elementType returns the type of a column's array. It has no length, since a cast would cut off what exceeds it.
func (c *column) elementType() string {
	if c.class == textClass || c.class == otherClass {
		return "text"
	}
	return c.baseType
}

func appendElement(literal []byte, parameter any) []byte {
	switch p := parameter.(type) {
	case nil:
		return append(literal, "NULL"...)
	case int64:
		return strconv.AppendInt(literal, p, 10)
	case float64:
		return strconv.AppendFloat(literal, p, 'g', -1, 64)
	case []byte:
		return append(hex.AppendEncode(append(literal, `"\\x`...), p), '"')
	}
	literal = append(literal, '"')
	for _, c := range []byte(plainText(parameter)) {
		if c == '"' || c == '\\' {
			literal = append(literal, '\\')
		}
		literal = append(literal, c)
	}
	return append(literal, '"')
}

// upsertLists writes many rows with each statement, and prepares it again only if their number changes.
func (l *Layout) upsertLists(ctx context.Context, tx Database, columns []*column, parameters []any) (err error) {
	var statement *sql.Stmt
	prepared := 0 // the number of its parameters
	defer func() {
		if statement != nil {
			statement.Close()
		}
	}()
	row := ", (" + list(columns, func(int, *column) string { return "?" }) + ")"
	for len(parameters) > 0 {
		n := l.fitting(parameters, len(columns))
		if n != prepared {
			if statement != nil {
				statement.Close()
			}
			source := "VALUES " + strings.Repeat(row, n/len(columns))[len(", "):]
			if statement, err = tx.PrepareContext(ctx, l.upsertStatement(columns, source)); err != nil {
				return err
			}
			prepared = n
		}
		if _, err := statement.ExecContext(ctx, parameters[:n]...); err != nil {
			return err
		}
		parameters = parameters[n:]
	}
	return nil
}

// fitting returns how many of the parameters go into the next statement. They are at least one row.
func (l *Layout) fitting(parameters []any, width int) (n int) {
	limit := mysqlParameters
	if l.dialect == SQLite {
		limit = sqliteParameters
	}
	for size := 0; n == 0 || n+width <= min(limit, len(parameters)) && size < statementBytes; n += width {
		for _, parameter := range parameters[n : n+width] {
			switch p := parameter.(type) {
			case string:
				size += len(p)
			case []byte:
				size += len(p)
			}
		}
	}
	return n
}

func quotedNames(columns []*column) string {
	return list(columns, func(_ int, c *column) string { return c.quoted })
}

// upsertStatement returns the statement that merges the rows of a SELECT or of VALUES.
func (l *Layout) upsertStatement(columns []*column, source string) string {
	updated := columns[len(l.table.Key):]
	assignments := list(updated, func(_ int, c *column) string { return c.quoted + " = " + c.merged() })
	table, names := l.table.quoted(l.dialect), quotedNames(columns)
	if l.dialect == MySQL {
		if len(updated) == 0 {
			assignments = columns[0].quoted + " = " + columns[0].quoted
		}
		return fmt.Sprintf("INSERT INTO %s (%s) %s ON DUPLICATE KEY UPDATE %s", table, names, source, assignments)
	}
	action := "UPDATE SET " + assignments
	if len(updated) == 0 {
		action = "NOTHING"
	}
	return fmt.Sprintf("INSERT INTO %s AS t (%s) %s ON CONFLICT (%s) DO %s",
		table, names, source, quotedNames(l.key()), action)
}

// merged returns the expression that merges a new value into the column. Either may be NULL, except a new sum, which is 0
// if the row lacks it.
func (c *column) merged() string {
	old, added := "t."+c.quoted, "excluded."+c.quoted
	if c.dialect == MySQL {
		old, added = c.quoted, "VALUES("+c.quoted+")"
	}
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
