//go:build unix

// Command aggregator adds up the amounts of each user in a stream of events. Processes on many machines share the work:
// each reads a part of the stream and collects its sums in a [client.Cache], which merges them with those of the other
// processes. Each event counts exactly once, even if processes die at any moment.
//
// The stream is a file with lines of the form "user amount". Of N parts, part P has every N-th line, beginning with
// line P, where the first line is line 0. The totals are files in a directory, one for each user. To run two workers
// with a cluster that "phonond dev" has started:
//
//	worker --input events --out totals --part 0 --parts 2
//	worker --input events --out totals --part 1 --parts 2
//
// If a worker is killed, start it again with the same arguments. It continues after the last position that it has
// stored.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
)

// amounts is a user's record: the sum of the user's amounts, by stream part and batch number. A batch that is
// reread after a crash has the same number and sums, so merging is idempotent.
type amounts map[string]map[int]int64

// merge returns the union of both records. It must not modify them, because the cache may still use them.
func merge(before, from amounts) amounts {
	all := amounts{}
	for _, one := range []amounts{before, from} {
		for part, batches := range one {
			if all[part] == nil {
				all[part] = map[int]int64{}
			}
			maps.Copy(all[part], batches)
		}
	}
	return all
}

// total is the content of a user's file.
type total struct {
	Amount     int64
	Generation uint64         // generation number of the last client.Completion added, to skip duplicates
	Batches    map[string]int // last batch added, by part
}

// write adds a user's merged amounts (a client.Completion) to the user's file. A completion may be delivered
// twice, and a batch may appear in two, so write skips those that the file already includes.
func write(dir, user string, done client.Completion, record amounts) error {
	// Two processes may write the same merged amounts concurrently if the first has not yet noticed that it
	// lost its session. The file lock serializes their updates.
	guard, err := os.OpenFile(filepath.Join(dir, user+".lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	defer guard.Close()
	if err := syscall.Flock(int(guard.Fd()), syscall.LOCK_EX); err != nil {
		return err
	}
	path := filepath.Join(dir, user+".json")
	t := total{Batches: map[string]int{}}
	switch text, err := os.ReadFile(path); {
	case err == nil:
		if err := json.Unmarshal(text, &t); err != nil {
			return err
		}
	case !os.IsNotExist(err):
		return err
	}
	if done.Generation <= t.Generation {
		return nil
	}
	t.Generation = done.Generation
	for part, batches := range record {
		last := t.Batches[part]
		for batch, amount := range batches {
			if batch > last {
				t.Amount += amount
				t.Batches[part] = max(t.Batches[part], batch)
			}
		}
	}
	text, err := json.Marshal(t)
	if err != nil {
		return err
	}
	if err := os.WriteFile(path+".new", text, 0o600); err != nil {
		return err
	}
	return os.Rename(path+".new", path)
}

// worker processes one part of the stream.
type worker struct {
	c           *client.Client
	cache       *client.Cache[amounts]
	part, parts int
	batch       int // number of lines in a batch
	every       int // number of batches between checkpoints
}

// position returns the key that stores the checkpoint: the last batch whose sums are merged into the cluster.
func (w *worker) position() string { return fmt.Sprintf("worker:%d/%d", w.part, w.parts) }

// run processes the worker's part of the stream, resuming after the checkpoint.
func (w *worker) run(ctx context.Context, input string) error {
	done, err := w.c.Redis().Get(ctx, w.position()).Int()
	if err != nil && !errors.Is(err, redis.Nil) {
		return err
	}
	f, err := os.Open(input)
	if err != nil {
		return err
	}
	defer f.Close()
	sums, lines, batch := map[string]int64{}, 0, 1
	flush := func() error {
		if batch > done {
			for user, sum := range sums {
				if err := w.cache.Set(ctx, user, amounts{strconv.Itoa(w.part): {batch: sum}}); err != nil {
					return err
				}
			}
			if batch%w.every == 0 {
				if err := w.checkpoint(ctx, batch); err != nil {
					return err
				}
			}
		}
		clear(sums)
		lines = 0
		batch++
		return nil
	}
	scan := bufio.NewScanner(f)
	for n := 0; scan.Scan(); n++ {
		if n%w.parts != w.part {
			continue
		}
		user, text, _ := strings.Cut(scan.Text(), " ")
		amount, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return fmt.Errorf("line %d: %w", n+1, err)
		}
		sums[user] += amount
		if lines++; lines == w.batch {
			if err := flush(); err != nil {
				return err
			}
		}
	}
	if err := scan.Err(); err != nil {
		return err
	}
	if err := flush(); err != nil {
		return err
	}
	return w.checkpoint(ctx, batch-1)
}

// checkpoint flushes the cache to the cluster and then stores the position. A crash between the two steps loses
// nothing: the batches are reread.
func (w *worker) checkpoint(ctx context.Context, batch int) error {
	if err := w.cache.ExpireAll(ctx); err != nil {
		return err
	}
	return w.c.Redis().Set(ctx, w.position(), batch, 0).Err()
}

// drain waits until all users' amounts are written. Meanwhile p writes those left behind by dead processes.
func (w *worker) drain(ctx context.Context, p *client.Process) error {
	for {
		keys, err := w.c.Redis().Keys(ctx, "phonon_*").Result()
		if err != nil || len(keys) == 0 {
			return err
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-p.Context().Done():
			return p.Err()
		case <-time.After(200 * time.Millisecond):
		}
	}
}

func main() {
	log.SetFlags(0)
	addrs := flag.String("addrs", "127.0.0.1:6379", "`HOST:PORT[,HOST:PORT]` of nodes")
	input := flag.String("input", "", "`FILE` with lines \"user amount\"")
	out := flag.String("out", ".", "`DIRECTORY` for the totals")
	part := flag.Int("part", 0, "index of this worker's part of the input, from 0")
	parts := flag.Int("parts", 1, "total number of parts")
	ttl := flag.Duration("ttl", 5*time.Second, "session TTL: how long until an unresponsive worker is considered dead")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	for {
		err := work(ctx, strings.Split(*addrs, ","), *input, *out, *part, *parts, *ttl)
		if errors.Is(err, client.ErrSessionLost) { // continue like a worker that was killed and started again
			log.Print("worker: ", err)
			continue
		}
		if err != nil {
			log.Fatal("worker: ", err)
		}
		return
	}
}

func work(ctx context.Context, addrs []string, input, out string, part, parts int, ttl time.Duration) error {
	c, err := client.New(client.Config{Addrs: addrs})
	if err != nil {
		return err
	}
	defer c.Close()
	p, err := c.OpenProcess(ctx, client.ProcessOptions{TTL: ttl, Meta: fmt.Sprintf("worker %d of %d", part, parts)})
	if err != nil {
		return err
	}
	defer p.Close(ctx)
	cache, err := client.NewCache(p, client.Update[amounts]{
		Merge: merge,
		Execute: func(_ context.Context, user string, done client.Completion, record amounts) error {
			return write(out, user, done, record)
		},
	}, client.CacheOptions{})
	if err != nil {
		return err
	}
	w := &worker{c: c, cache: cache, part: part, parts: parts, batch: 50, every: 4}
	if err := w.run(ctx, input); err != nil {
		return err
	}
	if err := cache.Close(ctx); err != nil {
		return err
	}
	return w.drain(ctx, p)
}
