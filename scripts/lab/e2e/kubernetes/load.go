//go:build unix

package kubernetes

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	writers = 8
	// writePause is a client's pause after each write, which leaves CPU time for other processes.
	writePause = 5 * time.Millisecond
)

// load is a set of go-redis clients that write continuously. With its default options, go-redis retries a
// command up to three times after a broken connection or a retryable error reply; a write fails if go-redis
// still returns an error. Each write adds the next number to the client's own set, so retries are idempotent
// and losses are detected. The counters of proctest.Load would not do: they allow neither a retry nor a reconnect.
type load struct {
	clients []*writer
	stop    context.CancelFunc
	running sync.WaitGroup
}

type writer struct {
	*redis.Client
	key     string
	written int64        // number of acknowledged writes; owned by the writer's goroutine until it stops
	retried atomic.Int64 // writes that were applied but retried, because the reply was lost
	longest atomic.Int64 // duration of the longest write since the last report, in ns
}

// startLoad starts the clients. Each calls fail on its first failed write.
func startLoad(o *redis.Options, fail func(error)) *load {
	ctx, cancel := context.WithCancel(context.Background())
	l := &load{stop: cancel}
	for i := range writers {
		w := &writer{Client: redis.NewClient(o), key: fmt.Sprint("writer-", i)}
		l.clients = append(l.clients, w)
		l.running.Go(func() {
			if err := w.write(ctx); err != nil {
				fail(err)
			}
		})
	}
	return l
}

// write writes until ctx is done. It always completes the current write.
func (w *writer) write(ctx context.Context) error {
	for ctx.Err() == nil {
		began := time.Now()
		added, err := w.SAdd(context.Background(), w.key, w.written+1).Result()
		took := time.Since(began)
		if err != nil {
			return fmt.Errorf("write %d of %s failed after %v: %w", w.written+1, w.key, took.Round(time.Millisecond), err)
		}
		w.written++
		w.retried.Add(1 - added)
		w.longest.Store(max(w.longest.Load(), int64(took)))
		time.Sleep(writePause)
	}
	return nil
}

// report returns the longest write since the last report, and the number of replies that were lost since the start.
func (l *load) report() (longest time.Duration, again int64) {
	for _, w := range l.clients {
		longest = max(longest, time.Duration(w.longest.Swap(0)))
		again += w.retried.Load()
	}
	return longest, again
}

// end stops the clients, and checks that no acknowledged write is lost.
func (l *load) end() (written int64, err error) {
	l.stop()
	l.running.Wait()
	for _, w := range l.clients {
		n, err := w.SCard(context.Background(), w.key).Result()
		if err != nil {
			return 0, err
		}
		if n != w.written {
			return 0, fmt.Errorf("%s has %d elements, but %d writes were acknowledged", w.key, n, w.written)
		}
		written += n
		w.Close()
	}
	return written, nil
}
