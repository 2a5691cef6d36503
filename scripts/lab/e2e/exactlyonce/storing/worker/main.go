// Command worker collects events in a cache of the Go client, and stores them in PostgreSQL. Package storing
// starts it and documents its protocol.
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
	"runtime"
	"slices"
	"strings"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/client/sqlguard"
)

var (
	addrs          = flag.String("addrs", "", "the nodes")
	collection     = flag.String("collection", "", "the name that distinguishes these records from others")
	database       = flag.String("database", "", "the URL of PostgreSQL")
	hard           = flag.Float64("hard", 3600, "the hard timeout, in seconds")
	executeTimeout = flag.Float64("execute-timeout", 60, "the deadline of an execution, in seconds")
	padding        = flag.Int("padding", 0, "bytes to add to each record")
	clicks         = flag.Bool("clicks", false, "put every other event into a second field")
)

// record is implemented by the record types of two releases of a program.
type record[T any] interface {
	with(event string, n int) T
	merge(from T) T
	all() []string
}

type oldRecord struct {
	Events  []string
	Padding string
}

func (oldRecord) with(event string, _ int) oldRecord {
	return oldRecord{Events: []string{event}, Padding: strings.Repeat("x", *padding)}
}

func (r oldRecord) merge(from oldRecord) oldRecord {
	return oldRecord{Events: slices.Concat(r.Events, from.Events), Padding: r.Padding}
}

func (r oldRecord) all() []string { return r.Events }

type newRecord struct {
	Events, Clicks []string
	Padding        string
}

func (newRecord) with(event string, n int) newRecord {
	if n%2 == 0 {
		return newRecord{Events: []string{event}}
	}
	return newRecord{Clicks: []string{event}}
}

func (r newRecord) merge(from newRecord) newRecord {
	return newRecord{
		Events:  slices.Concat(r.Events, from.Events),
		Clicks:  slices.Concat(r.Clicks, from.Clicks),
		Padding: r.Padding,
	}
}

func (r newRecord) all() []string { return slices.Concat(r.Events, r.Clicks) }

type worker[T record[T]] struct {
	c     *client.Client
	db    *sql.DB
	p     *client.Process
	cache *client.Cache[T]
}

func main() {
	flag.Parse()
	c, err := client.New(client.Config{Addrs: strings.Split(*addrs, ",")})
	if err != nil {
		log.Fatal(err)
	}
	db, err := sql.Open("pgx", *database+"&application_name="+*collection)
	if err != nil {
		log.Fatal(err)
	}
	if *clicks {
		(&worker[newRecord]{c: c, db: db}).serve(context.Background())
	} else {
		(&worker[oldRecord]{c: c, db: db}).serve(context.Background())
	}
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// retry calls f until it succeeds.
func retry(f func() error) {
	for err := f(); err != nil; err = f() {
		log.Print(err)
		time.Sleep(100 * time.Millisecond)
	}
}

// open starts a process and a cache, and moves the updates of the previous cache to it, as the manual describes.
func (w *worker[T]) open(ctx context.Context) {
	retry(func() (err error) {
		w.p, err = w.c.OpenProcess(ctx, client.ProcessOptions{TTL: 10 * time.Second})
		return err
	})
	old := w.cache
	cache, err := client.NewCache(w.p, client.Update[T]{Merge: T.merge, ExecuteBatch: w.store}, client.CacheOptions{
		Prefix:               *collection + ".",
		Type:                 "events",
		Soft:                 time.Hour,
		Hard:                 seconds(*hard),
		BackgroundReferences: true,
		BatchSize:            20,
		ExecuteTimeout:       seconds(*executeTimeout),
	})
	if err != nil {
		log.Fatal(err)
	}
	w.cache = cache
	if old == nil {
		return
	}
	for key, update := range old.All() {
		retry(func() error { return w.do(ctx, func() error { return w.cache.Set(ctx, key, update) }) })
	}
	for key, update := range old.Unknown() {
		log.Fatalf("the outcome of %v in %s is unknown", update.all(), key)
	}
}

// do calls f, and again with a new process if the session is lost.
func (w *worker[T]) do(ctx context.Context, f func() error) error {
	for {
		if err := f(); err == nil || w.p.Err() == nil {
			return err
		}
		w.open(ctx)
	}
}

func (w *worker[T]) store(ctx context.Context, records []client.Record[T]) error {
	line := []any{"try"}
	for _, r := range records {
		line = append(line, r.Resource, r.Generation)
	}
	fmt.Println(line...)
	err := sqlguard.Store(ctx, w.c, w.db, records, func(ctx context.Context, tx *sql.Tx, r client.Record[T]) error {
		_, err := tx.ExecContext(ctx, "INSERT INTO events (resource, event) SELECT $1, unnest($2::text[])", r.Resource, r.Value.all())
		return err
	})
	var refusal interface{ SQLState() string }
	if errors.As(err, &refusal) && strings.HasPrefix(refusal.SQLState(), "23") {
		return client.Permanent(err)
	}
	return err
}

func (w *worker[T]) serve(ctx context.Context) {
	w.open(ctx)
	fmt.Println("ok")
	events := 0
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		switch words := strings.Fields(in.Text()); words[0] {
		case "set":
			for pair := range slices.Chunk(words[1:], 2) {
				var empty T
				events++
				retry(func() error {
					return w.do(ctx, func() error { return w.cache.Set(ctx, pair[0], empty.with(pair[1], events)) })
				})
			}
			reply(nil)
		case "merge":
			reply(w.do(ctx, func() error { return w.cache.MergeAll(ctx) }))
		case "flush":
			reply(w.do(ctx, func() error { return w.cache.ExpireAll(ctx) }))
		case "usage":
			var stats runtime.MemStats
			runtime.GC()
			runtime.GC() // empties the pools
			runtime.ReadMemStats(&stats)
			fmt.Println("ok", stats.HeapAlloc-pipelineBuffers(w.c), runtime.NumGoroutine())
		case "quit":
			reply(errors.Join(w.cache.Close(ctx), w.p.Close(ctx)))
			return
		}
	}
}

// pipelineBuffers returns the bytes that go-redis holds for the connections of its pipeline pool. That pool is bounded,
// but grows whenever the machine is slow enough for more pipelines to overlap.
func pipelineBuffers(c *client.Client) uint64 {
	return uint64(c.Redis().PoolStats().PipelineStats.TotalConns) * 2 * redis.DefaultPipelineBufferSize
}

func reply(err error) {
	kind := "other"
	switch {
	case err == nil:
		fmt.Println("ok")
		return
	case errors.Is(err, client.ErrDeadLetter):
		kind = "dead"
	case errors.Is(err, client.ErrPending):
		kind = "pending"
	}
	fmt.Printf("error %s %.1000q\n", kind, err)
}
