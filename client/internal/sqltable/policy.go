package sqltable

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// postgresPolicies returns the table's own name, and the policies that decide which of its rows this role sees.
const postgresPolicies = `SELECT quote_ident(relname), polpermissive, pg_get_expr(polqual, polrelid)
FROM pg_policy JOIN pg_class c ON c.oid = polrelid
WHERE polrelid = to_regclass($1) AND polcmd IN ('r', '*') AND polqual IS NOT NULL AND EXISTS (
    SELECT 1 FROM unnest(polroles) AS r WHERE CASE r WHEN 0 THEN true ELSE pg_has_role(r, 'USAGE') END)`

type policy struct {
	table, condition string
	permissive       bool
}

// requireVisible returns an [UnfitError] unless row-level security would show any row with a key, whatever its other
// columns hold.
func (l *Layout) requireVisible(ctx context.Context, conn Database, key row) error {
	var policies []policy
	var p policy
	c := catalog{db: conn, dialect: Postgres, table: l.table}
	err := c.each(ctx, [3]string{postgresPolicies}, []any{&p.table, &p.permissive, &p.condition}, func() {
		policies = append(policies, p)
	})
	if err != nil {
		return err
	}

	permitted, restricted := false, false
	for _, p := range policies {
		admits, err := l.admits(ctx, conn, p, key)
		if err != nil {
			return err
		}
		permitted = permitted || p.permissive && admits
		restricted = restricted || !p.permissive && !admits
	}
	if !permitted || restricted {
		return l.unfit("has row-level security, which may hide the row of the key (%.200s), so its total is unknown; "+
			"connect as a role with BYPASSRLS, or one whose policies admit the row by its key", l.keyText(key))
	}
	return nil
}

func (l *Layout) admits(ctx context.Context, conn Database, p policy, key row) (admits bool, _ error) {
	if strings.Contains(p.condition, p.table+".*") { // it depends on the whole row
		return false, nil
	}
	u, parameters := l.derivedTable(l.key(), []row{key})
	parts := list(l.key(), func(i int, c *column) string { return c.given(i) + " AS " + c.quoted })
	query := fmt.Sprintf("SELECT (%s) IS TRUE FROM (SELECT %s FROM %s AS u) AS %s", p.condition, parts, u, p.table)
	err := conn.QueryRowContext(ctx, query, parameters...).Scan(&admits)
	var stated interface{ SQLState() string }
	if errors.As(err, &stated) && strings.HasPrefix(stated.SQLState(), "42") { // it depends on another column
		return false, nil
	}
	return admits, err
}
