//go:build unix

package kubernetes

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/scripts/harness/proctest"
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
	stop    func() error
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
	l := &load{}
	for i := range writers {
		l.clients = append(l.clients, &writer{Client: redis.NewClient(o), key: fmt.Sprint("writer-", i)})
	}
	l.stop = proctest.Traffic{Clients: writers, Pause: writePause, Send: func(op proctest.Op) error {
		err := l.clients[op.Client].write()
		if err != nil {
			fail(err)
		}
		return err
	}}.Start(context.Background())
	return l
}

// write adds the next number to the client's set.
func (w *writer) write() error {
	began := time.Now()
	added, err := w.SAdd(context.Background(), w.key, w.written+1).Result()
	took := time.Since(began)
	if err != nil {
		return fmt.Errorf("write %d of %s failed after %v: %w", w.written+1, w.key, took.Round(time.Millisecond), err)
	}
	w.written++
	w.retried.Add(1 - added)
	w.longest.Store(max(w.longest.Load(), int64(took)))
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
	l.stop() // the errors went to fail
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
