//go:build unix

package aggregating

import (
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"phonond/scripts/harness/proctest"
)

const schema = `CREATE TABLE totals (key text PRIMARY KEY, n bigint, total bigint, writes bigint,
	CONSTRAINT poison CHECK (key <> '` + rejectedKey + `'))`

// database has the table totals, and the guard. Scenarios that use only its methods do not depend on PostgreSQL.
type database struct {
	server *proctest.Postgres
	name   string
}

func (d database) url() string { return d.server.URL(d.name) }

func (d database) connect(ctx context.Context, use func(*pgx.Conn) error) error {
	conn, err := pgx.Connect(ctx, d.url())
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return use(conn)
}

func (d database) exec(ctx context.Context, statements string) error {
	return d.connect(ctx, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, statements)
		return err
	})
}

// administer runs a statement outside the database. Its argument is the database's name.
func (d database) administer(ctx context.Context, format string) error {
	_, err := d.server.Query(ctx, fmt.Sprintf(format, d.name))
	return err
}

func (d database) create(ctx context.Context) error {
	return cmp.Or(d.administer(ctx, "CREATE DATABASE %q"), d.exec(ctx, schema))
}

// copy restores a dump of the database under another name.
func (d database) copy(ctx context.Context) (database, error) {
	restored := database{d.server, d.name + "_restored"}
	if err := restored.administer(ctx, "CREATE DATABASE %q"); err != nil {
		return restored, err
	}
	return restored, d.server.Copy(ctx, d.name, restored.name)
}

// replaceWith drops the database. Its clients reach the other one when they connect again.
func (d database) replaceWith(ctx context.Context, other database) error {
	if other.server != d.server {
		return d.server.ReplaceWith(ctx, other.server)
	}
	if err := d.administer(ctx, "DROP DATABASE %q WITH (FORCE)"); err != nil {
		return err
	}
	return other.administer(ctx, `ALTER DATABASE %q RENAME TO "`+d.name+`"`)
}

type total struct{ N, Total, Writes int64 }

func (d database) totals(ctx context.Context) (map[string]total, error) {
	totals := map[string]total{}
	return totals, d.connect(ctx, func(conn *pgx.Conn) error {
		var key string
		var row total
		rows, _ := conn.Query(ctx, "SELECT key, n, total, writes FROM totals") // ForEachRow returns the error
		_, err := pgx.ForEachRow(rows, []any{&key, &row.N, &row.Total, &row.Writes}, func() error {
			totals[key] = row
			return nil
		})
		return err
	})
}

// contents returns the guard and the totals as text.
func (d database) contents(ctx context.Context) (string, error) {
	var generation int64
	var positions string
	err := d.connect(ctx, func(conn *pgx.Conn) error {
		return conn.QueryRow(ctx, "SELECT generation, positions FROM phonond_aggregators").Scan(&generation, &positions)
	})
	totals, totalsErr := d.totals(ctx)
	return fmt.Sprintln(generation, positions, totals), cmp.Or(err, totalsErr)
}

// has fails unless the database has the source's events up to a position, judging by one key.
func (d database) has(ctx context.Context, position int64) error {
	totals, err := d.totals(ctx)
	if want := expected(1, position); err == nil && totals["1"].N < want.N {
		err = fmt.Errorf("the database has %d events of the key 1, want %d", totals["1"].N, want.N)
	}
	return err
}
