package sqltable

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"fmt"
	"strings"
)

// queries read the row of one key. Their one result starts with the guard's generation, which is NULL in the second,
// and with whether row-level security applies.
type queries struct{ guarded, unguarded string }

func (l *Layout) newQueries() (q queries) {
	d, parameters := l.dialect, len(l.key())
	secured := "0"
	if d == Postgres {
		secured = "row_security_active(" + d.placeholder(parameters) + "::text)"
		parameters++
	}
	join := fmt.Sprintf("%s, %s FROM (SELECT 1) one LEFT JOIN %s t ON %s", secured,
		list(l.columns, func(_ int, c *column) string { return c.selection("t." + c.quoted) }),
		l.table.quoted(d), l.match(d.placeholder))
	q.unguarded = "SELECT NULL, " + join
	q.guarded = fmt.Sprintf("SELECT g.generation, %s LEFT JOIN phonond_aggregators g ON g.db = %s AND g.name = %s",
		join, d.placeholder(parameters), d.placeholder(parameters+1))
	return q
}

// match returns the condition that a row of t has a key, as the unique index compares them.
func (l *Layout) match(part func(i int) string) string {
	var conditions []string
	for i, c := range l.key() {
		conditions = append(conditions, "t."+c.quoted+" "+c.comparison+" "+part(i))
	}
	return strings.Join(conditions, " AND ")
}

// selection wraps an expression of the column's type, so that it depends on no setting of the driver or the session.
func (c *column) selection(value string) string {
	name := "(" + value + ")"
	switch {
	case c.dialect == SQLite: // an expression has no declared type, by which a driver would convert it
		return "+" + name
	case c.class == integerClass, c.class == floatClass, c.class == bytesClass:
		return name
	case c.dialect == MySQL && (c.class == localClass || c.class == instantClass):
		return "CAST(CAST(" + name + " AS DATETIME(6)) AS CHAR)"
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

// lookup returns the parameters of the unguarded query. PostgreSQL converts text to the column's own type, and so
// compares as its index does.
func (l *Layout) lookup(key []any) []any {
	parameters := make([]any, len(key), len(key)+3)
	for i, p := range key {
		if _, isBytes := p.([]byte); l.dialect == Postgres && !isBytes {
			p = plainText(p)
		}
		parameters[i] = p
	}
	if l.dialect == Postgres {
		return append(parameters, l.table.quoted(Postgres))
	}
	return parameters
}

// scan runs one of the [queries] for a key, and returns the values of its result.
func (l *Layout) scan(ctx context.Context, db Database, key row, query string, parameters []any) ([]any, error) {
	results, err := db.QueryContext(ctx, query, parameters...)
	if err != nil {
		return nil, err
	}
	defer results.Close()
	if !results.Next() {
		return nil, cmp.Or(results.Err(), sql.ErrNoRows)
	}

	width := 2 + len(l.columns)
	values := make([]any, 2*width)
	values, pointers := values[:width], values[width:]
	for i := range values {
		pointers[i] = &values[i]
	}
	if err := results.Scan(pointers...); err != nil {
		return nil, err
	}
	if results.Next() { // PostgreSQL's unique keys do not span child tables
		return nil, l.unfit("has several rows with the key (%.200s); the likely cause is a table that inherits from it; "+
			"merge the rows into one", l.keyText(key))
	}
	return values, results.Err()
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
// key, if the key has several rows, or if its row may be hidden. db must be a [Reader].
func (l *Layout) Read(ctx context.Context, db Database, key string, guard *Guard) (s Snapshot, _ error) {
	parts, err := l.appendKey(nil, key)
	if err != nil {
		return s, err
	}
	query, parameters := l.queries.unguarded, l.lookup(parts)
	if guard != nil {
		query, parameters = l.queries.guarded, append(parameters, guard.DB, guard.Name)
	}
	values, err := l.queryRow(ctx, db, parts, query, parameters)
	if err != nil {
		return s, err
	}

	var generation sql.NullInt64
	if err := generation.Scan(values[0]); err != nil {
		return s, err
	}
	s.Generation = generation.Int64
	values = values[2:]
	if values[0] == nil {
		return s, nil
	}
	s.Fields = make([]sql.NullString, len(l.table.Fields))
	for i, value := range values[len(parts):] {
		if value != nil {
			s.Fields[i] = sql.NullString{String: plainText(value), Valid: true}
		}
	}
	return s, nil
}

func (l *Layout) queryRow(ctx context.Context, db Database, key row, query string, parameters []any) ([]any, error) {
	pool, isPool := db.(*sql.DB)
	if isPool && (l.dependsOnZone() || l.dirtyReads) {
		return l.queryMySQL(ctx, pool, key, query, parameters)
	}
	values, err := l.scan(ctx, db, key, query, parameters)
	if err == nil && values[1] == true && values[2] == nil { // PostgreSQL's row-level security may hide the row
		err = l.requireVisible(ctx, db, key)
	}
	return values, err
}

// queryMySQL runs a query with the settings that it needs.
func (l *Layout) queryMySQL(ctx context.Context, pool *sql.DB, key row, query string, parameters []any) ([]any, error) {
	conn, err := pool.Conn(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	if enter, leave := l.Session(); l.dependsOnZone() {
		if _, err := conn.ExecContext(ctx, "SET "+enter); err != nil {
			return nil, err
		}
		defer Restore(ctx, conn, "SET "+leave)
	}
	var reader Database = conn
	if l.dirtyReads {
		tx, err := conn.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
		if err != nil {
			return nil, err
		}
		defer tx.Rollback()
		reader = tx
	}
	return l.scan(ctx, reader, key, query, parameters)
}

// Restore runs statements that undo a session's settings. If one fails, it keeps the connection out of the pool.
func Restore(ctx context.Context, conn *sql.Conn, statements ...string) {
	for _, statement := range statements {
		if _, err := conn.ExecContext(ctx, statement); err != nil {
			conn.Raw(func(any) error { return driver.ErrBadConn })
			return
		}
	}
}
