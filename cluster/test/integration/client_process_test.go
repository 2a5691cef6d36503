package integration

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client"
)

// killableNet is the network of a client process that can die. Afterwards nothing reaches the nodes, whatever
// the process's goroutines do.
type killableNet struct {
	mu    sync.Mutex
	dead  bool
	after int // the number of writes until the simulated process dies; 0 for no limit
	conns []net.Conn
}

var errDead = errors.New("the process is dead")

func (m *killableNet) die() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dead = true
	for _, c := range m.conns {
		c.Close()
	}
}

// killableConn is a connection of a killableNet, which counts its writes.
type killableConn struct {
	net.Conn
	m *killableNet
}

func (c killableConn) Write(b []byte) (int, error) {
	c.m.mu.Lock()
	dead, last := c.m.dead, false
	if c.m.after > 0 {
		c.m.after--
		last = c.m.after == 0
	}
	c.m.mu.Unlock()
	if dead {
		return 0, errDead
	}
	n, err := c.Conn.Write(b)
	if last { // the process dies after this write, but data already sent still arrives
		c.m.die()
	}
	return n, err
}

// wrap returns a connection that breaks when the process dies.
func (m *killableNet) wrap(conn net.Conn) (net.Conn, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dead {
		conn.Close()
		return nil, errDead
	}
	m.conns = append(m.conns, conn)
	return killableConn{conn, m}, nil
}

// killableProcess opens a client process that dies with m.
func (c *Cluster) killableProcess(m *killableNet, o client.ProcessOptions) (*client.Client, *client.Process, error) {
	return c.processOver(m.wrap, o)
}

// processOver opens a client process whose connections go through wrap.
func (c *Cluster) processOver(wrap func(net.Conn) (net.Conn, error), o client.ProcessOptions) (*client.Client, *client.Process, error) {
	regions := map[string][]string{}
	for _, name := range c.Names() {
		regions[name[:4]] = append(regions[name[:4]], addr(name, respPort))
	}
	cl, err := client.New(client.Config{
		Regions: regions, Region: "east", Username: c.appUser, Password: password, DialTimeout: time.Second,
		Dial: func(ctx context.Context, _, addr string) (net.Conn, error) {
			conn, err := c.Net.Host("process", "").Dial(ctx, addr)
			if err != nil {
				return nil, err
			}
			return wrap(conn)
		},
	})
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	p, err := cl.OpenProcess(ctx, o)
	if err != nil {
		cl.Close()
		return nil, nil, err
	}
	return cl, p, nil
}

// openProcess opens a client process that does not die.
func (c *Cluster) openProcess(o client.ProcessOptions) (*client.Client, *client.Process) {
	c.t.Helper()
	cl, p, err := c.killableProcess(&killableNet{}, o)
	if err != nil {
		c.t.Fatal(err)
	}
	return cl, p
}

// TestHolderNoticesLossBeforeLockIsRegranted kills the network of a lock's holder.
func TestHolderNoticesLossBeforeLockIsRegranted(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		m := &killableNet{}
		var jeopardy, lost atomic.Int64
		began := time.Now()
		ca, a, err := c.killableProcess(m, client.ProcessOptions{
			TTL:        5 * time.Second,
			OnJeopardy: func(bool) { jeopardy.Store(int64(time.Since(began))) },
			OnLost:     func(error) { lost.Store(int64(time.Since(began))) },
		})
		if err != nil {
			t.Fatal(err)
		}
		defer ca.Close()
		cb, b := c.openProcess(client.ProcessOptions{TTL: 5 * time.Second})
		defer cb.Close()
		key := c.keyIn("west")
		first, err := a.Lock(ctx, key, client.LockOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := b.TryLock(ctx, key, client.LockOptions{}); !errors.Is(err, client.ErrNotAcquired) {
			t.Fatal(err)
		}
		got := make(chan *client.Lock, 1)
		go func() {
			l, err := b.Lock(ctx, key, client.LockOptions{})
			if err != nil {
				t.Error(err)
			}
			got <- l
		}()
		time.Sleep(20 * time.Second)
		if first.Context().Err() != nil || len(got) > 0 {
			t.Fatal("a lock is lost although its session was kept alive")
		}
		m.die()
		died := time.Now()
		<-first.Context().Done()
		knew := time.Now()
		if !errors.Is(context.Cause(first.Context()), client.ErrSessionLost) {
			t.Errorf("cause of the lock's context = %v, want ErrSessionLost", context.Cause(first.Context()))
		}
		second := <-got
		if since := time.Since(died); since > 6*time.Second {
			t.Errorf("the next client got the lock after %v, want at most 6s", since)
		}
		if !knew.Before(time.Now()) {
			t.Errorf("the old holder noticed the loss only %v before the next grant", time.Since(knew))
		}
		if second.Token() <= first.Token() || jeopardy.Load() == 0 || lost.Load() < jeopardy.Load() {
			t.Errorf("tokens %d then %d, jeopardy at %d, lost at %d; want increasing tokens, and jeopardy before the loss",
				first.Token(), second.Token(), jeopardy.Load(), lost.Load())
		}
		if err := second.Unlock(ctx); err != nil {
			t.Error(err)
		}
		if err := first.Unlock(ctx); !errors.Is(err, client.ErrSessionLost) && !errors.Is(err, client.ErrNotApplied) {
			t.Errorf("Unlock of the lost lock = %v, want ErrSessionLost or ErrNotApplied", err)
		}
		a.Close(shortContext(t))
		if err := b.Close(ctx); err != nil {
			t.Error(err)
		}
	}, twoByTwo...)
}

// shortContext returns a context with a short timeout, for calls that may fail.
func shortContext(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	t.Cleanup(cancel)
	return ctx
}

// TestGoClientLockLifecycle checks that locks are released, that cancelled waits leave nothing behind, and that
// holders notice a forced release.
func TestGoClientLockLifecycle(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		cl, p := c.openProcess(client.ProcessOptions{TTL: 3 * time.Second})
		defer cl.Close()
		operator := c.Client("east-1")
		defer operator.Close()
		check := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		// A cancelled wait must leave nothing behind.
		l, err := p.Lock(ctx, "{r}k", client.LockOptions{Meta: "test"})
		check(err)
		short, cancel := context.WithTimeout(ctx, 2*time.Second)
		if _, err := p.Lock(short, "{r}k", client.LockOptions{}); err != context.DeadlineExceeded {
			t.Errorf("Lock with an expiring context = %v, want DeadlineExceeded", err)
		}
		cancel()
		check(l.Unlock(ctx))
		if err := l.Unlock(ctx); !errors.Is(err, client.ErrLost) {
			t.Errorf("second Unlock = %v, want ErrLost", err)
		}
		time.Sleep(time.Second)
		l, err = p.TryLock(ctx, "{r}k", client.LockOptions{})
		check(err)
		check(l.Unlock(ctx))

		// Acquire a lock that has its own TTL.
		l, err = p.Lock(ctx, "{r}k", client.LockOptions{TTL: time.Second})
		check(err)
		check(l.Renew(ctx, 4*time.Second))
		time.Sleep(3 * time.Second)
		check(l.Context().Err())
		<-l.Context().Done()
		if !errors.Is(context.Cause(l.Context()), client.ErrLost) {
			t.Error(context.Cause(l.Context()))
		}

		// A forced release: the holder is notified immediately.
		l, err = p.Lock(ctx, "{r}k", client.LockOptions{})
		check(err)
		operator.MustDo("LOCK.FORCE", "{r}k", fmt.Sprint(l.Token()), "REASON", "test")
		forced := time.Now()
		<-l.Context().Done()
		if since := time.Since(forced); since > 100*time.Millisecond || !errors.Is(context.Cause(l.Context()), client.ErrLost) {
			t.Errorf("the holder was notified after %v: %v", since, context.Cause(l.Context()))
		}

		// Exercise read-write locks, multi-key locks and semaphore permits.
		rw := p.RWLock("{r}rw")
		r1, err := rw.RLock(ctx)
		check(err)
		r2, err := rw.RLock(ctx)
		check(err)
		if _, err := p.TryLock(ctx, "{r}rw", client.LockOptions{}); !errors.Is(err, client.ErrNotAcquired) {
			t.Error(err)
		}
		check(r1.Unlock(ctx))
		check(r2.Unlock(ctx))
		all, err := p.LockAll(ctx, []string{"{r}a", "{r}b"}, client.LockOptions{})
		check(err)
		check(all.Unlock(ctx))
		sem := p.Semaphore("{r}sem", 3)
		p1, err := sem.Acquire(ctx, 2)
		check(err)
		if _, err := sem.TryAcquire(ctx, 2); !errors.Is(err, client.ErrNotAcquired) {
			t.Error(err)
		}
		check(p1.Release(ctx))
		wrong := errors.New("wrong")
		if err := p.WithLock(ctx, "{r}k", func(context.Context, *client.Lock) error { return wrong }); err != wrong {
			t.Error(err)
		}
		// If the callback only waits for its context, WithLock returns an error that names the lost lock.
		err = p.WithLock(ctx, "{r}k", func(ctx context.Context, l *client.Lock) error {
			operator.MustDo("LOCK.FORCE", "{r}k", fmt.Sprint(l.Token()))
			<-ctx.Done()
			return ctx.Err()
		})
		if !errors.Is(err, client.ErrLost) || !errors.Is(err, context.Canceled) {
			t.Errorf("WithLock after a forced release = %v, want ErrLost and Canceled", err)
		}
		check(p.Close(ctx))
		if v := operator.Do("DBSIZE"); v.IsError() || v.Int != 0 {
			t.Errorf("keys are left: %v", v)
		}
		if _, err := p.Lock(ctx, "k", client.LockOptions{}); !errors.Is(err, client.ErrClosed) {
			t.Errorf("Lock on a closed process = %v, want ErrClosed", err)
		}
	}, twoByTwo...)
}

// record is the cached value in these tests: the IDs of its updates.
type record []string

// store is a fake database for cached records. It deduplicates writes by their generation number.
type store struct {
	mu         sync.Mutex
	generation map[string]uint64
	stored     map[string][]uint64
	again      int
	ids        map[string]int
}

func (s *store) execute(_ context.Context, name string, done client.Completion, r record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if done.Generation <= s.generation[name] {
		s.again++
		return nil
	}
	s.generation[name] = done.Generation
	s.stored[name] = append(s.stored[name], done.Generation)
	for _, id := range r {
		s.ids[id]++
	}
	return nil
}

var crashes = flag.Int("crashes", 60, "how many processes TestCacheStoresEachUpdateOnceDespiteCrashes kills")

var holdersSeeds = flag.Int("holders", 2, "how many clusters TestLocksAreMutuallyExclusiveUnderFaults breaks")

var merging = client.Update[record]{Merge: func(before, from record) record { return slices.Concat(before, from) }}

// TestCacheStoresEachUpdateOnceDespiteCrashes kills client processes at any step, and crashes leaders. Each update that
// the cluster confirmed must reach the database, and no update or record version may reach it twice.
//
//test:long
func TestCacheStoresEachUpdateOnceDespiteCrashes(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		s, update := newStore()
		var mu sync.Mutex
		confirmed := map[string]bool{}
		var died, next atomic.Int64
		var workers sync.WaitGroup
		for w := range 6 {
			rnd := rand.New(rand.NewPCG(uint64(w), 1))
			workers.Go(func() {
				for died.Load() < int64(*crashes) {
					m := &killableNet{after: 2 + rnd.IntN(120)}
					c.runCacheProcess(m, rnd, update, func() string { return fmt.Sprint("u-", next.Add(1)) }, func(ids []string) {
						mu.Lock()
						defer mu.Unlock()
						for _, id := range ids {
							confirmed[id] = true
						}
					})
					died.Add(1)
					time.Sleep(time.Duration(rnd.Int64N(int64(500 * time.Millisecond))))
				}
			})
		}
		stop := make(chan struct{})
		var faults sync.WaitGroup
		faults.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(15 * time.Second):
				}
				if down := c.Leader("east"); down != "" {
					c.Crash(down)
					time.Sleep(3 * time.Second)
					c.Start(down)
				}
			}
		})
		workers.Wait()
		close(stop)
		faults.Wait()
		c.WaitReady()

		// A surviving process stores the records that the dead ones left behind.
		cl, p := c.openProcess(client.ProcessOptions{TTL: 2 * time.Second})
		defer cl.Close()
		cache, err := client.NewCache(p, update, client.CacheOptions{})
		if err != nil {
			t.Fatal(err)
		}
		ctx := context.Background()
		c.Wait("all completions to be executed", func() bool {
			keys, err := cl.Redis().Keys(ctx, "*").Result()
			return err == nil && len(keys) == 0
		})
		if err := cache.Close(ctx); err != nil {
			t.Error(err)
		}
		if err := p.Close(ctx); err != nil {
			t.Error(err)
		}
		for id, n := range s.ids {
			if n != 1 {
				t.Errorf("update %s was stored %d times, want 1", id, n)
			}
		}
		for id := range confirmed {
			if s.ids[id] == 0 {
				t.Errorf("update %s was merged, but is not stored", id)
			}
		}
		generations := 0
		for name, list := range s.stored {
			generations += len(list)
			if !slices.IsSorted(list) {
				t.Errorf("%s: generations were executed out of order: %v", name, list)
			}
		}
		t.Logf("%d processes died; %d updates confirmed, %d stored, in %d generations, %d executed again",
			died.Load(), len(confirmed), len(s.ids), generations, s.again)
		if len(confirmed) == 0 || generations == 0 {
			t.Error("no operation succeeded, so nothing was checked")
		}
	}, twoByTwo...)
}

// runCacheProcess runs a process that updates a cache until its network fails.
func (c *Cluster) runCacheProcess(m *killableNet, rnd *rand.Rand, update client.Update[record], id func() string, confirm func([]string)) {
	cl, p, err := c.killableProcess(m, client.ProcessOptions{TTL: 2 * time.Second})
	if err != nil {
		return
	}
	defer cl.Close()
	defer func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		m.die()
		p.Close(ctx)
	}()
	cache, err := client.NewCache(p, update, client.CacheOptions{Soft: time.Hour})
	if err != nil {
		return
	}
	ctx, cancel := context.WithTimeout(p.Context(), 20*time.Second)
	defer cancel()
	for p.Err() == nil && ctx.Err() == nil {
		m.mu.Lock()
		dead := m.dead
		m.mu.Unlock()
		if dead {
			break
		}
		name := fmt.Sprint("user.", rnd.IntN(5))
		var ids []string
		for range 1 + rnd.IntN(3) {
			one := id()
			if cache.Set(ctx, name, record{one}) == nil {
				ids = append(ids, one)
			}
		}
		time.Sleep(time.Duration(rnd.Int64N(int64(100 * time.Millisecond))))
		if err := cache.Expire(ctx, name); err == nil {
			confirm(ids)
		} else if !strings.Contains(err.Error(), "dead") {
			continue
		}
	}
	m.die()
	short, cancel2 := context.WithTimeout(context.Background(), time.Second)
	defer cancel2()
	cache.Close(short)
}
