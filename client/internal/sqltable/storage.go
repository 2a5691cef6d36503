package sqltable

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"regexp"
	"slices"
)

// storage is how a database keeps a table, apart from its columns and indexes.
type storage struct {
	uniform    bool // PostgreSQL has no trigger, rule, policy or child table that treats some rows apart
	dirtyReads bool // MySQL's sessions have the isolation level READ UNCOMMITTED
	// onConflict keeps a constraint of SQLite from replacing another key's row. It is empty unless one would, because it
	// overrides the statements of triggers too.
	onConflict string
	Schema     string // SQLite's database that has the table
}

const (
	// postgresStorage returns the table or a partition if that is not logged, whether it is temporary, and uniform.
	postgresStorage = `WITH RECURSIVE tree(id) AS (
    SELECT to_regclass($1)::oid
  UNION
    SELECT c.oid FROM tree JOIN pg_inherits ON inhparent = id JOIN pg_class c ON c.oid = inhrelid WHERE relispartition)
SELECT coalesce(min(c.oid::regclass::text) FILTER (WHERE relpersistence <> 'p' AND relkind <> 'p'), ''),
    bool_or(relpersistence = 't'),
    NOT bool_or(relhasrules OR relrowsecurity OR relhassubclass AND relkind <> 'p'
        OR EXISTS (SELECT 1 FROM pg_trigger WHERE tgrelid = id AND NOT tgisinternal))
FROM tree JOIN pg_class c ON c.oid = id`

	mysqlEngine = `SELECT engine FROM information_schema.tables` + mysqlTable +
		` AND engine IN (SELECT engine FROM information_schema.engines WHERE transactions <> 'YES')`

	// mysqlUniform reports whether an upsert does the same as an update or an insertion: the table has no other unique
	// key, no automatic id and no trigger. The catalog shows triggers only to a user with their privilege.
	mysqlUniform = `SELECT (SELECT table_type = 'BASE TABLE' FROM information_schema.tables` + mysqlTable + `)
    AND (SELECT COUNT(DISTINCT index_name) = 1 FROM information_schema.statistics` + mysqlTable + ` AND non_unique = 0)
    AND NOT EXISTS (SELECT 1 FROM information_schema.columns` + mysqlTable + ` AND extra LIKE '%auto_increment%')
    AND NOT EXISTS (SELECT 1 FROM information_schema.triggers
        WHERE event_object_schema = COALESCE(?, DATABASE()) AND event_object_table = ?)
    AND (EXISTS (SELECT 1 FROM information_schema.table_privileges WHERE ` + mysqlSeesTriggers + `
            AND CAST(table_name AS BINARY) = CAST(? AS BINARY))
        OR EXISTS (SELECT 1 FROM information_schema.schema_privileges WHERE ` + mysqlSeesTriggers + `))
    AND NOT FIND_IN_SET('EMPTY_STRING_IS_NULL', @@sql_mode)`
	mysqlSeesTriggers = `privilege_type = 'TRIGGER' AND REPLACE(grantee, '''', '') = CURRENT_USER()
            AND CAST(table_schema AS BINARY) = CAST(COALESCE(?, DATABASE()) AS BINARY)`

	// SQLite looks for a table in the database temp first, which has the number 1.
	sqliteSchema = `SELECT coalesce(?1, d.name) FROM pragma_database_list d CROSS JOIN pragma_table_info(?2, d.name)
ORDER BY d.seq <> 1, d.seq`
)

var sqliteReplaces = regexp.MustCompile(`(?i)\bON\s+CONFLICT\s+(REPLACE|IGNORE)\b`)

// checkStorage reads the [storage], and refuses a table whose rows could part from the guard.
func (l *Layout) checkStorage(ctx context.Context, c catalog) error {
	switch l.dialect {
	case MySQL:
		return l.checkMySQL(ctx, c)
	case SQLite:
		return l.checkSQLite(ctx, c)
	}
	var unlogged string
	var temporary bool
	switch err := c.db.QueryRowContext(ctx, postgresStorage, c.arguments()...).Scan(&unlogged, &temporary, &l.uniform); {
	case err != nil:
		return fmt.Errorf("read the persistence of the table %s: %w", l.table.Name, err)
	case temporary:
		return l.unfit("is temporary, so it loses rows that the guard records as stored; this would fit: %s",
			l.createStatement())
	case unlogged != "":
		return l.unfit("is UNLOGGED, so a crash would lose rows that the guard records as stored; run: "+
			"ALTER TABLE %s SET LOGGED", unlogged)
	}
	return nil
}

func (l *Layout) checkMySQL(ctx context.Context, c catalog) error {
	if err := l.table.CheckEngine(ctx, c.db); err != nil {
		return err
	}
	isolation, err := MySQLVariable(ctx, c.db, "t%_isolation")
	l.dirtyReads = isolation == "READ-UNCOMMITTED"
	return err
}

// isUniformInMySQL runs [mysqlUniform] in a transaction that has written the table, and so keeps it from being
// altered.
//
// The catalog lists a new privilege at once, but hides triggers by the privileges that the session has cached. USE
// renews those on its database. Nothing renews global ones, so they do not count.
func (l *Layout) isUniformInMySQL(ctx context.Context, tx Database) (bool, error) {
	var database string
	if err := tx.QueryRowContext(ctx, "SELECT DATABASE()").Scan(&database); err != nil {
		return false, err
	}
	if _, err := tx.ExecContext(ctx, "USE "+MySQL.quote(database)); err != nil {
		return false, err
	}
	var uniform sql.NullBool
	name := catalog{dialect: MySQL, table: l.table}.arguments()
	err := tx.QueryRowContext(ctx, mysqlUniform, append(slices.Repeat(name, 5), name[0])...).Scan(&uniform)
	return err == nil && uniform.Bool, err
}

// CheckEngine returns an [UnfitError] if a table of MySQL exists, and cannot roll back.
func (t *Table) CheckEngine(ctx context.Context, db Database) error {
	var engine string
	switch err := db.QueryRowContext(ctx, mysqlEngine, catalog{dialect: MySQL, table: t}.arguments()...).Scan(&engine); {
	case errors.Is(err, sql.ErrNoRows):
		return nil
	case err != nil:
		return fmt.Errorf("read the engine of the table %s: %w", t.Name, err)
	}
	return UnfitError(fmt.Sprintf("the table %s has the engine %q, which cannot roll back; run: "+
		"ALTER TABLE %s ENGINE = InnoDB", t.Name, engine, t.quoted(MySQL)))
}

// MySQLVariable returns the first variable of the session that matches a pattern, or "". Versions differ in their names.
func MySQLVariable(ctx context.Context, db Database, pattern string) (value string, _ error) {
	err := db.QueryRowContext(ctx, "SHOW SESSION VARIABLES LIKE '"+pattern+"'").Scan(new(string), &value)
	if errors.Is(err, sql.ErrNoRows) {
		return "", nil
	}
	return value, err
}

func (l *Layout) checkSQLite(ctx context.Context, c catalog) error {
	var definition string
	_, name := l.table.split()
	err := c.db.QueryRowContext(ctx, sqliteSchema, c.arguments()...).Scan(&l.Schema)
	if err == nil {
		query := "SELECT sql FROM " + SQLite.quote(l.Schema) + ".sqlite_master WHERE name = ? COLLATE NOCASE"
		err = c.db.QueryRowContext(ctx, query, name).Scan(&definition)
	}
	if err != nil {
		return fmt.Errorf("read the definition of the table %s: %w", l.table.Name, err)
	}
	if sqliteReplaces.MatchString(definition) {
		l.onConflict = " OR ABORT"
	}
	return nil
}
