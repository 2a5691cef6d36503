//go:build unix

package console

import (
	"context"
	"crypto/tls"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"time"

	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

// workers are programs of the Go client whose real databases reject their records.
type workers struct {
	*client.Client
	postgres, mysql *sql.DB
	cleanups        []func()
}

// startWorkers leaves the failing records that browser/records.mjs looks at. Some workers run until stop is called.
func startWorkers(ctx context.Context, addr string, secure *tls.Config) (stop func(), err error) {
	var w workers
	stop = func() {
		for _, cleanup := range slices.Backward(w.cleanups) {
			cleanup()
		}
	}
	err = w.startDatabases(ctx)
	if err == nil {
		w.Client, err = client.New(client.Config{Addrs: []string{addr}, Password: password, TLS: secure})
	}
	if err == nil {
		w.cleanups = append(w.cleanups, func() { w.Close() })
		steps := []func() error{
			func() error { return w.rejectRow(ctx, "page_views", w.postgres) },
			func() error { return w.rejectRow(ctx, "order_totals", w.mysql) },
			func() error { return w.lackColumn(ctx, "click_counts", true) },
			func() error { return w.lackColumn(ctx, "signup_counts", false) },
			func() error { return w.lackTable(ctx, "Receipt", true) },
			func() error { return w.lackTable(ctx, "Invoice", false) },
		}
		err = proctest.Parallel(len(steps), func(i int) error { return steps[i]() })
	}
	if err == nil {
		err = w.nameOtherTable(ctx, "page_views")
	}
	if err != nil {
		stop()
	}
	return stop, err
}

func (w *workers) startDatabases(ctx context.Context) error {
	var postgres *proctest.Postgres
	var mysql *proctest.MariaDB
	err := proctest.Parallel(2, func(i int) (err error) {
		if i == 0 {
			postgres, err = proctest.StartPostgres(ctx)
		} else {
			mysql, err = proctest.StartMariaDB(ctx)
		}
		return err
	})
	if postgres != nil {
		w.cleanups = append(w.cleanups, postgres.Close)
	}
	if mysql != nil {
		w.cleanups = append(w.cleanups, mysql.Close)
	}
	if err != nil {
		return err
	}

	open := func(driver, source string) *sql.DB {
		db, _ := sql.Open(driver, source) // the drivers exist, and the first statement reports any other error
		w.cleanups = append(w.cleanups, func() { db.Close() })
		return db
	}
	w.postgres = open("pgx", postgres.URL("postgres"))
	w.mysql = open("mysql", "unix("+mysql.Socket+")/shop")
	_, err = open("mysql", "unix("+mysql.Socket+")/").ExecContext(ctx, "CREATE DATABASE shop")
	return err
}

type counts struct {
	N int64 `aggregate:"n,sum"`
}

// aggregate creates a table with a key and the given column, and an aggregator that stores in it.
func (w *workers) aggregate(
	ctx context.Context, name string, db *sql.DB, table, column string,
) (*client.Aggregator[string, counts], error) {
	if _, err := db.ExecContext(ctx, "CREATE TABLE "+table+" (page VARCHAR(50) PRIMARY KEY, "+column+")"); err != nil {
		return nil, err
	}
	return client.NewAggregator(ctx, w.Client, name, client.AggregatorOptions[string, counts]{
		DB:      db,
		Table:   table,
		Key:     []string{"page"},
		Every:   2 * time.Second,
		OnError: func(error) {},
	})
}

// rejectRow has a database turn one of two rows into a dead letter.
func (w *workers) rejectRow(ctx context.Context, name string, db *sql.DB) error {
	a, err := w.aggregate(ctx, name, db, name, "n BIGINT NOT NULL, CONSTRAINT never_negative CHECK (n >= 0)")
	if err != nil {
		return err
	}
	return errors.Join(a.Add(ctx, "home", counts{N: 1}), a.Add(ctx, "refunds", counts{N: -1}), a.Flush(ctx))
}

// lackColumn makes the client itself refuse a table. Unless the worker stays, it then exits.
func (w *workers) lackColumn(ctx context.Context, name string, stays bool) error {
	a, err := w.aggregate(ctx, name, w.postgres, name, "total BIGINT")
	if err != nil {
		return err
	}
	if err := errors.Join(a.Add(ctx, "home", counts{N: 1}), a.Flush(ctx)); err != nil || stays {
		return err
	}
	if err := a.Close(ctx); !errors.Is(err, client.ErrPending) {
		return fmt.Errorf("closing %s: %v, want ErrPending", name, err)
	}
	return nil
}

// nameOtherTable has the cluster refuse a second worker of an aggregator, with a command as the cure.
func (w *workers) nameOtherTable(ctx context.Context, name string) error {
	_, err := w.aggregate(ctx, name, w.postgres, name+"_copy", "n BIGINT NOT NULL")
	if errors.Is(err, client.ErrMismatch) {
		return nil
	}
	return err
}

// lackTable has a cache store a record in a missing table. Unless the worker stays, it exits after the first error, and
// the table is created.
func (w *workers) lackTable(ctx context.Context, recordType string, stays bool) error {
	p, err := w.OpenProcess(ctx, client.ProcessOptions{Name: "billing-worker"})
	if err != nil {
		return err
	}
	table := recordType + "s"
	cache, err := client.NewCache(p, client.Update[int]{
		Merge: func(before, from int) int { return before + from },
		Execute: func(ctx context.Context, _ string, _ client.Completion, total int) error {
			_, err := w.postgres.ExecContext(ctx, "INSERT INTO "+table+" VALUES ($1)", total)
			return err
		},
	}, client.CacheOptions{Prefix: recordType + ".", Type: recordType, OnError: func(string, error) {}})
	if err != nil {
		return err
	}
	if err := cache.Set(ctx, "2027-01", 5); err != nil {
		return err
	}
	if err := cache.ExpireAll(ctx); !errors.Is(err, client.ErrPending) {
		return fmt.Errorf("storing in %s: %v, want ErrPending", table, err)
	}
	if stays {
		return nil
	}
	if err := p.Close(ctx); err != nil {
		return err
	}
	_, err = w.postgres.ExecContext(ctx, "CREATE TABLE "+table+" (total BIGINT)")
	return err
}
