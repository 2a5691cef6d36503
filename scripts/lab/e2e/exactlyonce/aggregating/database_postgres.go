//go:build unix

package aggregating

import (
	"bytes"
	"cmp"
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/pg"
)

const postgresSchema = `CREATE TABLE totals (key text PRIMARY KEY, n bigint, total bigint, writes bigint DEFAULT 1,
		CONSTRAINT poison CHECK (key <> '` + rejectedKey + `'));
	CREATE FUNCTION count_write() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.writes = OLD.writes + 1; RETURN NEW; END';
	CREATE TRIGGER count_write BEFORE UPDATE ON totals FOR EACH ROW EXECUTE FUNCTION count_write()`

type postgres struct{ *proctest.Postgres }

func startPostgres(ctx context.Context) (server, error) {
	p, err := proctest.StartPostgres(ctx)
	return postgres{p}, err
}

func (p postgres) url(name string) string { return p.URL(name) }

func (p postgres) exec(ctx context.Context, name, statements string) error {
	return pg.Exec(ctx, p.URL(name), statements)
}

func (p postgres) query(ctx context.Context, name, statement string) (lines []string, _ error) {
	err := pg.With(ctx, p.URL(name), func(conn *pgx.Conn) error {
		result := conn.PgConn().ExecParams(ctx, statement, nil, nil, nil, nil).Read()
		for _, row := range result.Rows {
			lines = append(lines, string(bytes.Join(row, []byte(" "))))
		}
		return result.Err
	})
	return lines, err
}

// administer runs a statement outside the trials' databases.
func (p postgres) administer(ctx context.Context, format string, args ...any) error {
	return p.exec(ctx, "postgres", fmt.Sprintf(format, args...))
}

func (p postgres) create(ctx context.Context, name string) error {
	return cmp.Or(p.administer(ctx, "CREATE DATABASE %q", name), p.exec(ctx, name, postgresSchema))
}

func (p postgres) admit(ctx context.Context, name string) error {
	return p.exec(ctx, name, "ALTER TABLE totals DROP CONSTRAINT poison")
}

func (p postgres) copy(ctx context.Context, from, to string) error {
	return cmp.Or(p.administer(ctx, "CREATE DATABASE %q", to), p.Copy(ctx, from, to))
}

func (p postgres) restore(ctx context.Context, name, from string) error {
	return cmp.Or(p.administer(ctx, "DROP DATABASE %q WITH (FORCE)", name),
		p.administer(ctx, "ALTER DATABASE %q RENAME TO %q", from, name))
}

func (p postgres) stop(context.Context) error {
	p.Crash()
	return nil
}

func (p postgres) start(ctx context.Context) error { return p.Start(ctx) }
