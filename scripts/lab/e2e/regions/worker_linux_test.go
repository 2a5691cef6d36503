package regions_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

// counter records the values that workers have written to the key "count". Each is one more than the value that its
// worker has read under a lock.
type counter struct {
	mu           sync.Mutex
	acknowledged []int
	unknown      int // writes that have failed, and may have been applied
}

func (c *counter) increment(ctx context.Context, r *redis.Client) error {
	n, err := r.Get(ctx, "count").Int()
	if err != nil && !errors.Is(err, redis.Nil) {
		return err
	}
	err = r.Set(ctx, "count", n+1, 0).Err()
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.unknown++
	} else {
		c.acknowledged = append(c.acknowledged, n+1)
	}
	return err
}

// check returns an error if a write was lost, or two workers have held the lock at once: a value then comes twice.
func (c *counter) check(final int) error {
	distinct := slices.Compact(slices.Sorted(slices.Values(c.acknowledged)))
	if len(distinct) < len(c.acknowledged) || final < slices.Max(distinct) || final > len(distinct)+c.unknown {
		return fmt.Errorf("the count is %d after %d unknown writes and these: %v", final, c.unknown, c.acknowledged)
	}
	return nil
}

// worker counts under a shared lock, and holds one of its own throughout.
type worker struct {
	client  *client.Client
	own     *client.Lock
	counted atomic.Int64 // when the last successful round began, in Unix ns
	stop    func()
}

func (s *site) startWorker(region string, c *counter) *worker {
	t, w := s.t, new(worker)
	var err error
	w.client, err = client.New(client.Config{
		Regions:  map[string][]string{"east": proctest.Addrs(s.nodesIn("east")), "west": proctest.Addrs(s.nodesIn("west"))},
		Region:   region,
		Password: s.password,
		Dial:     s.dialFrom(region),
	})
	must(t, err)
	t.Cleanup(func() { w.client.Close() })
	p, err := w.client.OpenProcess(t.Context(), client.ProcessOptions{})
	must(t, err)
	w.own, err = p.TryLock(t.Context(), "own:"+p.ID(), client.LockOptions{})
	must(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			began := time.Now()
			err := p.WithLock(ctx, "count:lock", func(ctx context.Context, _ *client.Lock) error {
				return c.increment(ctx, w.client.Redis())
			})
			if err == nil {
				w.counted.Store(began.UnixNano())
			} else {
				proctest.Sleep(ctx, 100*time.Millisecond)
			}
		}
	})
	w.stop = func() {
		cancel()
		running.Wait()
	}
	return w
}

func (w *worker) countsAfter(t time.Time) func() error {
	return func() error {
		if w.counted.Load() < t.UnixNano() {
			return errors.New("it has not counted")
		}
		return nil
	}
}

// checkLock returns an error unless both the worker and the cluster still know its own lock.
func (w *worker) checkLock() error {
	return errors.Join(context.Cause(w.own.Context()), w.own.Unlock(context.Background()))
}
