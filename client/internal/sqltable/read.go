package sqltable

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"strings"
)

// queries are the statements that read the row of one key.
type queries struct {
	lock string // has no result if the row does not exist
	// These have one result, which starts with the guard's generation. That is NULL in the second.
	guarded, unguarded string
}

func (l *Layout) newQueries() (q queries) {
	d, table := l.dialect, l.table.quoted(l.dialect)
	selections := list(l.columns, func(_ int, c *column) string { return c.selection() })
	var conditions []string
	for i, c := range l.key() {
		condition := "t." + c.quoted + " = " + d.placeholder(i)
		if c.collation != "" {
			condition += " COLLATE " + d.quote(c.collation)
		}
		conditions = append(conditions, condition)
	}
	where := strings.Join(conditions, " AND ")

	q.lock = fmt.Sprintf("SELECT %s FROM %s t WHERE %s", selections, table, where)
	if d != SQLite {
		q.lock += " FOR UPDATE"
	}
	join := fmt.Sprintf("%s FROM (SELECT 1) one LEFT JOIN %s t ON %s", selections, table, where)
	q.unguarded = "SELECT NULL, " + join
	q.guarded = fmt.Sprintf("SELECT g.generation, %s LEFT JOIN phonond_aggregators g ON g.db = %s AND g.name = %s",
		join, d.placeholder(len(conditions)), d.placeholder(len(conditions)+1))
	return q
}

// selection returns the expression that reads a column in a form that depends on no setting of the driver or the session.
func (c *column) selection() string {
	name := "t." + c.quoted
	switch {
	case c.dialect == SQLite: // an expression has no declared type, by which a driver would convert it
		return "+" + name
	case c.class == integerClass, c.class == floatClass, c.class == bytesClass:
		return name
	case c.dialect == MySQL:
		return "CAST(" + name + " AS CHAR)"
	case c.class == dateClass:
		return "to_char(" + name + "::timestamp, 'YYYY-MM-DD')"
	case c.class == instantClass:
		name += " AT TIME ZONE 'UTC'"
		fallthrough
	case c.class == localClass:
		return "to_char(" + name + ", 'YYYY-MM-DD HH24:MI:SS.US')"
	case c.class == otherClass: // a cast may not give the type's usual text, as for inet
		return "CASE WHEN " + name + " IS NOT NULL THEN concat(" + name + ") END"
	}
	return name + "::text"
}

// lookup returns the parameters that find a key. PostgreSQL converts text to the column's own type, and so compares as
// its index does.
func (l *Layout) lookup(key []any) []any {
	parameters := make([]any, len(key), len(key)+2)
	for i, p := range key {
		if _, isBytes := p.([]byte); l.dialect == Postgres && !isBytes {
			p = plainText(p)
		}
		parameters[i] = p
	}
	return parameters
}

// scan returns the values of a result, or nil if there is none.
func scan(row *sql.Row, width int) ([]any, error) {
	values := make([]any, 2*width)
	values, pointers := values[:width], values[width:]
	for i := range values {
		pointers[i] = &values[i]
	}
	err := row.Scan(pointers...)
	if errors.Is(err, sql.ErrNoRows) {
		return nil, nil
	}
	return values, err
}

// Guard names a row of the table phonond_aggregators.
type Guard struct {
	DB   int
	Name string
}

// Snapshot is a key's row and the guard, as they were at one moment.
type Snapshot struct {
	Generation int64 // 0 if the guard has no row
	// Fields has each field as text, or is nil if the key has no row. A time is in UTC unless it has an offset.
	Fields []sql.NullString
}

// Read reads a key's row, and the guard unless that is nil. It returns an [UnfitError] if the columns cannot hold the
// key, or if the row belongs to another key that the database takes for the same.
func (l *Layout) Read(ctx context.Context, db *sql.DB, key string, guard *Guard) (s Snapshot, _ error) {
	parts, err := l.appendKey(nil, key)
	if err != nil {
		return s, err
	}
	query, parameters := l.queries.unguarded, l.lookup(parts)
	if guard != nil {
		query, parameters = l.queries.guarded, append(parameters, guard.DB, guard.Name)
	}
	values, err := l.queryInUTC(ctx, db, query, parameters)
	if err != nil {
		return s, err
	}

	var generation sql.NullInt64
	if err := generation.Scan(values[0]); err != nil {
		return s, err
	}
	s.Generation = generation.Int64
	values = values[1:]
	if values[0] == nil {
		return s, nil
	}
	for i, c := range l.key() {
		isSpelled := c.takesText() || c.class == bytesClass || c.class == uuidClass || c.class == otherClass
		if have, want := plainText(values[i]), plainText(parts[i]); isSpelled && have != want {
			remedy := "a binary collation"
			if l.dialect == MySQL {
				remedy += ", such as " + l.exactCollation
			}
			return s, l.unfit("has %.100q in the column %s, which its collation or type takes for %.100q, so the total "+
				"would lack the unstored rows of one of them; spell each key in one way, or use %s",
				have, c.Name, want, remedy)
		}
	}
	s.Fields = make([]sql.NullString, len(l.table.Fields))
	for i, value := range values[len(parts):] {
		if value != nil {
			s.Fields[i] = sql.NullString{String: plainText(value), Valid: true}
		}
	}
	return s, nil
}

func (l *Layout) queryInUTC(ctx context.Context, db *sql.DB, query string, parameters []any) ([]any, error) {
	width := 1 + len(l.columns)
	if !l.dependsOnZone() {
		return scan(db.QueryRowContext(ctx, query, parameters...), width)
	}
	conn, err := db.Conn(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	enter, leave := l.Session()
	if _, err := conn.ExecContext(ctx, "SET "+enter); err != nil {
		return nil, err
	}
	defer Restore(ctx, conn, "SET "+leave)
	return scan(conn.QueryRowContext(ctx, query, parameters...), width)
}

// Restore runs a statement that undoes a session's settings. If that fails, it keeps the connection out of the pool.
func Restore(ctx context.Context, conn *sql.Conn, statement string) {
	if _, err := conn.ExecContext(ctx, statement); err != nil {
		conn.Raw(func(any) error { return driver.ErrBadConn })
	}
}
