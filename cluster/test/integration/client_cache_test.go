package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"phonond/client"
)

// recorder collects the records that a cache passes to its Execute callback, in order, as "name:updates".
type recorder struct {
	mu   sync.Mutex
	list []string
	fail error // the error that Execute returns, or nil
	errs []string
}

func (w *recorder) update() client.Update[record] {
	u := merging
	u.Execute = func(_ context.Context, name string, _ client.Completion, r record) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.fail == nil {
			w.list = append(w.list, name+":"+strings.Join(r, "+"))
		}
		return w.fail
	}
	return u
}

func (w *recorder) onError(name string, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.errs = append(w.errs, name+": "+err.Error())
}

func (w *recorder) set(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.fail = err
}

// got returns the records that the cache has written out since the last call.
func (w *recorder) got() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer func() { w.list = nil }()
	return strings.Join(w.list, " ")
}

// TestCacheEvictsByLRUAndExpiry checks that a full cache evicts the least recently used record, that other
// records are evicted at their soft or hard expiry, and the rest on Close.
func TestCacheEvictsByLRUAndExpiry(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		cl, p := c.openProcess(client.ProcessOptions{})
		defer cl.Close()
		w := &recorder{}
		cache, err := client.NewCache(p, w.update(), client.CacheOptions{Size: 3, Soft: 10 * time.Second, Hard: 25 * time.Second})
		if err != nil {
			t.Fatal(err)
		}
		expect := func(when, want string) {
			t.Helper()
			if got := w.got(); got != want {
				t.Errorf("%s: executed %q, want %q", when, got, want)
			}
		}
		for i, name := range strings.Fields("a b a c") {
			if err := cache.Set(ctx, name, record{fmt.Sprint(i)}); err != nil {
				t.Fatal(err)
			}
		}
		if r, ok := cache.Get("b"); !ok || !slices.Equal(r, record{"1"}) {
			t.Errorf("Get(b) = %v, %t; want [1], true", r, ok)
		}
		expect("below capacity", "")
		if err := cache.Set(ctx, "d", record{"4"}); err != nil {
			t.Fatal(err)
		}
		operator := c.Client("east-1")
		defer operator.Close()
		c.Wait("the evicted record to be stored", func() bool { return operator.Do("EXISTS", "phonon_phonon_a.completions").Int == 0 })
		expect("above capacity", "a:0+2")
		if _, ok := cache.Get("a"); ok || cache.Len() != 3 {
			t.Errorf("after eviction: a cached = %t, Len = %d; want false, 3", ok, cache.Len())
		}
		if all := slices.Sorted(maps.Keys(maps.Collect(cache.All()))); !slices.Equal(all, []string{"b", "c", "d"}) {
			t.Errorf("cached records = %v, want [b c d]", all)
		}
		for range 13 { // keep record b in use while c and d stay idle
			time.Sleep(time.Second)
			cache.Get("b")
		}
		if got := w.got(); got != "c:3 d:4" && got != "d:4 c:3" {
			t.Errorf("executed after the soft expiry: %q, want c:3 and d:4", got)
		}
		for range 20 {
			time.Sleep(time.Second)
			cache.Get("b")
		}
		expect("after the hard expiry", "b:1")
		if err := cache.Set(ctx, "e", record{"5"}); err != nil {
			t.Fatal(err)
		}
		if err := cache.Expire(ctx, "e"); err != nil {
			t.Fatal(err)
		}
		expect("after Expire", "e:5")
		if err := errors.Join(cache.Expire(ctx, "nobody"), cache.Close(ctx), cache.Close(ctx)); err != nil {
			t.Error(err)
		}
		if err := cache.Set(ctx, "f", record{"6"}); !errors.Is(err, client.ErrClosed) {
			t.Errorf("Set after Close = %v, want ErrClosed", err)
		}
		if err := p.Close(ctx); err != nil {
			t.Error(err)
		}
	}, twoByTwo...)
}

// TestCacheReportsStoreAndDecodeErrors checks that a record whose Execute fails is retried and reported by
// name. A record that cannot be decoded becomes a dead letter at once, and the update is stored without it.
func TestCacheReportsStoreAndDecodeErrors(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		cl, p := c.openProcess(client.ProcessOptions{TTL: 4 * time.Second})
		defer cl.Close()
		full := errors.New("the database is full")
		w := &recorder{fail: full}
		cache, err := client.NewCache(p, w.update(), client.CacheOptions{Soft: time.Hour, OnError: w.onError})
		if err != nil {
			t.Fatal(err)
		}
		if err := cache.Set(ctx, "a", record{"1"}); err != nil {
			t.Fatal(err)
		}
		if err := cache.Expire(ctx, "a"); !errors.Is(err, full) {
			t.Errorf("Expire = %v, want the error of Execute", err)
		}
		time.Sleep(10 * time.Second)
		w.set(nil)
		c.Wait("the record to be stored", func() bool { return cl.Redis().DBSize(ctx).Val() == 0 })
		if got := w.got(); got != "a:1" {
			t.Errorf("executed records = %q", got)
		}
		if len(w.errs) == 0 || w.errs[0] != "a: the database is full" {
			t.Errorf("OnError calls = %q, want the error of Execute for record a", w.errs)
		}

		if err := cl.Redis().Set(ctx, client.DefaultPrefix+"b", "no JSON", 0).Err(); err != nil {
			t.Fatal(err)
		}
		if err := cache.Set(ctx, "b", record{"2"}); err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		if err := cache.Expire(ctx, "b"); !errors.Is(err, client.ErrDeadLetter) ||
			!strings.Contains(err.Error(), "the record of phonon_b") || time.Since(began) > time.Second {
			t.Errorf("Expire of an undecodable record returned after %v with %v, want an immediate error", time.Since(began), err)
		}
		if err := cache.Close(ctx); err != nil {
			t.Error(err)
		}
		if got := w.got(); got != "b:2" {
			t.Errorf("executed records = %q", got)
		}
		if err := p.Close(ctx); err != nil {
			t.Error(err)
		}
	}, twoByTwo...)
}

// TestCacheCloseWaitsForRunningStoreCallbacks checks that Close waits for running Execute callbacks, which store records.
func TestCacheCloseWaitsForRunningStoreCallbacks(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		cl, p := c.openProcess(client.ProcessOptions{})
		defer cl.Close()
		began, stored := make(chan struct{}), false
		update := merging
		update.Execute = func(ctx context.Context, _ string, _ client.Completion, _ record) error {
			close(began)
			time.Sleep(5 * time.Second) // simulate a slow database
			stored = ctx.Err() == nil
			return ctx.Err()
		}
		cache, err := client.NewCache(p, update, client.CacheOptions{Soft: time.Second})
		if err != nil {
			t.Fatal(err)
		}
		if err := cache.Set(ctx, "a", record{"1"}); err != nil {
			t.Fatal(err)
		}
		<-began
		if err := errors.Join(cache.Close(ctx), p.Close(ctx)); err != nil || !stored {
			t.Errorf("Execute finished = %t, Close = %v; want true, nil", stored, err)
		}
	}, twoByTwo...)
}
