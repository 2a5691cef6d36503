// These programs use only what the manuals of 0.3.0 and 0.4.0 describe. They stand for users' programs, which must
// keep working, and so must not be adapted to later changes.

package client_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"sync"
	"testing"
	"time"

	"phonond/client"
	"phonond/scripts/harness/proctest"
)

type manualViews map[string]int

func (v manualViews) plus(from manualViews) manualViews {
	all := maps.Clone(v)
	for page, n := range from {
		all[page] += n
	}
	return all
}

// manualDatabase maps users to rows.
type manualDatabase struct{ rows sync.Map }

type manualRow struct{ views, generation uint64 }

func (db *manualDatabase) row(user string) manualRow {
	r, _ := db.rows.LoadOrStore(user, manualRow{})
	return r.(manualRow)
}

// store has the manuals' guard: it skips a generation that is not higher than the stored one.
func (db *manualDatabase) store(user string, generation uint64, v manualViews) {
	for r := db.row(user); r.generation < generation; r = db.row(user) {
		db.rows.CompareAndSwap(user, r, manualRow{r.views + uint64(v["home"]), generation})
	}
}

func (db *manualDatabase) has(user string, views int) error {
	if got := db.row(user).views; got != uint64(views) {
		return fmt.Errorf("%s has %d views, want %d", user, got, views)
	}
	return nil
}

func TestManualOfRelease030(t *testing.T) {
	ctx, c, db, prefix := t.Context(), clientWith(t, client.Config{}), &manualDatabase{}, rand.Text()
	worker := func(name string) (*client.Process, *client.Cache[manualViews]) {
		p := must(c.OpenProcess(ctx, client.ProcessOptions{Name: name}))
		return p, must(client.NewCache(p, client.Update[manualViews]{
			Merge: manualViews.plus,
			Execute: func(_ context.Context, user string, done client.Completion, v manualViews) error {
				db.store(user, done.Generation, v)
				return nil
			},
		}, client.CacheOptions{Prefix: prefix, Soft: time.Minute, Size: 2}))
	}
	pa, a := worker("a")
	pb, b := worker("b")

	// Set takes a reference, and only the worker that releases the last one stores the record.
	check(a.Set(ctx, "shared", manualViews{"home": 2}))
	check(b.Set(ctx, "shared", manualViews{"home": 1}))
	check(a.ExpireAll(ctx))
	check(db.has("shared", 0))
	check(b.ExpireAll(ctx))
	check(db.has("shared", 3))

	// An evicted update is stored without a flush. The others stay in the cache.
	for _, user := range []string{"evicted", "shared", "kept"} {
		check(a.Set(ctx, user, manualViews{"home": 5}))
	}
	check(proctest.Within(ctx, 20*time.Second, func() error { return db.has("evicted", 5) }))
	check(db.has("shared", 3))

	// Workers evict the same keys at the same time, and shut down.
	var wg sync.WaitGroup
	for p, cache := range map[*client.Process]*client.Cache[manualViews]{pa: a, pb: b} {
		wg.Go(func() {
			for i := range 30 {
				check(cache.Set(ctx, fmt.Sprint("User.", i%5), manualViews{"home": 1}))
			}
			check(cache.Close(ctx))
			check(p.Close(ctx))
		})
	}
	wg.Wait()
	check(db.has("shared", 8))
	check(db.has("kept", 5))
	for i := range 5 {
		check(db.has(fmt.Sprint("User.", i), 12))
	}
}

func TestManualOfRelease040(t *testing.T) {
	ctx, c, db, prefix := t.Context(), clientWith(t, client.Config{}), &manualDatabase{}, rand.Text()
	up := make(chan struct{}) // the database hangs until this is closed
	var shutdown []func(context.Context) error
	var caches []*client.Cache[manualViews]
	for _, name := range []string{"a", "b", "c"} {
		p := must(c.OpenProcess(ctx, client.ProcessOptions{Name: name}))
		cache := must(client.NewCache(p, client.Update[manualViews]{
			Merge: manualViews.plus,
			ExecuteBatch: func(_ context.Context, records []client.Record[manualViews]) error {
				<-up
				if len(records) > 3 {
					t.Errorf("a batch has %d records, more than BatchSize", len(records))
				}
				for _, r := range records {
					db.store(r.Name, r.Generation, r.Value)
				}
				return nil
			},
		}, client.CacheOptions{
			Prefix:               prefix,
			Size:                 8,
			BackgroundReferences: true,
			BatchSize:            3,
			ExecuteTimeout:       30 * time.Second,
		}))
		caches, shutdown = append(caches, cache), append(shutdown, cache.Close, p.Close)
	}
	update := manualViews{}
	for round := range 2 {
		for _, cache := range caches {
			for i := range 12 { // more than the cache holds
				update["home"] = i + 1 // Set copies the update
				check(cache.Set(ctx, fmt.Sprint("User.", i), update))
			}
		}
		if round == 0 { // neither Set nor MergeAll waits for the database
			for _, cache := range caches {
				check(cache.MergeAll(ctx))
			}
			close(up)
			check(proctest.Within(ctx, 20*time.Second, func() error { return db.has("User.11", 3*12) }))
		}
	}
	for _, stop := range shutdown {
		check(stop(ctx))
	}
	for i := range 12 {
		check(db.has(fmt.Sprint("User.", i), 6*(i+1)))
	}
}
