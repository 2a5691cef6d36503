//go:build unix

package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

// workers are clients that hold locks and references or increment counters, and record violations.
type workers struct {
	clients []*client.Client
	stop    context.CancelFunc
	running sync.WaitGroup

	mutex   proctest.MutexChecker
	guarded atomic.Int64   // last acknowledged value of the counter that the lock guards
	losses  atomic.Int64   // how often a process has lost its session
	killing atomic.Bool    // a node is being killed, so replies may be lost
	counts  []atomic.Int64 // last acknowledged value of each counter client

	progress []*progress // progress of each client

	mu         sync.Mutex
	violations []error
}

const (
	lockers  = 4
	counters = 4
)

// progress tracks one client's successful operations.
type progress struct {
	last      time.Time    // time of the last successful operation
	successes atomic.Int64 // number of successful operations
	worst     atomic.Int64 // longest gap between two successes, in ns
}

func (p *progress) success() {
	now := time.Now()
	if passed := int64(now.Sub(p.last)); passed > p.worst.Load() {
		p.worst.Store(passed)
	}
	p.last = now
	p.successes.Add(1)
}

// start starts the workers, each preferring a different one of addrs, which lists all present and future nodes.
func start(ctx context.Context, addrs []string) (*workers, error) {
	w := &workers{counts: make([]atomic.Int64, counters)}
	ctx, w.stop = context.WithCancel(ctx)
	for range lockers + counters + 1 { // the extra entry is for the plain go-redis client
		w.progress = append(w.progress, &progress{last: time.Now()})
	}
	for i := range lockers + counters {
		c, err := client.New(client.Config{Addrs: slices.Concat(addrs[i%len(addrs):], addrs[:i%len(addrs)])})
		if err != nil {
			return nil, err
		}
		w.clients = append(w.clients, c)
	}
	for i, c := range w.clients {
		if i < lockers {
			w.running.Go(func() { w.lock(ctx, c, w.progress[i]) })
		} else {
			w.running.Go(func() { w.count(ctx, c, i-lockers, w.progress[i]) })
		}
	}
	w.running.Go(func() { w.runPlainClient(ctx, addrs, w.progress[lockers+counters]) })
	return w, nil
}

func (w *workers) violation(format string, args ...any) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.violations = append(w.violations, fmt.Errorf(format, args...))
}

// lock increments a counter under a lock with GET and SET, so that two concurrent holders would lose
// increments. It holds a reference throughout.
func (w *workers) lock(ctx context.Context, c *client.Client, progress *progress) {
	for ctx.Err() == nil {
		p, err := c.OpenProcess(ctx, client.ProcessOptions{TTL: 30 * time.Second})
		if err != nil {
			continue
		}
		if _, err := p.Reference(ctx, "shared"); err == nil {
			for ctx.Err() == nil && p.Err() == nil {
				guard := func(ctx context.Context, l *client.Lock) error { return w.guard(ctx, c, l) }
				if err := p.WithLock(ctx, "guard", guard); err == nil {
					progress.success()
				}
			}
		}
		if p.Err() != nil && ctx.Err() == nil {
			w.losses.Add(1)
		}
		end, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
		p.Close(end)
		cancel()
	}
}

// guard is the critical section: it checks mutual exclusion and the fencing token, and increments the counter.
func (w *workers) guard(ctx context.Context, c *client.Client, l *client.Lock) error {
	if err := w.mutex.Enter(int64(l.Token())); err != nil {
		w.violation("%w", err)
	}
	defer w.mutex.Leave()
	n, err := c.Redis().Get(ctx, "guarded").Int64()
	if err != nil && !errors.Is(err, redis.Nil) {
		return err
	}
	if known := w.guarded.Load(); n < known {
		w.violation("the guarded counter is %d, but %d was acknowledged", n, known)
	}
	if _, err := c.Do(ctx, "SET", "guarded", n+1); err != nil {
		return err
	}
	w.guarded.Store(n + 1)
	return nil
}

// count increments a private counter without retries. An increment of unknown outcome may or may not have been
// applied; errors are accepted only while a node is being killed.
func (w *workers) count(ctx context.Context, c *client.Client, i int, p *progress) {
	known, unsure := int64(0), int64(0)
	for ctx.Err() == nil {
		v, err := c.Do(ctx, "INCR", "own:"+strconv.Itoa(i))
		n, ok := v.(int64)
		if err != nil && ctx.Err() == nil && !w.killing.Load() {
			w.violation("counter %d: an increment failed: %w", i, err)
		}
		switch {
		case errors.Is(err, client.ErrUnknownOutcome):
			unsure++
		case err != nil || !ok:
		case n <= known || n > known+unsure+1:
			w.violation("counter %d went from %d to %d, with %d increments of unknown outcome", i, known, n, unsure)
			known, unsure = n, 0
		default:
			known, unsure = n, 0
			w.counts[i].Store(n)
			p.success()
		}
	}
}

// pause returns the longest stall of any client since the previous call.
func (w *workers) pause() time.Duration {
	worst := int64(0)
	for _, p := range w.progress {
		worst = max(worst, p.worst.Swap(0))
	}
	return time.Duration(worst).Round(time.Millisecond)
}

// awaitProgress waits until every client has succeeded once more, so that [workers.pause] includes stalls that
// are still in progress.
func (w *workers) awaitProgress(ctx context.Context) error {
	for i, p := range w.progress {
		before := p.successes.Load()
		if err := proctest.Until(ctx, func() error {
			if p.successes.Load() == before {
				return fmt.Errorf("client %d makes no progress", i)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

// summary describes what the clients have done.
func (w *workers) summary() string {
	return fmt.Sprintf("the clients made %d increments under the lock, and got no error; %d times a client lost its session",
		w.guarded.Load(), w.losses.Load())
}

// end stops the workers, and returns their violations.
func (w *workers) end() error {
	w.stop()
	w.running.Wait()
	for _, c := range w.clients {
		c.Close()
	}
	return errors.Join(w.violations...)
}

// check compares the counters of a cluster with what was acknowledged.
func (w *workers) check(ctx context.Context, addr string) error {
	c, err := client.New(client.Config{Addrs: []string{addr}})
	if err != nil {
		return err
	}
	defer c.Close()
	var found []error
	compare := func(key string, acknowledged int64) {
		n, err := c.Redis().Get(ctx, key).Int64()
		if err != nil || n < acknowledged {
			found = append(found, fmt.Errorf("%s is %d, but %d was acknowledged (%v)", key, n, acknowledged, err))
		}
	}
	compare("guarded", w.guarded.Load())
	for i := range w.counts {
		compare("own:"+strconv.Itoa(i), w.counts[i].Load())
	}
	return errors.Join(found...)
}
