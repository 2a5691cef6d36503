//go:build unix

package main

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"phonond/client"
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
	text, err := os.ReadFile("../schema.sql")
	check(t, err)
	return string(text)
}

var databases atomic.Int64

// newDatabase creates a PostgreSQL database with the examples' tables.
func newDatabase(t *testing.T) (url string, db *sql.DB) {
	run := func(url, statements string) *sql.DB {
		db, err := sql.Open("pgx", url)
		check(t, err)
		t.Cleanup(func() { db.Close() })
		_, err = db.Exec(statements)
		check(t, err)
		return db
	}
	name := fmt.Sprint("test", databases.Add(1))
	run(postgres.URL("postgres"), "CREATE DATABASE "+name)
	return postgres.URL(name), run(postgres.URL(name), schema(t))
}

// connect returns a client of a Redis database.
func connect(t *testing.T, db int) *client.Client {
	c, err := client.New(client.Config{Addrs: []string{node.Addr()}, DB: db})
	check(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

// selectTotals returns one value with all totals, for parseTotals.
const selectTotals = "SELECT coalesce(string_agg(name || ' ' || amount, ' '), '') FROM totals"

func parseTotals(text string) map[string]int64 {
	totals := map[string]int64{}
	for in := strings.NewReader(text); ; {
		var name string
		var amount int64
		if _, err := fmt.Fscan(in, &name, &amount); err != nil {
			return totals
		}
		totals[name] = amount
	}
}
