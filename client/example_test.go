package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"time"

	"phonond/client"
)

// A process does its work while it holds a lock. Send the fencing token, l.Token(), with each write to the storage that
// the lock protects, so that the storage can reject the writes of earlier holders.
func Example() {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	p, err := c.OpenProcess(ctx, client.ProcessOptions{Name: "worker-1"})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close(ctx)

	err = p.WithLock(ctx, "User.123.lock", func(ctx context.Context, l *client.Lock) error {
		fmt.Println("locked, with a token:", l.Token() > 0)
		return ctx.Err() // ctx is cancelled if the lock is lost
	})
	fmt.Println(err)
	// Output:
	// locked, with a token: true
	// <nil>
}

// The error of a command says whether it is safe to send it again.
func ExampleClient() {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()

	visits, err := c.Do(ctx, "INCR", "visits.today")
	switch {
	case errors.Is(err, client.ErrNotApplied):
		fmt.Println("not counted: try again")
	case errors.Is(err, client.ErrUnknownOutcome):
		fmt.Println("possibly counted: a retry could count twice")
	case err != nil:
		log.Fatal(err)
	default:
		fmt.Println("visits:", visits)
	}
	// Output: visits: 1
}

// Each grant of a lock has a larger fencing token, so the storage can reject a late write of an earlier holder.
func ExampleLock() {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	p, err := c.OpenProcess(ctx, client.ProcessOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close(ctx)

	var fence uint64 // the highest token that the storage has seen
	write := func(token uint64) (accepted bool) {
		fence = max(fence, token)
		return token == fence
	}

	first, err := p.Lock(ctx, "invoice.lock", client.LockOptions{})
	if err != nil {
		log.Fatal(err)
	}
	if err := first.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	second, err := p.Lock(ctx, "invoice.lock", client.LockOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer second.Unlock(ctx)
	fmt.Println("current holder:", write(second.Token()))
	fmt.Println("earlier holder:", write(first.Token()))
	// Output:
	// current holder: true
	// earlier holder: false
}

func ExampleProcess_TryLock() {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	one, err := c.OpenProcess(ctx, client.ProcessOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer one.Close(ctx)
	other, err := c.OpenProcess(ctx, client.ProcessOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer other.Close(ctx)

	l, err := one.TryLock(ctx, "report.lock", client.LockOptions{})
	if err != nil {
		log.Fatal(err)
	}
	_, err = other.TryLock(ctx, "report.lock", client.LockOptions{})
	fmt.Println(errors.Is(err, client.ErrNotAcquired))
	if err := l.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	_, err = other.TryLock(ctx, "report.lock", client.LockOptions{})
	fmt.Println(err)
	// Output:
	// true
	// <nil>
}

func ExampleRWLock() {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	p, err := c.OpenProcess(ctx, client.ProcessOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close(ctx)

	rw := p.RWLock("settings.lock")
	one, err := rw.RLock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	other, err := rw.RLock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("two readers")
	if err := one.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	if err := other.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	writer, err := rw.Lock(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("one writer")
	if err := writer.Unlock(ctx); err != nil {
		log.Fatal(err)
	}
	// Output:
	// two readers
	// one writer
}

func ExampleSemaphore() {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	p, err := c.OpenProcess(ctx, client.ProcessOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer p.Close(ctx)

	uploads := p.Semaphore("uploads", 10)
	permits, err := uploads.Acquire(ctx, 8)
	if err != nil {
		log.Fatal(err)
	}
	_, err = uploads.TryAcquire(ctx, 3)
	fmt.Println(errors.Is(err, client.ErrNotAcquired))
	if err := permits.Release(ctx); err != nil {
		log.Fatal(err)
	}
	// Output: true
}

// Two services add what they know to the record of a user, in any order. The service that releases the last reference
// stores the complete record.
func ExampleReference() {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	write := func(_ context.Context, done client.Completion) error {
		fmt.Printf("written, modified %d times: %s\n", done.TimesModified, done.Payload)
		return nil
	}
	lookUp := func(ref *client.Reference, what string) {
		l, err := ref.Lock(ctx)
		if err != nil {
			log.Fatal(err)
		}
		if err := c.Redis().Append(ctx, ref.Resource(), what).Err(); err != nil {
			log.Fatal(err)
		}
		_, err = ref.Modified(ctx)
		if err != nil {
			log.Fatal(err)
		}
		if err := l.Unlock(ctx); err != nil {
			log.Fatal(err)
		}
		last, err := ref.Release(ctx, write)
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("the last one:", last)
	}

	var refs []*client.Reference
	for _, service := range []string{"email", "address"} {
		p, err := c.OpenProcess(ctx, client.ProcessOptions{Name: service})
		if err != nil {
			log.Fatal(err)
		}
		defer p.Close(ctx)
		ref, err := p.Reference(ctx, "User.123")
		if err != nil {
			log.Fatal(err)
		}
		refs = append(refs, ref)
	}
	n, err := refs[0].Count(ctx)
	fmt.Println(n, err)
	lookUp(refs[0], "ann@example.com, ")
	lookUp(refs[1], "1 Main Street")
	// Output:
	// 2 <nil>
	// the last one: false
	// written, modified 2 times: ann@example.com, 1 Main Street
	// the last one: true
}

// Each process collects page views of a user. The cache merges those of all processes into one record in the cluster,
// and the last process to do so stores the record.
func ExampleCache() {
	type views map[string]int
	update := client.Update[views]{
		Merge: func(before, from views) views {
			all := maps.Clone(before)
			for page, n := range from {
				all[page] += n
			}
			return all
		},
		Execute: func(_ context.Context, name string, _ client.Completion, v views) error {
			fmt.Println("written:", name, v)
			return nil
		},
	}

	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()
	var caches []*client.Cache[views]
	for range 2 {
		p, err := c.OpenProcess(ctx, client.ProcessOptions{})
		if err != nil {
			log.Fatal(err)
		}
		defer p.Close(ctx)
		cache, err := client.NewCache(p, update, client.CacheOptions{Size: 10_000, Soft: time.Minute})
		if err != nil {
			log.Fatal(err)
		}
		caches = append(caches, cache)
	}
	for i, page := range []string{"home", "about", "home", "home"} {
		if err := caches[i%2].Set(ctx, "User.7", views{page: 1}); err != nil {
			log.Fatal(err)
		}
	}
	for _, cache := range caches {
		if err := cache.ExpireAll(ctx); err != nil {
			log.Fatal(err)
		}
	}
	// Output: written: User.7 map[about:1 home:3]
}

// Three events become two rows. To count into a SQL table, set DB, Table and Key instead of StoreOnce, as the package's
// overview shows.
func ExampleAggregator() {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()

	type views struct {
		N int64 `aggregate:"n,sum"`
	}
	totals, stored := map[string]int64{}, map[string]bool{}
	counter, err := client.NewAggregator(ctx, c, "page.views", client.AggregatorOptions[string, views]{
		StoreOnce: func(_ context.Context, idempotencyKey string, rows []client.Row[string, views]) error {
			if stored[idempotencyKey] {
				return nil
			}
			stored[idempotencyKey] = true
			for _, row := range rows {
				totals[row.Key] += row.Values.N
			}
			return nil
		},
	})
	if err != nil {
		log.Fatal(err)
	}
	for _, page := range []string{"/home", "/about", "/home"} {
		if err := counter.Add(ctx, page, views{N: 1}); err != nil {
			log.Fatal(err)
		}
	}
	if err := counter.Close(ctx); err != nil { // waits until the rows are stored
		log.Fatal(err)
	}
	fmt.Println(totals)
	// Output: map[/about:1 /home:2]
}

func ExampleClient_Admin() {
	c, err := client.New(client.Config{URL: os.Getenv("PHONOND_URL")}) // such as redis://localhost
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	ctx := context.Background()

	regions, err := c.Admin().Regions(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for _, region := range regions {
		fmt.Println(region.Name, region.Nodes)
	}
	// Unordered output:
	// us-east-1 1
	// us-west-1 1
}
