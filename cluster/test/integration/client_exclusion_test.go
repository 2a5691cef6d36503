package integration

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"phonond/client"
)

// exclusionChecker tracks grants from the holders' point of view: from when they learn of a grant until they
// release it or learn that it is lost.
type exclusionChecker struct {
	mu       sync.Mutex
	writers  map[string]int
	readers  map[string]int
	permits  map[string]int
	token    map[string]uint64 // the largest token of an exclusive grant
	grants   int
	lost     int
	problems []string
}

const permitLimit = 3

func (r *exclusionChecker) enter(kind, key string, n int, token uint64) (leave func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.grants++
	problem := func(format string, args ...any) { r.problems = append(r.problems, fmt.Sprintf(format, args...)) }
	switch kind {
	case "exclusive":
		if r.writers[key]+r.readers[key] > 0 {
			problem("%s: a writer with token %d overlaps %d writers and %d readers", key, token, r.writers[key], r.readers[key])
		}
		if token <= r.token[key] {
			problem("%s: token %d after %d", key, token, r.token[key])
		}
		r.token[key] = token
		r.writers[key]++
	case "shared":
		if r.writers[key] > 0 {
			problem("%s: a reader with token %d overlaps a writer", key, token)
		}
		if token <= r.token[key] {
			problem("%s: a reader's token %d after %d", key, token, r.token[key])
		}
		r.readers[key]++
	case "permits":
		if r.permits[key]+n > permitLimit {
			problem("%s: %d permits held and %d more granted, above the limit", key, r.permits[key], n)
		}
		r.permits[key] += n
	}
	left := false
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if left {
			return
		}
		left = true
		switch kind {
		case "exclusive":
			r.writers[key]--
		case "shared":
			r.readers[key]--
		case "permits":
			r.permits[key] -= n
		}
	}
}

// hold keeps a grant for a random time. The client must notice a loss no later than the cluster releases the
// grant.
func (r *exclusionChecker) hold(
	ctx context.Context, rnd *rand.Rand, kind, key string, n int, token uint64, valid context.Context, release func(context.Context) error,
) {
	leave := r.enter(kind, key, n, token)
	t := time.NewTimer(time.Duration(rnd.Int64N(int64(1500 * time.Millisecond))))
	defer t.Stop()
	select {
	case <-valid.Done():
		leave()
		r.mu.Lock()
		r.lost++
		r.mu.Unlock()
	case <-t.C:
		leave()
	}
	release(ctx)
}

// TestLocksAreMutuallyExclusiveUnderFaults acquires locks, read-write locks and permits with the Go client
// while processes die, leaders crash and nodes are partitioned. Two clients must never both believe that they
// hold an exclusive lock, and fencing tokens must increase.
//
//test:long
func TestLocksAreMutuallyExclusiveUnderFaults(t *testing.T) {
	t.Parallel()
	for seed := range *holdersSeeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { holdersExclude(t, uint64(seed)) })
	}
}

func holdersExclude(t *testing.T, seed uint64) {
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		r := &exclusionChecker{writers: map[string]int{}, readers: map[string]int{}, permits: map[string]int{}, token: map[string]uint64{}}
		keys := []string{c.keyIn("east"), c.keyIn("west")}
		end := time.Now().Add(2 * time.Minute)
		var workers sync.WaitGroup
		for w := range 8 {
			rnd := rand.New(rand.NewPCG(seed, uint64(w)))
			workers.Go(func() {
				for time.Now().Before(end) {
					c.runHolder(r, rnd, keys, end)
				}
			})
		}
		rnd := rand.New(rand.NewPCG(seed, 1000))
		for time.Now().Before(end) {
			time.Sleep(time.Second + time.Duration(rnd.Int64N(int64(8*time.Second))))
			group := []string{"east", "west"}[rnd.IntN(2)]
			name := c.Leader(group)
			if name == "" || rnd.IntN(3) == 0 {
				name = c.Names()[rnd.IntN(4)]
			}
			if rnd.IntN(2) == 0 {
				c.Crash(name)
				time.Sleep(time.Duration(rnd.Int64N(int64(5 * time.Second))))
				c.Start(name)
			} else {
				c.Net.Isolate(name)
				time.Sleep(time.Duration(rnd.Int64N(int64(8 * time.Second))))
				c.Net.HealAll()
			}
		}
		workers.Wait()
		for _, p := range r.problems {
			t.Error(p)
		}
		t.Logf("%d grants, %d of them lost while they were held", r.grants, r.lost)
		if r.grants == 0 {
			t.Error("no operation succeeded, so nothing was checked")
		}
	}, twoByTwo...)
}

// runHolder runs a client process that acquires random grants, and may die instead of closing.
func (c *Cluster) runHolder(r *exclusionChecker, rnd *rand.Rand, keys []string, end time.Time) {
	m := &killableNet{}
	cl, p, err := c.killableProcess(m, client.ProcessOptions{TTL: 3 * time.Second})
	if err != nil {
		time.Sleep(100 * time.Millisecond)
		return
	}
	defer cl.Close()
	dies := time.Now().Add(2*time.Second + time.Duration(rnd.Int64N(int64(20*time.Second))))
	if rnd.IntN(2) == 0 {
		t := time.AfterFunc(time.Until(dies), m.die)
		defer t.Stop()
	}
	for time.Now().Before(end) && time.Now().Before(dies) && p.Err() == nil {
		ctx, cancel := context.WithTimeout(p.Context(), 5*time.Second)
		key := keys[rnd.IntN(len(keys))]
		switch rnd.IntN(4) {
		case 0, 1:
			if l, err := p.Lock(ctx, key, client.LockOptions{}); err == nil {
				r.hold(ctx, rnd, "exclusive", key, 1, l.Token(), l.Context(), l.Unlock)
			}
		case 2:
			if l, err := p.RWLock(key).RLock(ctx); err == nil {
				r.hold(ctx, rnd, "shared", key, 1, l.Token(), l.Context(), l.Unlock)
			}
		case 3:
			n := 1 + rnd.IntN(2)
			if l, err := p.Semaphore(key+".permits", permitLimit).Acquire(ctx, n); err == nil {
				r.hold(ctx, rnd, "permits", key, n, l.Token(), l.Context(), l.Release)
			}
		}
		cancel()
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	p.Close(ctx)
}
