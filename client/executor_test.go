package client

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"sync/atomic"
	"testing"
	"time"
)

func openTestProcess(t *testing.T) *Process {
	t.Helper()
	cl, err := New(Config{URL: os.Getenv("PHONOND_URL")})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { cl.Close() })
	p, err := cl.OpenProcess(context.Background(), ProcessOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Close(context.Background()) })
	return p
}

// The bookkeeping of an outage is bounded, and a flush still answers for the records that it omits.
func TestFlushWaitsForUntrackedRecords(t *testing.T) {
	const limit, n = 2, 20
	ctx, p := context.Background(), openTestProcess(t)
	var repaired atomic.Bool
	var stored atomic.Int32
	c, err := NewCache(p, Update[int]{
		Merge: func(a, b int) int { return a + b },
		Execute: func(_ context.Context, _ string, _ Completion, v int) error {
			if v >= limit && !repaired.Load() {
				return errors.New("rejected")
			}
			stored.Add(1)
			return nil
		},
	}, CacheOptions{Prefix: randomID() + ".", OnError: func(string, error) {}})
	if err != nil {
		t.Fatal(err)
	}
	c.x.mu.Lock()
	c.x.tracked.limit = limit
	c.x.mu.Unlock()
	for i := range n {
		if err := c.Set(ctx, fmt.Sprint(i), i); err != nil {
			t.Fatal(err)
		}
	}
	if err := c.MergeAll(ctx); err != nil || len(c.x.allTracked()) > limit {
		t.Fatalf("MergeAll = %v, with %d generations tracked", err, len(c.x.allTracked()))
	}
	if err := c.ExpireAll(ctx); !errors.Is(err, ErrPending) {
		t.Errorf("flush while only untracked records fail = %v, want ErrPending", err)
	}
	repaired.Store(true)
	if err := c.ExpireAll(ctx); err != nil || stored.Load() != n {
		t.Errorf("flush = %v, with %d of %d records stored", err, stored.Load(), n)
	}
}

func TestFullDelayTableDelaysAllOtherResources(t *testing.T) {
	var table delayTable
	for i := range maxDelays + 10 {
		table.backOff(fmt.Sprint(i), errors.New("down"))
	}
	omitted := table.get(fmt.Sprint(maxDelays + 5)).left()
	if len(table.delays) != maxDelays || omitted <= 0 {
		t.Errorf("%d entries; the delay of an omitted resource is %v", len(table.delays), omitted)
	}
}

func TestClosedCachesOfOneTypeLeaveOneExecutor(t *testing.T) {
	ctx, p := context.Background(), openTestProcess(t)
	u := Update[int]{
		Merge:   func(a, b int) int { return a + b },
		Execute: func(context.Context, string, Completion, int) error { return nil },
	}
	o, before := CacheOptions{Prefix: randomID() + "."}, runtime.NumGoroutine()
	for i := range 100 {
		c, err := NewCache(p, u, o)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(c.Set(ctx, "a", i), c.Close(ctx)); err != nil {
			t.Fatal(err)
		}
	}
	for deadline := time.Now().Add(10 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		p.mu.Lock()
		executors, more := len(p.executors), runtime.NumGoroutine()-before
		p.mu.Unlock()
		if executors == 1 && more < 50 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("%d executors and %d goroutines are left", executors, more)
		}
	}
}
