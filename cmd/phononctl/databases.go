package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	"github.com/redis/go-redis/v9"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"phonond/client/admin"
	"phonond/client/endpoint"
	"phonond/cluster/shared/cli"
)

// database is the value of --db for commands on locks and references.
type database struct {
	number int
	given  bool
}

func (d *database) flag(fs *pflag.FlagSet, usage string) { fs.VarPF(d, "db", "", usage).DefValue = "" }

func (d *database) String() string { return strconv.Itoa(d.number) }
func (d *database) Type() string   { return "NUMBER" }

func (d *database) Set(s string) error {
	n, err := strconv.Atoi(s)
	if err != nil || n < 0 || n >= admin.Databases {
		return fmt.Errorf("want a database from 0 to %d", admin.Databases-1)
	}
	*d = database{number: n, given: true}
	return nil
}

// applyURLDatabase treats the database of a URL as --db NUMBER, if the command has that flag. The other commands
// work on the whole cluster, and keep their own locks and records in database 0.
func (a *app) applyURLDatabase(c *cobra.Command) error {
	if a.url == nil || !a.url.HasDB {
		return nil
	}
	switch f := c.Flag("db"); {
	case a.db.given && a.db.number != a.url.DB:
		return endpoint.Conflict("database", "--db")
	case f != nil && f.Value == &a.db:
		a.db = database{number: a.url.DB, given: true}
	case pathOf(c) == "restore" && c.Flag("replace").Value.String() == "true":
		return fmt.Errorf("the cluster's URL names database %d, but restore --replace would replace the keys of all "+
			"databases: if you want that, remove the database from the URL", a.url.DB)
	case pathOf(c) == "backup", pathOf(c) == "restore":
		a.notify("phononctl: %s ignores the URL's database: it covers all databases", pathOf(c))
	}
	return nil
}

// checkCopiedDatabases fails if an import or export would use a database of the cluster other than that of the URL.
// copied maps sources to targets, and is empty for all databases.
func (a *app) checkCopiedDatabases(verb string, copied map[int]int) error {
	if a.url == nil || !a.url.HasDB {
		return nil
	}
	used := maps.Keys(copied)
	if verb == "import" {
		used = maps.Values(copied)
	}
	if !slices.Equal(slices.Compact(slices.Collect(used)), []int{a.url.DB}) {
		return fmt.Errorf("the cluster's URL names database %d, but the %s would use others: "+
			"limit it with --db, or remove the database from that URL", a.url.DB, verb)
	}
	return nil
}

const (
	listsDatabase = "only this database `NUMBER` (default: all)"
	findsDatabase = "database `NUMBER` (default: 0, or else the one that has the name)"
)

// inDatabases returns the list of the database named by --db, or else those of all.
func inDatabases[T any](ctx context.Context, a *app, list func(admin.Admin) ([]T, error)) ([]T, error) {
	if a.db.given {
		return list(a.client.Admin())
	}
	all, err := admin.InAllDatabases(ctx, a.client.Admin(), list)
	if errors.Is(err, admin.ErrSelectDenied) {
		a.notify("phononctl: warning: %v", err)
		return all, nil
	}
	return all, err
}

// find reads a lock or resource from the database named by --db, or else from database 0, or else from the only one
// that has it. If none does, it returns what it has read first.
func find[T any](
	ctx context.Context, a *app, name string, read func(admin.Admin) (v T, found bool, err error),
) (T, bool, error) {
	first, found, firstErr := read(a.client.Admin())
	failed := firstErr != nil && !holdsOtherData(firstErr)
	if found || failed || a.db.given {
		return first, found, firstErr
	}

	var values [admin.Databases]T
	dbs, err := inDatabases(ctx, a, func(db admin.Admin) (dbs []int, err error) {
		var found bool
		values[db.DB()], found, err = read(db)
		if found {
			dbs = []int{db.DB()}
		}
		if holdsOtherData(err) {
			err = nil
		}
		return dbs, err
	})
	switch {
	case err != nil || len(dbs) == 0:
		return first, false, cmp.Or(err, firstErr)
	case len(dbs) > 1:
		return first, false, fmt.Errorf("%s is in the databases %v: choose one with --db", cli.Escape(name), dbs)
	}
	a.notify("phononctl: %s is in database %d", cli.Escape(name), dbs[0])
	return values[dbs[0]], true, nil
}

// findPreferring is like [find], but without --db it first looks for the only database whose value is preferred. The
// cluster's errors advise commands without --db, which must not act on a namesake in database 0.
func findPreferring[T any](
	ctx context.Context, a *app, name string, prefer func(T) bool, read func(admin.Admin) (v T, found bool, err error),
) (v T, found bool, err error) {
	if a.db.given {
		return find(ctx, a, name, read)
	}
	var values [admin.Databases]T
	dbs, err := admin.InAllDatabases(ctx, a.client.Admin(), func(db admin.Admin) (dbs []int, _ error) {
		v, found, err := read(db)
		if found && prefer(v) {
			values[db.DB()], dbs = v, []int{db.DB()}
		}
		if holdsOtherData(err) {
			err = nil
		}
		return dbs, err
	})
	switch {
	case err != nil && !errors.Is(err, admin.ErrSelectDenied):
		return v, false, err
	case len(dbs) == 0:
		return find(ctx, a, name, read)
	case len(dbs) > 1:
		return v, false, fmt.Errorf("%s has a mismatch in the databases %v: choose one with --db", cli.Escape(name), dbs)
	case dbs[0] != 0:
		a.notify("phononctl: the mismatch of %s is in database %d", cli.Escape(name), dbs[0])
	}
	return values[dbs[0]], true, nil
}

// viewByDatabase is like [printer.view] for a table whose last column is the database. That column is omitted if
// all rows are of database 0, as in the output that released programs parse.
func (p printer) viewByDatabase(v any, t table, rows [][]string) error {
	last := len(t) - 1
	if !slices.ContainsFunc(rows, func(row []string) bool { return row[last] != "0" }) {
		t = t[:last]
		for i := range rows {
			rows[i] = rows[i][:last]
		}
	}
	return p.view(v, t, func() [][]string { return rows })
}

func holdsOtherData(err error) bool { return redis.HasErrorPrefix(err, "WRONGTYPE") }
