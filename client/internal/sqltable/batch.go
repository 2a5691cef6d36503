package sqltable

import (
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// A statement gets its rows as the derived table u, whose columns are the row's index i, then c0, c1, and so on.

// The limits of one statement with a list of values. SQLite's drivers bind many parameters slowly, and MySQL limits the
// size of a packet.
const (
	statementParameters = 500
	upsertParameters    = 10_000
	statementBytes      = 1 << 19
)

// mysqlParameter is how many characters Oracle's MySQL expects of a parameter whose type it has to guess. A derived
// table cuts off the rest without an error.
const mysqlParameter = 16383

// row has a parameter for each column.
type row = []any

// fitting returns how many of the rows go into the next statement, which is at least one.
func (l *Layout) fitting(rows []row, parameters int) (n int) {
	if l.dialect == Postgres {
		return len(rows)
	}
	limit := min(len(rows), max(parameters/len(l.columns), 1))
	for size := 0; n < limit && size < statementBytes; n++ {
		for _, parameter := range rows[n] {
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

// derivedTable returns the query of u, in parentheses, and its parameters.
func (l *Layout) derivedTable(columns []*column, rows []row) (query string, parameters []any) {
	switch l.dialect {
	case Postgres:
		return postgresRows(columns, rows)
	case SQLite:
		return sqliteRows(columns, rows)
	}
	return mysqlRows(columns, rows)
}

// postgresRows has the number of rows in its text, which gives even a prepared statement a plan for that many.
func postgresRows(columns []*column, rows []row) (query string, parameters []any) {
	unnested := list(columns, func(i int, c *column) string {
		return fmt.Sprintf("unnest($%d::text::%s[]) AS c%d", i+1, c.elementType(), i)
	})
	return fmt.Sprintf("(SELECT generate_series(0, %d) AS i, %s)", len(rows)-1, unnested), arrays(rows)
}

func sqliteRows(columns []*column, rows []row) (query string, parameters []any) {
	marks := strings.Repeat(", ?", len(columns))
	return fmt.Sprintf("(SELECT column1 AS i, %s FROM (VALUES %s))",
		list(columns, func(i int, _ *column) string { return fmt.Sprintf("column%d AS c%d", i+2, i) }),
		list(rows, func(i int, _ row) string { return "(" + strconv.Itoa(i) + marks + ")" })), slices.Concat(rows...)
}

// mysqlRows passes only text, because a union would convert values of different types.
func mysqlRows(columns []*column, rows []row) (query string, parameters []any) {
	parameters = slices.Concat(rows...)
	longest, padded := make([]int, len(columns)), make([]bool, len(columns))
	for i, parameter := range parameters {
		if parameter == nil {
			continue
		}
		var text string
		if bytes, ok := parameter.([]byte); ok {
			text = hex.EncodeToString(bytes)
		} else {
			text = fmt.Sprint(parameter)
		}
		parameters[i] = text
		longest[i%len(columns)] = max(longest[i%len(columns)], len(text))
		padded[i%len(columns)] = padded[i%len(columns)] || strings.HasSuffix(text, " ")
	}

	// The first row decides the type of the whole column. MariaDB would take CHAR, which drops trailing spaces.
	selects := []string{"0 AS i, " + list(longest, func(i, length int) string {
		if length > mysqlParameter || padded[i] {
			return fmt.Sprintf("CAST(? AS CHAR(%d)) AS c%d", length, i)
		}
		return fmt.Sprint("? AS c", i)
	})}
	marks := strings.Repeat(", ?", len(columns))
	for i := 1; i < len(rows); i++ {
		selects = append(selects, strconv.Itoa(i)+marks)
	}
	return "(SELECT " + strings.Join(selects, " UNION ALL SELECT ") + ")", parameters
}

// arrays returns each column as the text of an array, which drivers without support for arrays take too.
func arrays(rows []row) []any {
	texts := make([]any, len(rows[0]))
	var literal []byte
	for i := range texts {
		literal = append(literal[:0], '{')
		for _, r := range rows {
			literal = append(appendElement(literal, r[i]), ',')
		}
		literal[len(literal)-1] = '}'
		texts[i] = string(literal)
	}
	return texts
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

// given returns the expression for the column of u with an index, in the type of c.
func (c *column) given(index int) string {
	value := "u.c" + strconv.Itoa(index)
	switch {
	case c.dialect == MySQL:
		return c.fromText(value)
	case c.dialect == SQLite:
	case c.baseType == "bpchar":
		return value + "::bpchar"
	case c.class == otherClass, c.baseType == "citext", c.countsBytes: // the proof shows whether this has cut it
		return value + "::" + c.typeName
	}
	return value
}

// fromText converts text to a column's type, because MySQL would compute with it as a float.
func (c *column) fromText(value string) string {
	switch {
	case c.charset != "" && c.isKey(): // the index serves only its own collation
		return fmt.Sprintf("CONVERT(%s USING %s) COLLATE %s", value, c.charset, c.collation)
	case c.charset != "":
		return "CONVERT(" + value + " USING utf8mb4) COLLATE utf8mb4_bin"
	case c.syntax == clockSyntax:
		return "CAST(" + value + " AS TIME(6))"
	case c.syntax == jsonSyntax, c.syntax == respelledSyntax: // a column of u that has only NULL may be binary
		return "CAST(CONVERT(" + value + " USING utf8mb4) AS " + c.baseType + ")"
	}
	switch c.class {
	case integerClass, decimalClass:
		return fmt.Sprintf("CAST(%s AS DECIMAL(65, %d))", value, c.scale)
	case floatClass:
		return "(" + value + " + 0e0)"
	case bytesClass:
		return "UNHEX(" + value + ")"
	case dateClass:
		return "CAST(" + value + " AS DATE)"
	case localClass, instantClass:
		return "CAST(" + value + " AS DATETIME(6))"
	}
	return value
}

// matchGiven returns the condition that a row of t has the key of a row of u.
func (l *Layout) matchGiven() string {
	match := l.match(func(i int) string { return l.columns[i].given(i) })
	for i, c := range l.key() {
		// MySQL converts a character that the column lacks to a question mark, which would find another key's row.
		if c.charset != "" && c.charset != "utf8mb4" {
			match += fmt.Sprintf(" AND HEX(CONVERT(%s USING utf8mb4)) = HEX(CONVERT(u.c%d USING utf8mb4))", c.given(i), i)
		}
	}
	return match
}
