// Command newkeys is the Go worker of the workloads "keys" and "zipf" of "make bench". For a while it adds events to a
// cache, by default each on a new key, and then it flushes. It prints the events per second into the cache, those until
// all were stored, and the records per 1,000 events.
//
// It also builds against the client of a release.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"phonond/client"
)

var stored, writes atomic.Int64

func count(_ context.Context, records []client.Record[int64]) error {
	writes.Add(int64(len(records)))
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

// zipfKeys returns the key of each event, out of n whose frequencies are inverse to their ranks.
func zipfKeys(n int) func(event int) string {
	limits, sum := make([]float64, n), 0.0
	for i := range limits {
		sum += 1 / float64(i+1)
		limits[i] = sum
	}
	keys, random := make([]string, 1<<20), rand.New(rand.NewPCG(1, 1))
	for i := range keys {
		rank, _ := slices.BinarySearch(limits, random.Float64()*sum)
		keys[i] = strconv.Itoa(rank)
	}
	return func(event int) string { return keys[event%len(keys)] }
}

func main() {
	addr := flag.String("addr", "", "the host:port of a node")
	collection := flag.String("collection", "", "the name that distinguishes these records from others")
	seconds := flag.Float64("seconds", 1, "how long to add events")
	limit := flag.Int("events", 0, "how many events to add, in place of -seconds")
	zipf := flag.Int("zipf", 0, "the number of keys, if events follow a Zipf distribution")
	size := flag.Int("size", client.DefaultCacheSize, "the size of the cache")
	foreground := flag.Bool("foreground", false, "acquire references in Set")
	flag.Parse()
	keyOf := strconv.Itoa
	if *zipf > 0 {
		keyOf = zipfKeys(*zipf)
	}
	ctx := context.Background()
	c, err := client.New(client.Config{Addrs: []string{*addr}})
	check(err)
	defer c.Close()
	p, err := c.OpenProcess(ctx, client.ProcessOptions{})
	check(err)
	defer p.Close(ctx)
	u := client.Update[int64]{Merge: func(a, b int64) int64 { return a + b }, ExecuteBatch: count}
	o := client.CacheOptions{Prefix: *collection + ".", Size: *size, BackgroundReferences: !*foreground, BatchSize: 100}
	cache, err := client.NewCache(p, u, o)
	check(err)
	check(cache.Set(ctx, "connect", 0))
	check(cache.ExpireAll(ctx))

	began := time.Now()
	events := 0
	burst := 0.0
	rate := func() float64 { return float64(events) / time.Since(began).Seconds() }
	for events < *limit || *limit == 0 && time.Since(began).Seconds() < *seconds {
		check(cache.Set(ctx, keyOf(events), 1))
		events++
		if events <= client.DefaultCacheSize {
			burst = rate()
		}
	}
	if *zipf > 0 { // few of the events fill the cache
		burst = rate()
	}
	check(cache.Close(ctx))
	if stored.Load() != int64(events) {
		log.Fatalf("the flush has returned with %d of %d events stored", stored.Load(), events)
	}
	fmt.Println(burst, rate(), 1000*float64(writes.Load())/float64(events))
}
