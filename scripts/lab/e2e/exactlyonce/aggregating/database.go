//go:build unix

package aggregating

import (
	"cmp"
	"context"
	"fmt"
	"strings"
)

// server holds databases of one engine. Each has the table totals, in which a trigger counts the writes of each row, and
// which rejects [rejectedKey].
type server interface {
	// url returns what a worker takes as -database.
	url(name string) string
	create(ctx context.Context, name string) error
	// admit makes the table accept [rejectedKey].
	admit(ctx context.Context, name string) error
	exec(ctx context.Context, name, statements string) error
	// query returns a line for each row, with spaces between its columns.
	query(ctx context.Context, name, statement string) ([]string, error)
	// copy creates a database from a snapshot of another.
	copy(ctx context.Context, from, to string) error
	// restore replaces a database with such a copy, under its clients.
	restore(ctx context.Context, name, from string) error
	// stop makes writes fail until start.
	stop(ctx context.Context) error
	start(ctx context.Context) error
	Close()
}

// database has the table totals, and the guard.
type database struct {
	server server
	name   string
}

func (d database) url() string { return d.server.url(d.name) }

func (d database) create(ctx context.Context) error { return d.server.create(ctx, d.name) }

func (d database) exec(ctx context.Context, statements string) error {
	return d.server.exec(ctx, d.name, statements)
}

func (d database) query(ctx context.Context, statement string) ([]string, error) {
	return d.server.query(ctx, d.name, statement)
}

// copy restores a dump of the database under another name.
func (d database) copy(ctx context.Context) (database, error) {
	restored := database{d.server, d.name + "_restored"}
	return restored, d.server.copy(ctx, d.name, restored.name)
}

// replaceWith discards d, so that its clients find other at the same address. The two must be on one server, except in
// PostgreSQL.
func (d database) replaceWith(ctx context.Context, other database) error {
	if other.server != d.server {
		return d.postgres().ReplaceWith(ctx, other.postgres().Postgres)
	}
	return d.server.restore(ctx, d.name, other.name)
}

// postgres is for the scenarios that run only on PostgreSQL.
func (d database) postgres() postgres { return d.server.(postgres) }

type total struct{ N, Total, Writes int64 }

func (d database) totals(ctx context.Context) (map[string]total, error) {
	lines, err := d.query(ctx, "SELECT n, total, writes, totals.key FROM totals")
	totals := map[string]total{}
	for _, line := range lines {
		var row total
		if _, err := fmt.Sscan(line, &row.N, &row.Total, &row.Writes); err != nil {
			return nil, fmt.Errorf("the row %q: %w", line, err)
		}
		totals[strings.SplitN(line, " ", 4)[3]] = row
	}
	return totals, err
}

// contents returns the guard and the totals as text. A guard without a generation is as good as none.
func (d database) contents(ctx context.Context) (string, error) {
	guard, err := d.query(ctx, "SELECT generation, positions FROM phonond_aggregators WHERE generation <> 0")
	totals, totalsErr := d.totals(ctx)
	return fmt.Sprintln(guard, totals), cmp.Or(err, totalsErr)
}

// has fails unless the database has the source's events up to a position, judging by one key.
func (d database) has(ctx context.Context, position int64) error {
	totals, err := d.totals(ctx)
	if want := expected(1, position); err == nil && totals["1"].N < want.N {
		err = fmt.Errorf("the database has %d events of the key 1, want %d", totals["1"].N, want.N)
	}
	return err
}
