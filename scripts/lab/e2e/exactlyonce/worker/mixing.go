package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"phonond/client"
	"phonond/client/sqlguard"
)

var table = flag.String("table", "", "the table of the roles counting and recording")

func init() {
	roles["counting"] = runCounter
	roles["recording"] = runRecorder
}

type count struct {
	N int64 `aggregate:"n,sum"`
}

func increase(ctx context.Context, tx *sql.Tx, key string, n int64) error {
	statement := "INSERT INTO " + *table + " (key, n) VALUES (?, ?) ON CONFLICT (key) DO UPDATE SET n = n + excluded.n"
	_, err := tx.ExecContext(ctx, statement, key, n)
	return err
}

func increaseAll(ctx context.Context, tx *sql.Tx, rows []client.Row[string, count]) error {
	for _, r := range rows {
		if err := increase(ctx, tx, r.Key, r.Values.N); err != nil {
			return err
		}
	}
	return nil
}

func openCounter(ctx context.Context, c *client.Client) (_ *client.Aggregator[string, count], err error) {
	o := client.AggregatorOptions[string, count]{Every: seconds(*every), TTL: seconds(*ttl)}
	if *database != "" {
		o.DB, err = openDatabase()
		check(err)
		if *callback {
			o.Store = increaseAll
		} else {
			o.Table, o.Key = *table, []string{"key"}
		}
	}
	return client.NewAggregator(ctx, c, *name, o)
}

func runCounter(ctx context.Context, c *client.Client) {
	a, err := openCounter(ctx, c)
	if reply(err); err != nil {
		return
	}
	for words := range input {
		switch words[0] {
		case "add":
			reply(a.Add(ctx, words[1], count{N: 1}))
		case "read":
			reply(addLines(ctx, a, words[1], words[2:]))
		case "position":
			if at, err := a.Position(ctx, words[1]); err != nil {
				reply(err)
			} else {
				fmt.Println("ok", at.Offset())
			}
		case "log":
			reply(addLog(ctx, a, words[1]))
		case "flush":
			reply(a.Flush(ctx))
		case "close":
			reply(a.Close(ctx))
			return
		}
	}
}

// addLines takes pairs of a position and a key.
func addLines(ctx context.Context, a *client.Aggregator[string, count], source string, lines []string) error {
	for line := range slices.Chunk(lines, 2) {
		position, err := strconv.ParseInt(line[0], 10, 64)
		check(err)
		if err := a.AddFrom(ctx, source, client.Offset(position), line[1], count{N: 1}); err != nil {
			return err
		}
	}
	return nil
}

func addLog(ctx context.Context, a *client.Aggregator[string, count], path string) error {
	for line, err := range a.ReadLog(ctx, path) {
		if err != nil {
			return err
		}
		if err := a.AddFrom(ctx, line.Source, line.Position, line.Text, count{N: 1}); err != nil {
			return err
		}
	}
	return nil
}

func runRecorder(ctx context.Context, c *client.Client) {
	db, err := openDatabase()
	check(err)
	write := func(ctx context.Context, tx *sql.Tx, r client.Record[string]) (err error) {
		for key := range strings.FieldsSeq(r.Value) {
			err = errors.Join(err, increase(ctx, tx, key, 1))
		}
		return err
	}
	process, cache := openCache(c, client.Update[string]{
		Merge: func(into, from string) string { return into + " " + from },
		ExecuteBatch: func(ctx context.Context, records []client.Record[string]) error {
			return sqlguard.Store(ctx, c, db, records, write)
		},
	}, client.CacheOptions{Type: "go-keys"})
	reply(nil)
	for words := range input {
		switch words[0] {
		case "set":
			reply(cache.Set(ctx, words[1], words[2]))
		case "flush":
			reply(cache.ExpireAll(ctx))
		case "close":
			reply(errors.Join(cache.Close(ctx), process.Close(ctx)))
			return
		}
	}
}
