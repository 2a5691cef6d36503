package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"phonond/client"
)

var (
	size   = flag.Int("size", 0, "the capacity of the cache")
	noWait = flag.Bool("nowait", false, "do not wait for the store's acknowledgements")
)

func init() { roles["merging"] = runMerger }

const fillers = 32 // number of goroutines that execute the command "fill"

// update is a list of events for one record.
type update struct {
	key    string
	events []string
}

// merger collects events in a cache, as the manual describes, and has the lab store them.
type merger struct {
	client  *client.Client
	process *client.Process
	cache   *client.Cache[[]string]
	backlog []update // updates rescued from the cache of an expired session, to be added again

	writes atomic.Int64
	acks   sync.Map // maps the ID of each unacknowledged write to a channel
}

func runMerger(ctx context.Context, c *client.Client) {
	serving, _ := signal.NotifyContext(ctx, os.Interrupt)
	context.AfterFunc(serving, func() { fmt.Println("interrupted") })
	w := &merger{client: c}
	w.open()
	w.serve(serving)
	w.retry(ctx, func() error { return w.cache.Close(ctx) })
	if err := w.process.Close(ctx); err != nil {
		log.Print(err) // if closing fails, the session expires instead
	}
}

// serve executes commands until the input or ctx ends.
func (w *merger) serve(ctx context.Context) {
	commands := make(chan []string, 1)
	go w.read(commands)
	fmt.Println("ok")
	for {
		select {
		case <-ctx.Done():
			return
		case <-w.process.Context().Done():
			w.retry(ctx, func() error { return nil })
		case words := <-commands:
			if words[0] == "quit" || !w.execute(ctx, words[0], words[1:]) {
				return
			}
			fmt.Println("ok")
		}
	}
}

// read passes commands on, and delivers the store's acknowledgements.
func (w *merger) read(commands chan<- []string) {
	for words := range input {
		if words[0] != "stored" {
			commands <- words
		} else if ack, ok := w.acks.LoadAndDelete(words[1]); ok {
			close(ack.(chan struct{}))
		}
	}
	log.Fatal("the input has ended without quit")
}

// execute executes a command. It returns false if ctx has ended first.
func (w *merger) execute(ctx context.Context, command string, args []string) bool {
	switch command {
	case "flush":
		return w.retry(ctx, func() error { return w.cache.ExpireAll(ctx) })
	case "set":
		for pair := range slices.Chunk(args, 2) {
			if !w.retry(ctx, func() error { return w.set(ctx, pair[0], pair[1]) }) {
				return false
			}
		}
	case "fill":
		var all sync.WaitGroup
		for part := range slices.Chunk(args, 2*(len(args)/2/fillers+1)) {
			all.Go(func() {
				for pair := range slices.Chunk(part, 2) {
					check(w.set(ctx, pair[0], pair[1]))
				}
			})
		}
		all.Wait()
	default:
		log.Fatalf("unknown command %q", command)
	}
	return true
}

func (w *merger) set(ctx context.Context, key, event string) error {
	err := w.cache.Set(ctx, key, []string{event})
	if err == nil {
		fmt.Println("accepted", event)
	}
	return err
}

// retry calls f until it succeeds, and replaces lost sessions meanwhile. It returns false if ctx ends first.
func (w *merger) retry(ctx context.Context, f func() error) bool {
	return retry(ctx, func() error {
		if err := w.recover(ctx); err != nil {
			return err
		}
		return f()
	})
}

// recover moves the updates of a lost session to the cache of a new one.
func (w *merger) recover(ctx context.Context) error {
	if w.process.Err() != nil {
		if err := w.cache.Close(ctx); w.undecided() {
			return fmt.Errorf("some outcomes are still unknown: %w", err)
		}
		for key, events := range w.cache.All() {
			w.backlog = append(w.backlog, update{key: key, events: events})
		}
		if err := w.process.Close(ctx); err != nil {
			log.Print(err)
		}
		w.open()
	}
	for ; len(w.backlog) > 0; w.backlog = w.backlog[1:] {
		if err := w.cache.Set(ctx, w.backlog[0].key, w.backlog[0].events); err != nil {
			return err
		}
	}
	return nil
}

// undecided reports whether the cache has updates of unknown outcome.
func (w *merger) undecided() bool {
	for range w.cache.Unknown() {
		return true
	}
	return false
}

func (w *merger) open() {
	merge := func(before, from []string) []string { return slices.Concat(before, from) }
	w.process, w.cache = openCache(w.client, client.Update[[]string]{Merge: merge, Execute: w.store},
		client.CacheOptions{Size: *size})
}

// store writes a record to the store.
func (w *merger) store(ctx context.Context, key string, c client.Completion, events []string) error {
	id := strconv.FormatInt(w.writes.Add(1), 10)
	ack := make(chan struct{})
	if *noWait {
		close(ack)
	} else {
		w.acks.Store(id, ack)
	}
	fmt.Println("store", id, key, c.Generation, strings.Join(events, " "))
	select {
	case <-ack:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
