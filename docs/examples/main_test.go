//go:build unix

// Package examples tests the examples, and the parts of the Go client that need a database driver.
package examples

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"
	"sync/atomic"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"

	"phonond/client"
	"phonond/client/sqlguard"
	"phonond/scripts/harness/proctest"
)

// The servers that all tests share.
var (
	node     *proctest.Node
	postgres *proctest.Postgres
)

func TestMain(m *testing.M) {
	ctx, code := context.Background(), 0
	err := proctest.With(ctx, proctest.Options{Regions: []proctest.Region{{Name: "east", Nodes: 1}}}, func(c *proctest.Cluster) (err error) {
		if postgres, err = proctest.StartPostgres(ctx); err != nil {
			return err
		}
		defer postgres.Close()
		defer mariaDB.close()
		node = c.Nodes()[0]
		if err := node.AwaitLatestFeatures(ctx); err != nil {
			return err
		}
		code = m.Run()
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	os.Exit(code)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func until(t *testing.T, cond func() error) {
	t.Helper()
	check(t, proctest.Within(t.Context(), proctest.Timeout, cond))
}

func schema(t *testing.T) string {
	text, err := os.ReadFile("schema.sql")
	check(t, err)
	return string(text)
}

var databases atomic.Int64

// open opens a database, and runs statements in it.
func open(t *testing.T, driver, source, statements string) *sql.DB {
	db, err := sql.Open(driver, source)
	check(t, err)
	t.Cleanup(func() { db.Close() })
	_, err = db.Exec(statements)
	check(t, err)
	return db
}

// newDatabase creates a PostgreSQL database with the examples' table, and that of package sqlguard.
func newDatabase(t *testing.T) (url string, db *sql.DB) {
	name := fmt.Sprint("test", databases.Add(1))
	open(t, "pgx", postgres.URL("postgres"), "CREATE DATABASE "+name)
	return postgres.URL(name), open(t, "pgx", postgres.URL(name), schema(t)+sqlguard.Schema)
}

// connect returns a client of a Redis database.
func connect(t *testing.T, db int) *client.Client {
	c, err := client.New(client.Config{Addrs: []string{node.Addr()}, DB: db})
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func totals(t *testing.T, db *sql.DB) map[string]int64 {
	rows, err := db.Query("SELECT page, n FROM views")
	check(t, err)
	defer rows.Close()
	totals := map[string]int64{}
	for rows.Next() {
		var page string
		var n int64
		check(t, rows.Scan(&page, &n))
		totals[page] = n
	}
	check(t, rows.Err())
	return totals
}
