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
	// writePause is the pause of a client after each write, since other programs use the machine, too.
	writePause = 5 * time.Millisecond
)

// load are clients that write without end. They are those of go-redis with its default options: it sends a command up to three times
// again if the connection breaks, or if the error says that another node may help. A write has failed if go-redis returns an error all
// the same. Each write adds a further number to a set of its client, so none is counted twice, and none can be lost unnoticed.
type load struct {
	clients []*writer
	stop    context.CancelFunc
	running sync.WaitGroup
}

type writer struct {
	*redis.Client
	key     string
	written int64        // only the writer uses it until it has stopped
	retried atomic.Int64 // writes whose first reply was lost, although they had been applied
	longest atomic.Int64 // ns; the longest write since the last report
}

// startLoad starts the clients. The first write that fails goes to fail.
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

// write writes until ctx ends, but does not give up a write for that.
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

// end stops the clients, and checks that every write is still there.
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
