package main

import (
	"context"
	"database/sql"
	"errors"
	"flag"
	"fmt"
	"log"
	"runtime"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/client/sqlguard"
)

var (
	executeTimeout = flag.Float64("execute-timeout", 60, "the deadline of an execution, in seconds")
	padding        = flag.Int("padding", 0, "bytes to add to each record")
	clicks         = flag.Bool("clicks", false, "put every other event into a second field")
)

func init() { roles["storing"] = runStorer }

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

// storer collects events in a cache, and stores them in PostgreSQL.
type storer[T record[T]] struct {
	c     *client.Client
	db    *sql.DB
	p     *client.Process
	cache *client.Cache[T]
}

func runStorer(ctx context.Context, c *client.Client) {
	db, err := openDatabase()
	check(err)
	if *clicks {
		(&storer[newRecord]{c: c, db: db}).serve(ctx)
	} else {
		(&storer[oldRecord]{c: c, db: db}).serve(ctx)
	}
}

// open starts a process and a cache, and moves the updates of the previous cache to it, as the manual describes.
func (w *storer[T]) open(ctx context.Context) {
	old := w.cache
	w.p, w.cache = openCache(w.c, client.Update[T]{Merge: T.merge, ExecuteBatch: w.store}, client.CacheOptions{
		Type:                 "events",
		BackgroundReferences: true,
		BatchSize:            20,
		ExecuteTimeout:       seconds(*executeTimeout),
	})
	if old == nil {
		return
	}
	for key, update := range old.All() {
		w.set(ctx, key, update)
	}
	for key, update := range old.Unknown() {
		log.Fatalf("the outcome of %v in %s is unknown", update.all(), key)
	}
}

func (w *storer[T]) set(ctx context.Context, key string, update T) {
	retry(ctx, func() error { return w.do(ctx, func() error { return w.cache.Set(ctx, key, update) }) })
}

// do calls f, and again with a new process if the session is lost.
func (w *storer[T]) do(ctx context.Context, f func() error) error {
	for {
		if err := f(); err == nil || w.p.Err() == nil {
			return err
		}
		w.open(ctx)
	}
}

func (w *storer[T]) store(ctx context.Context, records []client.Record[T]) error {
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

func (w *storer[T]) serve(ctx context.Context) {
	w.open(ctx)
	fmt.Println("ok")
	events := 0
	for words := range input {
		switch words[0] {
		case "set":
			for pair := range slices.Chunk(words[1:], 2) {
				var empty T
				events++
				w.set(ctx, pair[0], empty.with(pair[1], events))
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
	case errors.Is(err, client.ErrMismatch):
		kind = "mismatch"
	case errors.Is(err, client.ErrDeadLetter):
		kind = "dead"
	case errors.Is(err, client.ErrPending):
		kind = "pending"
	}
	fmt.Printf("error %s %.2000s\n", kind, strings.ReplaceAll(err.Error(), "\n", " "))
}
