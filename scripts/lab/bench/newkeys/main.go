// Command newkeys is the Go worker of the workload "keys" of "make bench". For a while it adds events to a cache,
// each on a new key, and then it flushes. It prints the events per second until the cache was full, and until all
// were stored.
//
// It also builds against the client of a release.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"strconv"
	"sync/atomic"
	"time"

	"phonond/client"
)

var stored atomic.Int64

func count(_ context.Context, records []client.Record[int64]) error {
	for _, r := range records {
		stored.Add(r.Value)
	}
	return nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	addr := flag.String("addr", "", "the host:port of a node")
	collection := flag.String("collection", "", "the name that distinguishes these records from others")
	seconds := flag.Float64("seconds", 1, "how long to add events")
	flag.Parse()
	ctx := context.Background()
	c, err := client.New(client.Config{Addrs: []string{*addr}})
	check(err)
	defer c.Close()
	p, err := c.OpenProcess(ctx, client.ProcessOptions{})
	check(err)
	defer p.Close(ctx)
	u := client.Update[int64]{Merge: func(a, b int64) int64 { return a + b }, ExecuteBatch: count}
	o := client.CacheOptions{Prefix: *collection + ".", BackgroundReferences: true, BatchSize: 100}
	cache, err := client.NewCache(p, u, o)
	check(err)
	check(cache.Set(ctx, "connect", 0))
	check(cache.ExpireAll(ctx))

	began := time.Now()
	events := 0
	burst := 0.0
	rate := func() float64 { return float64(events) / time.Since(began).Seconds() }
	for time.Since(began).Seconds() < *seconds {
		check(cache.Set(ctx, strconv.Itoa(events), 1))
		events++
		if events <= client.DefaultCacheSize {
			burst = rate()
		}
	}
	check(cache.Close(ctx))
	if stored.Load() != int64(events) {
		log.Fatalf("the flush has returned with %d of %d events stored", stored.Load(), events)
	}
	fmt.Println(burst, rate())
}
