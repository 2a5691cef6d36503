//go:build unix

package storing

import (
	"context"
	"errors"
	"syscall"

	"github.com/jackc/pgx/v5"

	"phonond/client/sqlguard"
	"phonond/scripts/lab/e2e/exactlyonce/pg"
)

// schema has no unique constraint, so that a duplicate shows.
const schema = `CREATE TABLE events (resource text NOT NULL, event text NOT NULL, stored timestamptz DEFAULT clock_timestamp())`

func (t *trial) databaseURL() string { return t.postgres.URL(t.name) }

func (t *trial) createDatabase(ctx context.Context) error {
	if err := pg.Exec(ctx, t.postgres.URL("postgres"), "CREATE DATABASE "+t.name); err != nil {
		return err
	}
	return t.exec(ctx, schema+";"+sqlguard.Schema)
}

func (t *trial) exec(ctx context.Context, statements string) error {
	return pg.Exec(ctx, t.databaseURL(), statements)
}

func (t *trial) rows(ctx context.Context) (rows []row, err error) {
	err = pg.With(ctx, t.databaseURL(), func(conn *pgx.Conn) error {
		result, _ := conn.Query(ctx, "SELECT resource, event, stored FROM events") // CollectRows returns the error
		rows, err = pgx.CollectRows(result, pgx.RowToStructByPos[row])
		return err
	})
	return rows, err
}

// whileSuspended runs during while all processes of the trial's own server are stopped. Connections stay open,
// and the kernel accepts new ones, but none gets a reply.
func (t *trial) whileSuspended(ctx context.Context, during func() error) error {
	return pg.With(ctx, t.databaseURL(), func(conn *pgx.Conn) error {
		if err := t.postgres.Signal(syscall.SIGSTOP); err != nil {
			return err
		}
		defer t.postgres.Signal(syscall.SIGCONT)
		result, _ := conn.Query(ctx, "SELECT pid FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()")
		pids, err := pgx.CollectRows(result, pgx.RowTo[int])
		if err != nil {
			return err
		}
		// The stopped server does not reap a child that exits, so no other process can get its ID.
		for _, pid := range pids {
			err = errors.Join(err, syscall.Kill(pid, syscall.SIGSTOP))
			defer syscall.Kill(pid, syscall.SIGCONT)
		}
		if err != nil {
			return err
		}
		return during()
	})
}
