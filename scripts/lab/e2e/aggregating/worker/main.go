// Command worker adds numbered events to an aggregator of the Go client, and stores it in PostgreSQL. Package
// aggregating starts it and documents what it does.
package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"phonond/client"
)

var (
	addr     = flag.String("addr", "", "a node")
	name     = flag.String("name", "", "the aggregator")
	key      = flag.String("key", "", "the key of this process's own events")
	database = flag.String("database", "", "the URL of PostgreSQL")
	every    = flag.Float64("every", 1, "the interval, in seconds")
	events   = flag.Int("events", 30, "how many events of the source to add before each flush")
)

const (
	source, sourceKeys = "log", 50
	pause              = 100 * time.Millisecond
)

type sums struct {
	N     int64 `aggregate:"n,sum"`
	Total int64 `aggregate:"total,sum"`
}

func store(ctx context.Context, tx *sql.Tx, rows []client.Row[string, sums]) error {
	var keys []string
	var n, total []int64
	for _, r := range rows {
		keys = append(keys, r.Key)
		n = append(n, r.Values.N)
		total = append(total, r.Values.Total)
	}
	_, err := tx.ExecContext(ctx, `INSERT INTO totals SELECT *, 1 FROM unnest($1::text[], $2::bigint[], $3::bigint[]) ON CONFLICT (key)
		DO UPDATE SET n = totals.n + excluded.n, total = totals.total + excluded.total, writes = totals.writes + 1`, keys, n, total)
	return err
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	signal.Ignore(syscall.SIGUSR1)
	c, err := client.New(client.Config{Addrs: []string{*addr}})
	check(err)
	db, err := sql.Open("pgx", *database)
	check(err)
	totals, err := client.NewAggregator(ctx, c, *name, client.AggregatorOptions[string, sums]{
		DB:           db,
		Store:        store,
		Every:        time.Duration(*every * float64(time.Second)),
		StoreTimeout: 2 * time.Second,
		TTL:          time.Second,
	})
	check(err)
	w := &worker{totals: totals, position: -1}
	for ctx.Err() == nil {
		if err := w.round(ctx); err != nil {
			log.Print(err)
		}
		time.Sleep(pause)
	}
	if err := totals.Close(context.Background()); errors.Is(err, client.ErrPending) || !errors.Is(err, client.ErrSourceLost) {
		check(err)
	}
	fmt.Println(w.own)
}

type worker struct {
	totals        *client.Aggregator[string, sums]
	position, own int64 // position is -1 if it is unknown
}

func (w *worker) round(ctx context.Context) error {
	if err := w.totals.Add(ctx, *key, sums{N: 1, Total: w.own + 1}); err != nil {
		return err
	}
	w.own++
	err := w.read(ctx)
	if err == nil {
		err = w.totals.Flush(ctx)
	}
	if errors.Is(err, client.ErrSourceLost) {
		w.position, err = -1, w.totals.Flush(ctx)
	}
	if err == nil {
		fmt.Println(w.own)
	}
	return err
}

func (w *worker) read(ctx context.Context) error {
	if w.position < 0 {
		at, err := w.totals.Position(ctx, source)
		if err != nil {
			return err
		}
		w.position = at.Offset()
	}
	for range *events {
		event := w.position + 1
		key := strconv.FormatInt(event%sourceKeys, 10)
		if err := w.totals.AddFrom(ctx, source, client.Offset(event), key, sums{N: 1, Total: event}); err != nil {
			return err
		}
		w.position = event
	}
	return nil
}
