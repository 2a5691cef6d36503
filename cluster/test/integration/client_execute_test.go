package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/admin"
)

// oneNode is the cheapest cluster for tests that let much virtual time pass.
var oneNode = Region{"east", 1}

var errDatabase = errors.New("the database is down")

// quiet returns options under which only flushes merge, and nothing is logged.
func quiet(o client.CacheOptions) client.CacheOptions {
	o.Soft, o.OnError = time.Hour, func(string, error) {}
	return o
}

// database is a store that counts the tries for each name, and whose calls a test can make fail.
type database struct {
	*store
	tries  map[string]int // guarded by store.mu, as are the following
	calls  int
	before func(ctx context.Context, name string) error
}

func newDatabase(before func(ctx context.Context, name string) error) *database {
	s, _ := newStore()
	return &database{store: s, tries: map[string]int{}, before: before}
}

func slowDatabase(latency time.Duration) *database {
	return newDatabase(func(context.Context, string) error {
		time.Sleep(latency)
		return nil
	})
}

func (d *database) executeBatch(ctx context.Context, records []client.Record[record]) error {
	d.mu.Lock()
	d.calls++
	for _, r := range records {
		d.tries[r.Name]++
	}
	before := d.before
	d.mu.Unlock()
	for _, r := range records {
		if before != nil {
			if err := before(ctx, r.Name); err != nil {
				return err
			}
		}
	}
	for _, r := range records {
		d.execute(ctx, r.Name, r.Completion, r.Value)
	}
	return nil
}

func (d *database) update(batches bool) client.Update[record] {
	u := merging
	if batches {
		u.ExecuteBatch = d.executeBatch
		return u
	}
	u.Execute = func(ctx context.Context, name string, c client.Completion, r record) error {
		return d.executeBatch(ctx, []client.Record[record]{{Name: name, Completion: c, Value: r}})
	}
	return u
}

// repair makes all further calls succeed.
func (d *database) repair() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.before = nil
}

// events returns the number of stored events. It fails the test if one is stored twice.
func (d *database) events(t *testing.T) int {
	t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	for id, n := range d.ids {
		if n != 1 {
			t.Errorf("event %s is stored %d times", id, n)
		}
	}
	return len(d.ids)
}

func (d *database) mostTries() (most int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, n := range d.tries {
		most = max(most, n)
	}
	return most
}

func isDown(context.Context, string) error { return errDatabase }

// fill sets one event for each of n names.
func (w *worker) fill(prefix string, n int) {
	w.t.Helper()
	for i := range n {
		w.set(fmt.Sprint(prefix, i), fmt.Sprint(prefix, i))
	}
}

func (w *worker) mergeAll() {
	w.t.Helper()
	if err := w.MergeAll(context.Background()); err != nil {
		w.t.Fatalf("MergeAll: %v", err)
	}
}

// queueBehindOther finishes n records of "a" behind a completion that the process "other" holds, so that the worker
// cannot store them. It returns the session and the token of that claim.
func (w *worker) queueBehindOther(n int) (session, token any) {
	w.t.Helper()
	session = w.do("SESSION.OPEN", 3_600_000)
	w.do("REF.ACQUIRE", "phonon_a", "other", "SESSION", session)
	token = w.do("REF.RELEASE", "phonon_a", "other").([]any)[4]
	for i := range n {
		w.set("a", fmt.Sprint(i))
		w.mergeAll()
	}
	return session, token
}

func (w *worker) records(state string) []admin.RecordInfo {
	w.t.Helper()
	rows, err := w.cl.Admin().Records(context.Background(), admin.RecordFilter{State: state, Count: admin.AllRecords})
	if err != nil {
		w.t.Fatal(err)
	}
	return rows
}

func TestBadRecordBecomesDeadLetterAndStopsNoOthers(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		for _, tt := range []struct {
			fail     func(context.Context) error
			text     string
			attempts int64
		}{
			{func(context.Context) error { return client.Permanent(errors.New("constraint")) }, "constraint", 1},
			{func(context.Context) error { return errors.New("rejected") }, "rejected", 2},
			{func(context.Context) error { panic("boom") }, "panic: boom", 2},
			{func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }, "deadline exceeded", 2},
		} {
			for _, batches := range []bool{false, true} {
				d := newDatabase(func(ctx context.Context, name string) error {
					if name == "k7" {
						return tt.fail(ctx)
					}
					return nil
				})
				w := c.worker(t, &commitTap{}, d.update(batches), quiet(client.CacheOptions{MaxAttempts: 2, ExecuteTimeout: time.Second}))
				w.fill("k", 20)
				err := w.ExpireAll(ctx)
				if tt.attempts > 1 {
					if !errors.Is(err, client.ErrPending) || errors.Is(err, client.ErrDeadLetter) {
						t.Errorf("%s: first flush = %v, want ErrPending", tt.text, err)
					}
					err = w.ExpireAll(ctx)
				}
				dead := w.records(admin.RecordDead)
				if !errors.Is(err, client.ErrDeadLetter) || errors.Is(err, client.ErrPending) || d.events(t) != 19 ||
					len(dead) != 1 || dead[0].Attempts != tt.attempts || !strings.Contains(dead[0].Error, tt.text) {
					t.Fatalf("%s, batches %t: flush = %v; %d events are stored; dead letters: %+v", tt.text, batches, err, d.events(t), dead)
				}
				d.repair()
				w.set("k7", "later")
				w.flush()
				w.do("REF.RETRY", dead[0].Resource, dead[0].Generation)
				w.waitEmpty(c)
				if d.events(t) != 21 {
					t.Errorf("%s: %d of 21 events are stored after the retry", tt.text, d.events(t))
				}
				w.cl.Close()
			}
		}
	}, oneNode)
}

func TestDefaultAttemptLimitDependsOnOtherRecords(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(func(_ context.Context, name string) error {
			if name == "bad" {
				return errDatabase
			}
			return nil
		})
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
		defer w.cl.Close()
		w.set("bad", "1")
		w.mergeAll()
		time.Sleep(5 * time.Minute)
		if rows := w.records(""); len(rows) != 1 || rows[0].Attempts <= 10 || rows[0].State == admin.RecordDead {
			t.Fatalf("while nothing is stored: %+v, want more than ten attempts and no dead letter", rows)
		}
		for i := range 12 {
			w.set("good", fmt.Sprint("good", i))
			w.mergeAll()
			time.Sleep(10 * time.Second)
		}
		if len(w.records(admin.RecordDead)) != 1 {
			t.Errorf("after other records were stored: %+v, want a dead letter", w.records(""))
		}
	}, oneNode)
}

func TestOutageBacksOffAndLosesNothing(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		const n = 40
		d := newDatabase(isDown)
		w := c.worker(t, &commitTap{}, d.update(true), quiet(client.CacheOptions{BackgroundReferences: true}))
		defer w.cl.Close()
		w.fill("k", n)
		for began := time.Now(); time.Since(began) < 35*time.Second; { // flushes must not cause extra tries
			err := w.ExpireAll(context.Background())
			if !errors.Is(err, client.ErrPending) || !errors.Is(err, errDatabase) ||
				errors.Is(err, client.ErrUnknownOutcome) || errors.Is(err, client.ErrNotApplied) {
				t.Fatalf("flush = %v, want ErrPending with the database's error", err)
			}
		}
		if d.mostTries() > 10 || w.Len() != 0 {
			t.Errorf("a record was tried %d times, and %d updates are unmerged", d.mostTries(), w.Len())
		}
		d.repair()
		w.flush()
		if d.events(t) != n {
			t.Errorf("%d of %d events are stored", d.events(t), n)
		}
	}, oneNode)
}

func TestHungExecuteStopsNeitherMergesNorOtherKeys(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		release := make(chan struct{})
		defer close(release)
		var hung atomic.Int32
		d := newDatabase(func(_ context.Context, name string) error {
			if strings.HasPrefix(name, "hung") {
				hung.Add(1)
				<-release
			}
			return nil
		})
		w := c.worker(t, &commitTap{}, d.update(false), client.CacheOptions{
			Soft:           time.Second,
			Hard:           time.Second,
			ExecuteTimeout: 5 * time.Second,
			OnError:        func(string, error) {},
		})
		defer w.cl.Close()
		w.fill("hung", 8) // one for each worker
		c.Wait("the calls to hang", func() bool { return hung.Load() == 8 })
		w.fill("k", 100)
		time.Sleep(2 * time.Second)
		if w.Len() != 0 {
			t.Errorf("%d updates are unmerged after two hard timeouts", w.Len())
		}
		time.Sleep(time.Minute)
		if d.events(t) != 100 || hung.Load() != 8 {
			t.Errorf("%d of 100 events are stored, and %d calls hang, want 8", d.events(t), hung.Load())
		}
	}, oneNode)
}

// A worker whose database hangs holds a bounded number of records, and then leaves them to others.
//
//test:long
func TestStalledWorkerLeavesRecordsInCluster(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		const n = 4000
		d := newDatabase(func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() })
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{BackgroundReferences: true, Size: 1000}))
		defer w.cl.Close()
		w.fill("k", n)
		w.mergeAll()
		c.Wait("the worker to give up its queue", func() bool {
			time.Sleep(5 * time.Second)
			return len(w.records(admin.RecordExecuting)) == 8
		})
		w.p.Close(context.Background())
		if failed := slices.DeleteFunc(w.records(""), func(r admin.RecordInfo) bool { return r.Attempts == 0 }); len(failed) != 8 {
			t.Errorf("a shutdown has counted against %d records, want the 8 with a call", len(failed))
		}

		d.repair()
		job := c.worker(t, &commitTap{}, d.update(true), client.CacheOptions{})
		defer job.cl.Close()
		if err := job.Close(context.Background()); err != nil || d.events(t) != n {
			t.Errorf("a short job has stored %d of %d records: %v", d.events(t), n, err)
		}
	}, oneNode)
}

func TestFlushWaitsForSlowDatabase(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := slowDatabase(20 * time.Second) // longer than the stall timeout
		w := c.worker(t, &commitTap{}, d.update(false), client.CacheOptions{})
		defer w.cl.Close()
		w.fill("k", 20)
		began := time.Now()
		w.mergeAll()
		if time.Since(began) > time.Second {
			t.Errorf("MergeAll took %v", time.Since(began))
		}
		time.Sleep(10 * time.Second)
		if err := w.Close(context.Background()); err != nil || d.events(t) != 20 {
			t.Errorf("Close = %v with %d of 20 events stored", err, d.events(t))
		}
	}, oneNode)
}

func TestHotRecordIsStoredWithinHardTimeout(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		var workers []*worker
		for i := range 3 {
			w := c.worker(t, &commitTap{}, d.update(false), client.CacheOptions{Hard: time.Second})
			defer w.cl.Close()
			w.set("hot", fmt.Sprint("first", i))
			workers = append(workers, w)
		}
		for i := range 100 { // the workers flush in turn, so no entry is old and no reference is the last
			w := workers[i%3]
			w.mergeAll()
			w.set("hot", fmt.Sprint(i))
			time.Sleep(100 * time.Millisecond)
			if d.events(t) < i-25 {
				t.Fatalf("%d of %d events are stored", d.events(t), i)
			}
		}
	}, oneNode)
}

// Only records that do not coalesce fill a queue.
//
//test:long
func TestFullQueueOfOneKeyIsBackpressure(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		d := newDatabase(func(_ context.Context, name string) error {
			if name == "hot" {
				return errDatabase
			}
			return nil
		})
		w := c.worker(t, &commitTap{separate: true}, d.update(false), quiet(client.CacheOptions{Size: 2, Hard: 5 * time.Second}))
		defer w.cl.Close()
		events := 0
		var err error
		for ; err == nil && events < 2000; events++ {
			w.set("hot", fmt.Sprint(events))
			err = w.MergeAll(ctx)
		}
		if !errors.Is(err, client.ErrBackpressure) || !errors.Is(err, client.ErrNotApplied) || w.Len() != 1 {
			t.Fatalf("MergeAll = %v with %d updates left, want ErrBackpressure and 1", err, w.Len())
		}
		w.fill("other", 5)
		time.Sleep(5 * time.Second)
		if err := w.Set(ctx, "hot", record{"refused"}); !errors.Is(err, client.ErrBackpressure) {
			t.Errorf("Set after the hard timeout = %v, want ErrBackpressure", err)
		}
		d.repair()
		before := w.net.writes.Load()
		w.flush()
		if d.events(t) != events+5 {
			t.Errorf("%d of %d events are stored", d.events(t), events+5)
		}
		if writes := int(w.net.writes.Load() - before); writes > events*5/4 {
			t.Errorf("the flush took %d round trips for %d generations", writes, events)
		}
	}, oneNode)
}

func TestFullCacheMakesSetWaitAndThenFail(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		w := c.worker(t, &commitTap{}, d.update(true), quiet(client.CacheOptions{BackgroundReferences: true, Size: 4}))
		defer w.cl.Close()
		w.net.down.Store(true)
		began := time.Now()
		w.fill("k", 4)
		if time.Since(began) != 0 {
			t.Errorf("Set has waited for %v", time.Since(began))
		}
		ctx, cancel := context.WithTimeout(context.Background(), 500*time.Millisecond)
		defer cancel()
		if err := w.Set(ctx, "more", record{"refused"}); !errors.Is(err, client.ErrBackpressure) || !errors.Is(err, client.ErrNotApplied) {
			t.Errorf("Set on a full cache = %v, want ErrBackpressure", err)
		}
		w.net.down.Store(false)
		w.fill("more", 20)
		w.flush()
		if d.events(t) != 24 {
			t.Errorf("%d of 24 events are stored", d.events(t))
		}
	}, oneNode)
}

// Claims that wait only for the cluster must not fill the executor. The latency is the only thing that takes virtual
// time, so the duration of a flush counts its sequential round trips.
//
//test:long
func TestFlushToFastDatabaseClaimsWithItsMerges(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		const n, trip = 4000, 70 * time.Millisecond // as many updates as a flush has in flight
		d := newDatabase(nil)
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{BackgroundReferences: true}))
		defer w.cl.Close()
		c.Net.Latency("process", "east", trip)
		var trips time.Duration
		for _, prefix := range []string{"connect", "measure"} {
			w.fill(prefix, n)
			time.Sleep(20 * trip) // for the references
			began := time.Now()
			w.flush()
			trips = time.Since(began) / trip
		}
		const limit = 3 + 2*4 // one for the merges and two for the reports, each of which may first have to connect
		if spilled := w.net.spilled.Load(); trips > limit || spilled > 0 || d.events(t) != 2*n {
			t.Errorf("a flush took %d round trips; %d merges claimed nothing, and %d events are stored", trips, spilled, d.events(t))
		}
	}, oneNode)
}

//test:long
func TestBackgroundReferencesHideLatency(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		const n = 12_000
		c.Net.Latency("process", "east", 70*time.Millisecond)
		d := newDatabase(nil)
		w := c.worker(t, &commitTap{}, d.update(true), client.CacheOptions{BackgroundReferences: true})
		defer w.cl.Close()
		began := time.Now()
		w.fill("k", n)
		w.flush()
		rate := n / time.Since(began).Seconds()
		t.Logf("%.0f events per second in %d calls", rate, d.calls)
		if rate < 5000 || d.events(t) != n || d.calls > n/100 {
			t.Errorf("%d events are stored", d.events(t))
		}
	}, oneNode)
}

func TestExecuteMayCallItsOwnCache(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		var w *worker
		d := newDatabase(func(ctx context.Context, name string) error {
			if !strings.HasPrefix(name, "k") {
				return nil
			}
			return errors.Join(w.Set(ctx, "derived."+name, record{"derived." + name}), w.Expire(ctx, "derived."+name), w.ExpireAll(ctx))
		})
		w = c.worker(t, &commitTap{}, d.update(false), client.CacheOptions{
			Size:    4,
			OnError: func(name string, err error) { t.Errorf("%s: %v", name, err) },
		})
		defer w.cl.Close()
		began := time.Now()
		w.fill("k", 30)
		w.flush()
		w.flush()
		if d.events(t) != 60 || time.Since(began) > 5*time.Second {
			t.Errorf("%d of 60 events are stored after %v", d.events(t), time.Since(began))
		}

		var once sync.Once
		d.before = func(ctx context.Context, name string) error {
			once.Do(func() { // the new record must wait for this call
				if err := errors.Join(w.Set(ctx, name, record{"second"}), w.Expire(ctx, name)); !errors.Is(err, client.ErrPending) {
					t.Errorf("flush of the name that is being executed = %v, want ErrPending", err)
				}
			})
			return nil
		}
		w.set("own", "first")
		w.flush()
		w.flush()
		if d.events(t) != 62 || time.Since(began) > 5*time.Second {
			t.Errorf("%d of 62 events are stored after %v", d.events(t), time.Since(began))
		}
	}, oneNode)
}

// A record that kills each of its executors becomes a dead letter. Those that were claimed with it do not.
func TestRecordThatCrashesWorkersTakesNoOthersWithIt(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		for run := range 6 {
			net := &commitTap{}
			u := merging
			u.ExecuteBatch = func(ctx context.Context, records []client.Record[record]) error {
				if run > 1 && len(records) > 1 {
					t.Errorf("%d records that have seen two crashes are in one batch", len(records))
				}
				if slices.ContainsFunc(records, func(r client.Record[record]) bool { return r.Name == "k3" }) {
					net.down.Store(true)
				}
				time.Sleep(50 * time.Millisecond)
				if net.down.Load() {
					<-ctx.Done()
					return ctx.Err()
				}
				return d.executeBatch(ctx, records)
			}
			w := c.worker(t, net, u, quiet(client.CacheOptions{}))
			if run == 0 {
				w.fill("k", 10)
				w.mergeAll()
			}
			time.Sleep(8 * time.Second) // the session expires
			if run == 5 {
				if rows := w.records(""); len(rows) != 1 || rows[0].State != admin.RecordDead || d.events(t) != 9 {
					t.Errorf("%d of 9 events are stored, and these records are left: %+v", d.events(t), rows)
				}
			}
			w.cl.Close()
		}
	}, oneNode)
}

func TestCallbacksOfRestrictedUserFailBackOffAndTakeOver(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		d := newDatabase(nil)
		w := c.worker(t, &commitTap{}, d.update(false), client.CacheOptions{Prefix: "app.views."})
		defer w.cl.Close()
		session := w.do("SESSION.OPEN", 3_600_000)
		for _, resource := range []string{"app.views.left", "secret"} {
			w.do("REF.ACQUIRE", resource, "dead", "SESSION", session)
			w.do("SET", resource, `["1"]`)
		}
		w.do("SESSION.CLOSE", session)
		w.do("ACL", "SETUSER", "default", "resetkeys", "~app.*")
		c.Wait("the cache to take over", func() bool { return d.events(t) == 1 })

		r, err := w.p.Reference(ctx, "app.doc")
		if err != nil {
			t.Fatal(err)
		}
		if last, err := r.Release(ctx, func(context.Context, client.Completion) error { panic("boom") }); !last || err == nil {
			t.Errorf("Release with a callback that panics = %t, %v", last, err)
		}
		if rows := w.records(admin.RecordBackoff); len(rows) != 1 || !strings.Contains(rows[0].Error, "boom") {
			t.Errorf("records in backoff: %+v", rows)
		}
		var calls atomic.Int32
		began := time.Now()
		w.p.OnCompletion(func(string) bool { return true }, func(_ context.Context, done client.Completion) error {
			if done.Resource != "app.doc" {
				t.Errorf("the callback got %s", done.Resource)
			}
			if calls.Add(1) == 1 {
				panic("again")
			}
			return client.Permanent(errDatabase)
		})
		c.Wait("a dead letter", func() bool { return len(w.records(admin.RecordDead)) == 1 })
		if calls.Load() != 2 || time.Since(began) < 4*time.Second {
			t.Errorf("%d calls in %v, want 2 after backoffs of 1 and 3 s", calls.Load(), time.Since(began))
		}

		if r, err = w.p.Reference(ctx, "app.doc"); err != nil {
			t.Fatal(err)
		}
		if _, err := r.Release(ctx, func(context.Context, client.Completion) error {
			return client.Permanent(errDatabase)
		}); !errors.Is(err, client.ErrDeadLetter) || !errors.Is(err, errDatabase) {
			t.Errorf("Release with a permanent error = %v, want ErrDeadLetter", err)
		}
	}, oneNode)
}

func TestFlushReportsWhatAnotherWorkerDidWithItsRecords(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		w := c.worker(t, &commitTap{separate: true}, d.update(false), client.CacheOptions{})
		defer w.cl.Close()
		session, token := w.queueBehindOther(2)
		w.net.down.Store(true) // keep the worker from taking over
		other := c.Client("east-1")
		defer other.Close()
		claim := func() string {
			return fmt.Sprint(other.Do("REF.CLAIM", "phonon_a", "other", "SESSION", session.(string)).Elems[2].Int)
		}
		other.Do("REF.DONE", "phonon_a", fmt.Sprint(token))
		other.Do("REF.FAIL", "phonon_a", claim(), "rejected elsewhere", "MAXATTEMPTS", "1")
		other.Do("REF.DONE", "phonon_a", claim())
		w.net.down.Store(false)
		if err := w.ExpireAll(context.Background()); !errors.Is(err, client.ErrDeadLetter) || !strings.Contains(err.Error(), "rejected elsewhere") {
			t.Errorf("flush = %v, want the dead letter of the first generation", err)
		}
		w.flush()
	}, oneNode)
}

// A program may open a cache and a database connection for each job.
func TestClosedCacheLeavesRecordsToItsSuccessor(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		var stale atomic.Int32
		closed := newDatabase(func(context.Context, string) error { stale.Add(1); return errDatabase })
		w := c.worker(t, &commitTap{}, closed.update(false), quiet(client.CacheOptions{}))
		defer w.cl.Close()
		if err := w.Close(ctx); err != nil {
			t.Fatal(err)
		}
		d := newDatabase(nil)
		successor, err := client.NewCache(w.p, d.update(false), client.CacheOptions{})
		if err != nil {
			t.Fatal(err)
		}
		for i := range 20 {
			if i == 10 { // the last cache of a type keeps taking over
				if err := successor.Close(ctx); err != nil {
					t.Fatal(err)
				}
			}
			time.Sleep(300 * time.Millisecond)
			session, resource := w.do("SESSION.OPEN", 3_600_000), fmt.Sprint("phonon_", i)
			w.do("REF.ACQUIRE", resource, "dead", "SESSION", session)
			w.do("SET", resource, fmt.Sprintf(`["%d"]`, i))
			w.do("SESSION.CLOSE", session)
		}
		c.Wait("the takeover", func() bool { return d.events(t) == 20 })
		if stale.Load() > 0 {
			t.Errorf("the closed cache has made %d calls", stale.Load())
		}
	}, oneNode)
}
