// Command aggregator adds up the amounts of each user in a stream of events, and stores the totals in PostgreSQL,
// or in SQLite if it is built with -tags libsqlite3. Each event counts once, even if workers die at any moment.
// See ../README.md.
package main

import (
	"bufio"
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
)

// batchLines must not change for an input: a redelivered batch must have the same events.
const batchLines = 1000

func main() {
	addrs := flag.String("addrs", "127.0.0.1:6379", "`HOST:PORT[,HOST:PORT]` of nodes")
	input := flag.String("input", "", "this worker's `FILE`, with lines \"user amount\"")
	database := flag.String("database", "", "the `URL` of PostgreSQL, or the file of SQLite")
	ttl := flag.Duration("ttl", 10*time.Second, "how long until an unresponsive worker is considered dead")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	db, err := open(*database)
	if err != nil {
		log.Fatal(err)
	}
	defer db.Close()
	c, err := client.New(client.Config{Addrs: strings.Split(*addrs, ",")})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	for ctx.Err() == nil {
		switch err := work(ctx, c, db, *input, *ttl); {
		case errors.Is(err, client.ErrSessionLost), errors.Is(err, client.ErrNotApplied), errors.Is(err, client.ErrUnknownOutcome):
			log.Print(err) // a failover, or back-pressure: start again after the last acknowledged batch
			time.Sleep(time.Second)
		case errors.Is(err, client.ErrPending), errors.Is(err, client.ErrDeadLetter):
			log.Print(err) // the records are safe in the cluster
		case err != nil && !errors.Is(err, context.Canceled):
			log.Fatal(err)
		}
	}
}

// work consumes the input. Then it keeps storing records, also those of dead workers, until ctx is done.
func work(ctx context.Context, c *client.Client, db *sql.DB, input string, ttl time.Duration) error {
	p, err := c.OpenProcess(ctx, client.ProcessOptions{TTL: ttl, Meta: input})
	if err != nil {
		return err
	}
	defer p.Close(context.WithoutCancel(ctx))
	cache, err := newCache(c, p, db)
	if err != nil {
		return err
	}
	if err := consume(ctx, c, cache, input); err != nil {
		return errors.Join(err, p.Err())
	}
	select {
	case <-p.Context().Done():
		return p.Err()
	case <-ctx.Done():
		return cache.Close(context.WithoutCancel(ctx))
	}
}

// consume merges the batches of the input that are not acknowledged yet.
func consume(ctx context.Context, c *client.Client, cache *client.Cache[amounts], input string) error {
	acknowledged, err := c.Redis().Get(ctx, "position:"+input).Int()
	if err != nil && !errors.Is(err, redis.Nil) {
		return client.Classify(err)
	}
	f, err := os.Open(input)
	if err != nil {
		return err
	}
	defer f.Close()
	lines := bufio.NewScanner(f)
	for number := 1; ; number++ {
		sums, err := readBatch(lines)
		if err != nil || len(sums) == 0 {
			return err
		}
		if number <= acknowledged {
			continue
		}
		for user, sum := range sums {
			if err := cache.Set(ctx, user, amounts{fmt.Sprint(input, ":", number): sum}); err != nil {
				return err
			}
		}
		if err := cache.MergeAll(ctx); err != nil { // does not wait for the database
			return err
		}
		// The batch is durable in the cluster, so acknowledge it. With a broker, commit the offset here.
		if err := c.Redis().Set(ctx, "position:"+input, number, 0).Err(); err != nil {
			return client.Classify(err)
		}
	}
}

// readBatch returns the sum of each user in the next batch.
func readBatch(lines *bufio.Scanner) (map[string]int64, error) {
	sums := map[string]int64{}
	for n := 0; n < batchLines && lines.Scan(); n++ {
		var user string
		var amount int64
		if _, err := fmt.Sscan(lines.Text(), &user, &amount); err != nil {
			return nil, fmt.Errorf("invalid event %q: %w", lines.Text(), err)
		}
		sums[user] += amount
	}
	return sums, lines.Err()
}
