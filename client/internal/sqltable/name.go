package sqltable

import (
	"context"
	"fmt"
	"strings"
)

const postgresName = `SELECT nspname::text || '.' || relname::text
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE c.oid = to_regclass($1)`

// ResolvedName returns the table's name in a form that does not depend on how a program spells it. That has the schema,
// except for a table in the connection's own database of MySQL, which a restore may rename together with the guard.
func (l *Layout) ResolvedName(ctx context.Context, db Database) (resolved string, err error) {
	switch schema, name := l.table.split(); {
	case l.dialect == Postgres:
		err = db.QueryRowContext(ctx, postgresName, l.table.quoted(Postgres)).Scan(&resolved)
	case l.dialect == SQLite:
		resolved = l.Schema + "." + name
	case schema == "":
		resolved = name
	default:
		var own string
		err = db.QueryRowContext(ctx, "SELECT DATABASE()").Scan(&own)
		if resolved = l.table.Name; strings.EqualFold(schema, own) {
			resolved = name
		}
	}
	if err != nil {
		return "", fmt.Errorf("resolve the name of the table %s: %w", l.table.Name, err)
	}
	return resolved, nil
}
