// Command aggregate is the Go worker of the workload "aggregate" of "make bench". It prints "ready", waits for a line,
// and counts events in the table totals in one of three ways. When they are stored, it prints their number.
//
// With the mode get, it instead prints the p50 of Get, and that of one SELECT and one GET, in microseconds.
package main

import (
	"context"
	"crypto/rand"
	"database/sql"
	"flag"
	"fmt"
	"log"
	"maps"
	mathrand "math/rand/v2"
	"slices"
	"strconv"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"phonond/client"
)

var (
	mode     = flag.String("mode", "", "aggregator, upserts, redis or get; add does one half of aggregator, and store the other")
	addr     = flag.String("addr", "", "the host:port of a node, or of Redis")
	database = flag.String("database", "", "the URL of PostgreSQL")
	name     = flag.String("name", "", "the name of the aggregator, or of Redis's hash")
	keys     = flag.Int("keys", 0, "the number of keys; 0 gives each event a new one")
	seconds  = flag.Float64("seconds", 0, "how long to count events")
	events   = flag.Int("events", 0, "how many events to count at least")
	every    = flag.Float64("every", 5, "the interval, in seconds")
)

const (
	// batch is the number of events in a transaction or pipeline of the baselines.
	batch = 1000
	// inputEvents is the length after which the input repeats.
	inputEvents = 1 << 20
	upsert      = "INSERT INTO totals SELECT * FROM unnest($1::text[], $2::bigint[])" +
		" ON CONFLICT (key) DO UPDATE SET n = totals.n + excluded.n"
)

var id = rand.Text()[:6]

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	flag.Parse()
	ctx := context.Background()
	db, err := sql.Open("pgx", *database)
	check(err)
	counter := map[string]func(context.Context, *sql.DB) (count func(first int, keys []string), finish func()){
		"aggregator": viaAggregator,
		"add":        viaAggregator,
		"store":      viaAggregator,
		"upserts":    viaUpserts,
		"redis":      viaRedis,
	}[*mode]
	input := zipfInput()
	fmt.Println("ready")
	fmt.Scanln()
	if *mode == "get" {
		compareGet(ctx, db)
		return
	}
	began, n := time.Now(), 0
	count, finish := counter(ctx, db)
	for fresh := make([]string, batch); time.Since(began).Seconds() < *seconds || n < *events; n += batch {
		if *keys > 0 {
			count(n, input[n%(inputEvents-batch):][:batch])
			continue
		}
		for i := range fresh {
			fresh[i] = id + strconv.Itoa(n+i)
		}
		count(n, fresh)
	}
	finish()
	fmt.Println(n)
}

// zipfInput returns keys of which the k-th is about k times rarer than the first.
func zipfInput() (input []string) {
	if *keys == 0 {
		return nil
	}
	names := make([]string, *keys)
	for i := range names {
		names[i] = "/page/" + strconv.Itoa(i)
	}
	zipf := mathrand.NewZipf(mathrand.New(mathrand.NewPCG(mathrand.Uint64(), 0)), 1.001, 1, uint64(*keys-1))
	for range inputEvents {
		input = append(input, names[zipf.Uint64()])
	}
	return input
}

func interval() time.Duration { return time.Duration(*every * float64(time.Second)) }

type views struct {
	N int64 `aggregate:"n,sum"`
}

func newAggregator(ctx context.Context, db *sql.DB) (*client.Client, *client.Aggregator[string, views]) {
	c, err := client.New(client.Config{Addrs: []string{*addr}})
	check(err)
	o := client.AggregatorOptions[string, views]{Every: interval(), OnError: check}
	if *mode != "add" {
		o.DB, o.Table, o.Key = db, "totals", []string{"key"}
	}
	a, err := client.NewAggregator(ctx, c, *name, o)
	check(err)
	return c, a
}

// compareGet reads a key that has both a row in the table and an unstored one, in the two ways by turns.
func compareGet(ctx context.Context, db *sql.DB) {
	*every = time.Hour.Seconds() // so that the second row stays unstored
	_, first := newAggregator(ctx, db)
	check(first.Add(ctx, id, views{1}))
	check(first.Close(ctx))
	c, a := newAggregator(ctx, db)
	check(a.Add(ctx, id, views{1}))
	check(c.Redis().Set(ctx, id, 1, time.Hour).Err())

	ways := [2]func() int64{
		func() int64 {
			total, _, err := a.Get(ctx, id)
			check(err)
			return total.N
		},
		func() (stored int64) {
			unstored, err := c.Redis().Get(ctx, id).Int64()
			check(err)
			check(db.QueryRowContext(ctx, "SELECT n FROM totals WHERE key = $1", id).Scan(&stored))
			return stored + unstored
		},
	}
	var took [2][]time.Duration
	for began := time.Now(); time.Since(began).Seconds() < *seconds || len(took[0]) < max(*events, 1); {
		for i, way := range ways {
			start := time.Now()
			if total := way(); total != 2 {
				log.Fatalf("the total is %d, not 2", total)
			}
			took[i] = append(took[i], time.Since(start))
		}
	}
	check(a.Close(ctx))
	fmt.Println(median(took[0]).Microseconds(), median(took[1]).Microseconds())
}

func median(all []time.Duration) time.Duration {
	slices.Sort(all)
	return all[len(all)/2]
}

func viaAggregator(ctx context.Context, db *sql.DB) (func(int, []string), func()) {
	_, a := newAggregator(ctx, db)
	return func(first int, keys []string) {
		for i, key := range keys {
			check(a.AddFrom(ctx, id, client.Offset(int64(first+i)), key, views{1}))
		}
	}, func() { check(a.Close(ctx)) }
}

// write sorts the keys, so that concurrent transactions do not deadlock.
func write(ctx context.Context, db *sql.DB, totals map[string]int64) {
	keys := slices.Sorted(maps.Keys(totals))
	counts := make([]int64, len(keys))
	for i, key := range keys {
		counts[i] = totals[key]
	}
	_, err := db.ExecContext(ctx, upsert, keys, counts)
	check(err)
}

func viaUpserts(ctx context.Context, db *sql.DB) (func(int, []string), func()) {
	return func(_ int, keys []string) {
		totals := map[string]int64{}
		for _, key := range keys {
			totals[key]++
		}
		write(ctx, db, totals)
	}, func() {}
}

// viaRedis flushes the hash once per interval, in whichever worker comes first, and at the end.
func viaRedis(ctx context.Context, db *sql.DB) (func(int, []string), func()) {
	r := redis.NewClient(&redis.Options{Addr: *addr, ReadTimeout: time.Minute})
	flush := func() {
		if r.Rename(ctx, *name, id).Err() != nil { // another worker has just taken it
			return
		}
		fields, err := r.HGetAll(ctx, id).Result()
		check(err)
		totals := make(map[string]int64, len(fields))
		for key, text := range fields {
			totals[key], _ = strconv.ParseInt(text, 10, 64)
		}
		write(ctx, db, totals)
		check(r.Unlink(ctx, id).Err())
	}
	check(r.SetNX(ctx, *name+".flushed", "", interval()).Err())
	return func(_ int, keys []string) {
		p := r.Pipeline()
		for _, key := range keys {
			p.HIncrBy(ctx, *name, key, 1)
		}
		due := p.SetNX(ctx, *name+".flushed", "", interval())
		_, err := p.Exec(ctx)
		check(err)
		if due.Val() {
			flush()
		}
	}, flush
}
