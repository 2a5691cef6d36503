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

	"phonond/client"
)

var (
	callback = flag.Bool("callback", false, "use Store instead of Table")
	tally    = flag.String("tally", "", "a file whose size counts this process's own events")
	key      = flag.String("key", "", "the key of this process's own events")
	every    = flag.Float64("every", 1, "the interval, in seconds")
	events   = flag.Int("events", 30, "how many events of the source to add before each flush")
)

func init() { roles["aggregating"] = runAdder }

const (
	source, sourceKeys = "log", 50
	pause              = 100 * time.Millisecond
)

type sums struct {
	N     int64 `aggregate:"n,sum"`
	Total int64 `aggregate:"total,sum"`
}

func upsert(ctx context.Context, tx *sql.Tx, rows []client.Row[string, sums]) error {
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

// openAggregator completes the options from the flags.
func openAggregator[K comparable, V any](
	ctx context.Context, c *client.Client, o client.AggregatorOptions[K, V],
) *client.Aggregator[K, V] {
	var err error
	o.DB, err = openDatabase()
	check(err)
	o.Every = seconds(*every)
	o.StoreTimeout = 2 * time.Second
	o.TTL = time.Second
	a, err := client.NewAggregator(ctx, c, *name, o)
	check(err)
	return a
}

func runAdder(ctx context.Context, c *client.Client) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	signal.Ignore(syscall.SIGUSR1)
	o := client.AggregatorOptions[string, sums]{Table: "totals", Key: []string{"key"}}
	if *callback {
		o = client.AggregatorOptions[string, sums]{Store: upsert}
	}
	totals := openAggregator(ctx, c, o)
	w := &adder{totals: totals, position: -1}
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

// adder adds events of its own and of the source to an aggregator, and stores it.
type adder struct {
	totals        *client.Aggregator[string, sums]
	position, own int64 // position is -1 if it is unknown
}

func (w *adder) round(ctx context.Context) error {
	check(os.Truncate(*tally, w.own+1))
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

func (w *adder) read(ctx context.Context) error {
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
