package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client"
)

// flakyNet breaks a connection at random writes. The data may or may not arrive, and there is no reply.
type flakyNet struct {
	mu    sync.Mutex
	rnd   *rand.Rand
	oneIn int // one in this many writes fails; 0 for none
}

func (s *flakyNet) wrap(conn net.Conn) (net.Conn, error) { return flakyConn{conn, s}, nil }

func (s *flakyNet) heal() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.oneIn = 0
}

type flakyConn struct {
	net.Conn
	s *flakyNet
}

func (c flakyConn) Write(b []byte) (int, error) {
	c.s.mu.Lock()
	breaks := c.s.oneIn > 0 && c.s.rnd.IntN(c.s.oneIn) == 0
	arrives := breaks && c.s.rnd.IntN(2) == 0
	c.s.mu.Unlock()
	if !breaks {
		return c.Conn.Write(b)
	}
	defer c.Close()
	if arrives {
		return c.Conn.Write(b)
	}
	return 0, errors.New("the connection is broken")
}

// TestCancelledAcquireLeaksNoLocksOrPermits cancels acquisitions of locks, permits and references at random times, over
// flaky connections. Whatever the process does not hold must be released soon after.
func TestCancelledAcquireLeaksNoLocksOrPermits(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		key := c.keyIn("west")
		c.Net.Latency("process", "east", 10*time.Millisecond)
		s := &flakyNet{rnd: rand.New(rand.NewPCG(1, 1)), oneIn: 12}
		cl, p, err := c.processOver(s.wrap, client.ProcessOptions{})
		if err != nil {
			t.Fatal(err)
		}
		defer cl.Close()
		got, gaveUp := 0, 0
		for range 400 {
			s.mu.Lock()
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(s.rnd.Int64N(int64(60*time.Millisecond))))
			kind := s.rnd.IntN(4)
			s.mu.Unlock()
			var release func(context.Context) error
			switch kind {
			case 0:
				l, e := p.Lock(ctx, key, client.LockOptions{})
				if err = e; err == nil {
					release = l.Unlock
				}
			case 1:
				l, e := p.TryLock(ctx, key, client.LockOptions{})
				if err = e; err == nil {
					release = l.Unlock
				}
			case 2:
				l, e := p.Semaphore(key+".permits", 2).Acquire(ctx, 2)
				if err = e; err == nil {
					release = l.Release
				}
			case 3:
				r, e := p.Reference(ctx, key+".resource")
				if err = e; err == nil {
					release = func(ctx context.Context) error {
						_, err := r.Release(ctx, nil)
						return err
					}
				}
			}
			switch {
			case release != nil:
				got++
				if err := release(ctx); err != nil {
					t.Fatal(err)
				}
			case errors.Is(err, context.DeadlineExceeded) || errors.Is(err, client.ErrNotAcquired):
				gaveUp++
			default:
				t.Fatal(err)
			}
			cancel()
		}
		s.heal()
		if got == 0 || gaveUp == 0 {
			t.Errorf("%d acquisitions succeeded and %d were abandoned, want some of each", got, gaveUp)
		}
		watcher := c.Client("east-1")
		defer watcher.Close()
		c.Wait("the session to hold nothing", func() bool {
			owns := watcher.Do("SESSION.INFO", p.ID()).Field("owns")
			return len(owns.Elems) == 0
		})
		if p.Err() != nil {
			t.Error(p.Err())
		}
		if err := p.Close(context.Background()); err != nil {
			t.Error(err)
		}
	}, twoByTwo...)
}

// TestCacheStoresEachUpdateOnceOverFlakyConnections checks that each update for which Set succeeded reaches the Execute
// callback exactly once, despite lost replies, cancelled calls and concurrent updates.
//
//test:long
func TestCacheStoresEachUpdateOnceOverFlakyConnections(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		s, update := newStore()
		var mu sync.Mutex
		taken := map[string]bool{}
		var workers sync.WaitGroup
		for w := range 3 {
			net := &flakyNet{rnd: rand.New(rand.NewPCG(uint64(w), 7)), oneIn: 25}
			cl, p, err := c.processOver(net.wrap, client.ProcessOptions{TTL: 20 * time.Second})
			if err != nil {
				t.Fatal(err)
			}
			cache, err := client.NewCache(p, update, client.CacheOptions{Soft: 300 * time.Millisecond, Hard: time.Second, Size: 3})
			if err != nil {
				t.Fatal(err)
			}
			workers.Go(func() {
				defer cl.Close()
				rnd := rand.New(rand.NewPCG(uint64(w), 8))
				for i := range 600 {
					ctx, cancel := context.WithTimeout(context.Background(), time.Duration(rnd.Int64N(int64(100*time.Millisecond))))
					id, name := fmt.Sprint(w, "-", i), fmt.Sprint("user.", rnd.IntN(5))
					if cache.Set(ctx, name, record{id}) == nil {
						mu.Lock()
						taken[id] = true
						mu.Unlock()
					}
					if rnd.IntN(5) == 0 {
						cache.Expire(ctx, name) // on failure, the cache retries in the background
					}
					cancel()
				}
				net.heal()
				if err := cache.Close(context.Background()); err != nil {
					t.Error(err)
				}
				if err := p.Close(context.Background()); err != nil {
					t.Error(err)
				}
			})
		}
		workers.Wait()
		cl, p := c.openProcess(client.ProcessOptions{TTL: 2 * time.Second})
		defer cl.Close()
		if _, err := client.NewCache(p, update, client.CacheOptions{}); err != nil {
			t.Fatal(err)
		}
		c.Wait("all completions to be executed", func() bool {
			keys, err := cl.Redis().Keys(context.Background(), "*").Result()
			return err == nil && len(keys) == 0
		})
		p.Close(context.Background())
		for id := range taken {
			if s.ids[id] != 1 {
				t.Errorf("update %s was stored %d times, want 1", id, s.ids[id])
			}
		}
		for id := range s.ids {
			if !taken[id] {
				t.Errorf("update %s was stored although Set rejected it", id)
			}
		}
		generations := 0
		for i := range 5 {
			generations += len(s.stored[fmt.Sprint("user.", i)])
		}
		t.Logf("%d updates in %d generations, %d executed again", len(taken), generations, s.again)
	}, twoByTwo...)
}

// TestCacheStoresRecordInUseAtHardExpiry checks that the cache stores a record's updates at their hard
// expiry, although the application never releases its own reference to the record.
func TestCacheStoresRecordInUseAtHardExpiry(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		cl, p := c.openProcess(client.ProcessOptions{})
		defer cl.Close()
		r, err := p.Reference(ctx, client.DefaultPrefix+"user")
		if err != nil {
			t.Fatal(err)
		}
		var executed atomic.Int64
		update := merging
		update.Execute = func(_ context.Context, _ string, _ client.Completion, r record) error {
			executed.Add(int64(len(r)))
			return nil
		}
		cache, err := client.NewCache(p, update, client.CacheOptions{Soft: time.Second, Hard: 10 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		for range 150 {
			if err := cache.Set(ctx, "user", record{"one"}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
		}
		if n := executed.Load(); n < 80 || n > 120 {
			t.Errorf("%d updates were executed after 15 s, want about 100 (the first 10 s)", n)
		}
		if n, err := r.Count(ctx); n == 0 || err != nil {
			t.Errorf("the application's reference was released: %v", err)
		}
		if err := cache.Close(ctx); err != nil {
			t.Error(err)
		}
		if last, err := r.Release(ctx, func(_ context.Context, done client.Completion) error {
			executed.Add(int64(done.TimesModified) * 1000)
			return nil
		}); !last || err != nil {
			t.Error(last, err)
		}
		if err := p.Close(ctx); err != nil {
			t.Error(err)
		}
	}, twoByTwo...)
}

// TestClientWarnsOfSessionExpiryDuringOutage checks that a client process reports jeopardy (its session may expire)
// while no node is reachable. Its locks stay valid until the session expires. Then they are lost for good, and
// a new process can acquire them.
func TestClientWarnsOfSessionExpiryDuringOutage(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		const ttl = 10 * time.Second
		ctx := context.Background()
		var mu sync.Mutex
		var events []string
		var p *client.Process
		began := time.Now()
		record := func(what string) {
			mu.Lock()
			defer mu.Unlock()
			events = append(events, fmt.Sprintf("%s after %.0f s", what, time.Since(began).Seconds()))
		}
		closed := make(chan struct{})
		cl, p, err := c.killableProcess(&killableNet{}, client.ProcessOptions{
			TTL:        ttl,
			OnJeopardy: func(in bool) { record(fmt.Sprint("jeopardy ", in)) },
			OnLost: func(err error) {
				record("lost")
				if !errors.Is(err, client.ErrSessionLost) {
					t.Error(err)
				}
				p.Close(ctx) // close from the callback, as an application does when it exits
				close(closed)
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer cl.Close()
		key := c.keyIn("west")
		l, err := p.Lock(ctx, key, client.LockOptions{})
		if err != nil {
			t.Fatal(err)
		}
		forced, err := p.Lock(ctx, "forced", client.LockOptions{})
		if err != nil {
			t.Fatal(err)
		}
		operator := c.Client("east-1")
		defer operator.Close()
		outage := func(d time.Duration) {
			began = time.Now()
			for _, name := range c.Names() {
				c.Net.Cut("process", name)
			}
			operator.Do("LOCK.FORCE", "forced", fmt.Sprint(forced.Token())) // the partitioned process cannot be notified of this forced release
			time.Sleep(d)
			c.Net.HealAll()
		}
		outage(6500 * time.Millisecond)
		time.Sleep(ttl)
		if l.Context().Err() != nil || p.Err() != nil {
			t.Errorf("lock or session lost in a short outage: %v", p.Err())
		}
		if !errors.Is(context.Cause(forced.Context()), client.ErrLost) {
			t.Errorf("cause for the lock forced during the outage = %v, want ErrLost", context.Cause(forced.Context()))
		}
		mu.Lock()
		if len(events) != 2 || events[0][:13] != "jeopardy true" || events[1][:14] != "jeopardy false" {
			t.Errorf("unexpected sequence of callbacks: %q", events)
		}
		events = nil
		mu.Unlock()
		outage(11 * time.Second)
		if !errors.Is(context.Cause(l.Context()), client.ErrSessionLost) {
			t.Errorf("cause for the lock after a long outage = %v, want ErrSessionLost", context.Cause(l.Context()))
		}
		<-closed
		if len(events) != 2 || events[0][:13] != "jeopardy true" || events[1][:4] != "lost" {
			t.Errorf("unexpected sequence of callbacks: %q", events)
		}
		if err := l.Unlock(ctx); !errors.Is(err, client.ErrSessionLost) {
			t.Errorf("Unlock after the session was lost = %v, want ErrSessionLost", err)
		}
		next, err := cl.OpenProcess(ctx, client.ProcessOptions{})
		if err != nil {
			t.Fatal(err)
		}
		again, err := next.TryLock(ctx, key, client.LockOptions{})
		if err != nil || again.Token() <= l.Token() {
			t.Errorf("TryLock by a new process = %v, want a grant with a higher token", err)
		}
		over, cancel := context.WithCancel(ctx)
		cancel()
		if err := next.Close(over); err != nil {
			t.Error(err)
		}
		if held := lockOwner(operator, key); held != "" {
			t.Errorf("%s still holds the lock after Close with a cancelled context", held)
		}
	}, twoByTwo...)
}

// TestSessionSurvivesUnresponsiveNode partitions the process from its node without closing connections, while
// the application occupies the whole connection pool.
func TestSessionSurvivesUnresponsiveNode(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		cl, p := c.openProcess(client.ProcessOptions{TTL: 5 * time.Second})
		defer cl.Close()
		l, err := p.Lock(ctx, c.keyIn("west"), client.LockOptions{})
		if err != nil {
			t.Fatal(err)
		}
		busy, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		var all sync.WaitGroup
		for range client.DefaultPoolSize {
			all.Go(func() { cl.Redis().BLPop(busy, 0, "nothing") })
		}
		time.Sleep(20 * time.Second)
		if p.Err() != nil {
			t.Fatalf("session lost while the connection pool is busy: %v", p.Err())
		}
		for _, name := range []string{"east-1", "east-2"} {
			c.Net.Cut("process", name)
			time.Sleep(20 * time.Second)
			if l.Context().Err() != nil {
				t.Fatalf("lock lost while %s is unreachable: %v", name, context.Cause(l.Context()))
			}
			c.Net.Heal("process", name)
		}
		all.Wait()
		if err := l.Unlock(ctx); err != nil {
			t.Error(err)
		}
		if err := p.Close(ctx); err != nil {
			t.Error(err)
		}
	}, twoByTwo...)
}

// TestClientCloseStopsProcessesAndWaiters checks that Close stops the client's processes, blocked calls and
// background work.
func TestClientCloseStopsProcessesAndWaiters(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		cl, p := c.openProcess(client.ProcessOptions{TTL: time.Hour})
		l, err := p.Lock(ctx, "k", client.LockOptions{})
		if err != nil {
			t.Fatal(err)
		}
		waited := make(chan error)
		go func() {
			_, err := p.Lock(ctx, "k", client.LockOptions{})
			waited <- err
		}()
		time.Sleep(time.Second)
		cl.Close()
		began := time.Now()
		if err := <-waited; !errors.Is(err, client.ErrSessionLost) {
			t.Errorf("blocked Lock = %v, want ErrSessionLost", err)
		}
		<-l.Context().Done()
		if since := time.Since(began); since > time.Second {
			t.Errorf("the lock's context was cancelled after %v, want at most 1s", since)
		}
		if err := p.Close(ctx); err == nil {
			t.Error("Process.Close on a closed client succeeded, want an error")
		}
	}, twoByTwo...)
}
