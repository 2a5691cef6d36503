// Command worker collects events in a cache of the Go client, as the manual describes. Package merging
// starts it and documents its protocol. It is a single file that uses only the API of release 0.2.1, so that
// it builds with any later client.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"iter"
	"log"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/client"
)

var (
	addr   = flag.String("addr", "", "the `host:port` of a node")
	cell   = flag.String("cell", "", "the `name` that distinguishes these records from others")
	ttl    = flag.Float64("ttl", 0, "the TTL of the session, in `seconds`")
	size   = flag.Int("size", 0, "the capacity of the cache")
	soft   = flag.Float64("soft", 0, "the soft expiry, in `seconds`")
	hard   = flag.Float64("hard", 0, "the hard expiry, in `seconds`")
	noWait = flag.Bool("nowait", false, "do not wait for the store's acknowledgements")
)

const (
	retryEvery = 50 * time.Millisecond
	fillers    = 32 // number of goroutines that execute the command "fill"
)

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// update is a list of events for one record.
type update struct {
	name   string
	events []string
}

type worker struct {
	client  *client.Client
	process *client.Process
	cache   *client.Cache[[]string]
	backlog []update // updates rescued from the cache of an expired session, to be added again

	writes atomic.Int64
	acks   sync.Map // maps the ID of each unacknowledged write to a channel
}

func main() {
	flag.Parse()
	c, err := client.New(client.Config{Addrs: []string{*addr}})
	if err != nil {
		log.Fatal(err)
	}
	ctx, _ := signal.NotifyContext(context.Background(), os.Interrupt)
	context.AfterFunc(ctx, func() { fmt.Println("interrupted") })
	w := &worker{client: c}
	w.open()
	w.serve(ctx)
	w.retry(context.Background(), func() error { return w.cache.Close(context.Background()) })
	if err := w.process.Close(context.Background()); err != nil {
		log.Print(err) // if closing fails, the session expires instead
	}
}

// serve executes commands until the input or ctx ends.
func (w *worker) serve(ctx context.Context) {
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
func (w *worker) read(commands chan<- []string) {
	for in := bufio.NewReader(os.Stdin); ; {
		line, err := in.ReadString('\n')
		if err != nil {
			log.Fatal(err)
		}
		if words := strings.Fields(line); words[0] != "stored" {
			commands <- words
		} else if ack, ok := w.acks.LoadAndDelete(words[1]); ok {
			close(ack.(chan struct{}))
		}
	}
}

// execute executes a command. It returns false if ctx has ended first.
func (w *worker) execute(ctx context.Context, command string, args []string) bool {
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
					if err := w.set(ctx, pair[0], pair[1]); err != nil {
						log.Fatal(err)
					}
				}
			})
		}
		all.Wait()
	default:
		log.Fatalf("unknown command %q", command)
	}
	return true
}

func (w *worker) set(ctx context.Context, name, event string) error {
	err := w.cache.Set(ctx, name, []string{event})
	if err == nil {
		fmt.Println("accepted", event)
	}
	return err
}

// retry calls f until it succeeds, and replaces lost sessions meanwhile. It returns false if ctx ends first.
func (w *worker) retry(ctx context.Context, f func() error) bool {
	for ; ctx.Err() == nil; time.Sleep(retryEvery) {
		err := w.recover(ctx)
		if err == nil {
			err = f()
		}
		if err == nil {
			return true
		}
		log.Print(err)
	}
	return false
}

// recover moves the updates of a lost session to the cache of a new one.
func (w *worker) recover(ctx context.Context) error {
	if w.process.Err() != nil {
		if err := w.cache.Close(ctx); w.undecided() {
			return fmt.Errorf("some outcomes are still unknown: %w", err)
		}
		for name, events := range w.cache.All() {
			w.backlog = append(w.backlog, update{name: name, events: events})
		}
		if err := w.process.Close(ctx); err != nil {
			log.Print(err)
		}
		w.open()
	}
	for ; len(w.backlog) > 0; w.backlog = w.backlog[1:] {
		if err := w.cache.Set(ctx, w.backlog[0].name, w.backlog[0].events); err != nil {
			return err
		}
	}
	return nil
}

// undecided reports whether the cache has updates of unknown outcome. Released clients cannot report them.
func (w *worker) undecided() bool {
	type teller interface {
		Unknown() iter.Seq2[string, []string]
	}
	if c, ok := any(w.cache).(teller); ok {
		for range c.Unknown() {
			return true
		}
	}
	return false
}

// open opens a session with an empty cache.
func (w *worker) open() {
	var err error
	for ; ; time.Sleep(retryEvery) {
		w.process, err = w.client.OpenProcess(context.Background(), client.ProcessOptions{TTL: seconds(*ttl)})
		if err == nil {
			break
		}
		log.Print(err)
	}
	merge := func(before, from []string) []string { return slices.Concat(before, from) }
	w.cache, err = client.NewCache(w.process, client.Update[[]string]{Merge: merge, Execute: w.store},
		client.CacheOptions{Prefix: *cell + ".", Size: *size, Soft: seconds(*soft), Hard: seconds(*hard)})
	if err != nil {
		log.Fatal(err)
	}
}

// store writes a record to the store.
func (w *worker) store(ctx context.Context, name string, c client.Completion, events []string) error {
	id := strconv.FormatInt(w.writes.Add(1), 10)
	ack := make(chan struct{})
	if *noWait {
		close(ack)
	} else {
		w.acks.Store(id, ack)
	}
	fmt.Println("store", id, name, c.Generation, strings.Join(events, " "))
	select {
	case <-ack:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
