//go:build unix

package storing

import (
	"context"
	"errors"
	"syscall"

	"github.com/jackc/pgx/v5"

	"phonond/client/sqlguard"
)

// schema has no unique constraint, so that a duplicate shows.
const schema = `CREATE TABLE events (resource text NOT NULL, event text NOT NULL, stored timestamptz DEFAULT clock_timestamp())`

// withDatabase calls use with a new connection, because the trial may have broken earlier ones.
func (t *trial) withDatabase(ctx context.Context, database string, use func(*pgx.Conn) error) error {
	conn, err := pgx.Connect(ctx, t.postgres.URL(database))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	return use(conn)
}

func (t *trial) createDatabase(ctx context.Context) error {
	err := t.withDatabase(ctx, "postgres", func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, "CREATE DATABASE "+t.name)
		return err
	})
	if err != nil {
		return err
	}
	return t.exec(ctx, schema+";"+sqlguard.Schema)
}

func (t *trial) exec(ctx context.Context, statements string) error {
	return t.withDatabase(ctx, t.name, func(conn *pgx.Conn) error {
		_, err := conn.Exec(ctx, statements)
		return err
	})
}

func (t *trial) rows(ctx context.Context) (rows []row, err error) {
	err = t.withDatabase(ctx, t.name, func(conn *pgx.Conn) error {
		result, _ := conn.Query(ctx, "SELECT resource, event, stored FROM events") // CollectRows returns the error
		rows, err = pgx.CollectRows(result, pgx.RowToStructByPos[row])
		return err
	})
	return rows, err
}

// whileSuspended runs during while all processes of the trial's own server are stopped. Connections stay open,
// and the kernel accepts new ones, but none gets a reply.
func (t *trial) whileSuspended(ctx context.Context, during func() error) error {
	return t.withDatabase(ctx, t.name, func(conn *pgx.Conn) error {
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
