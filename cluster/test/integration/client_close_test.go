package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"phonond/client"
)

// A short job's Close races with the takeover in its background, and may begin at any step of that.
func TestCloseStoresAllAbandonedRecordsOfAResource(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		for _, doneLag := range []time.Duration{0, 20 * time.Millisecond} {
			for delay := time.Duration(0); delay < 40*time.Millisecond; delay += 2 * time.Millisecond {
				d := slowDatabase(10 * time.Millisecond)
				abandonRecords(t, c, d, 2)
				net := &commitTap{latency: 3 * time.Millisecond, doneLag: doneLag}
				job := c.worker(t, net, d.update(false), client.CacheOptions{})
				time.Sleep(delay)
				if err := job.Close(context.Background()); err != nil || d.events(t) != 2 {
					t.Errorf("Close after %v, with REF.DONE lagging by %v, has stored %d of 2 records: %v",
						delay, doneLag, d.events(t), err)
				}
				job.waitEmpty(c)
				job.p.Close(context.Background())
				job.cl.Close()
			}
		}
	}, oneNode)
}

func TestCloseDoesNotWaitForRecordsThatArriveLater(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		const storeTime = 200 * time.Millisecond
		d := slowDatabase(storeTime)
		abandonRecords(t, c, d, 1)
		job := c.worker(t, &commitTap{}, d.update(false), client.CacheOptions{})
		defer job.cl.Close()
		c.Wait("the takeover", func() bool { return d.mostTries() == 1 })

		producer := c.worker(t, &commitTap{separate: true}, d.update(false), client.CacheOptions{})
		defer producer.cl.Close()
		closed := make(chan error, 1)
		go func() { closed <- job.Close(context.Background()) }()
		for i := 0; i < 10 && len(closed) == 0; i++ {
			time.Sleep(storeTime / 4)
			producer.set("a", fmt.Sprint("later-", i))
			producer.mergeAll()
		}
		if len(closed) == 0 {
			t.Errorf("Close is still waiting after %d records", d.events(t))
		}
		if err := <-closed; err != nil {
			t.Error(err)
		}
		job.waitEmpty(c)
	}, oneNode)
}

// abandonRecords leaves n finished records of one resource in the cluster, which no process has claimed.
func abandonRecords(t *testing.T, c *Cluster, d *database, n int) {
	w := c.worker(t, &commitTap{separate: true}, d.update(false), client.CacheOptions{})
	defer w.cl.Close()
	_, token := w.queueBehindOther(n)
	w.p.Close(context.Background())
	w.do("REF.DONE", "phonon_a", token)
}

func TestProcessCloseFlushesItsCaches(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		for name, before := range map[string]func(w *worker){
			"open":             func(*worker) {},
			"listed":           func(w *worker) { _ = maps.Collect(w.All()) },
			"failed to close":  func(w *worker) { w.Close(cancelled) },
			"session was lost": func(w *worker) { w.do("SESSION.CLOSE", w.p.ID()); <-w.p.Context().Done() },
		} {
			d := slowDatabase(100 * time.Millisecond)
			w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
			w.fill("k", 3)
			before(w)
			if err := w.p.Close(cancelled); err != nil || d.events(t) != 3 {
				t.Errorf("%s: Close has stored %d of 3 events: %v", name, d.events(t), err)
			}
			if left := maps.Collect(w.All()); len(left) > 0 {
				t.Errorf("%s: All yields %v again", name, left)
			}
			w.cl.Close()
		}
	}, oneNode)
}

func TestProcessCloseFlushesWhatExecuteAdds(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		w := c.worker(t, &commitTap{}, d.update(false), client.CacheOptions{Prefix: "second."})
		defer w.cl.Close()
		u := merging
		u.Execute = func(ctx context.Context, name string, _ client.Completion, r record) error {
			return w.Set(ctx, name, r)
		}
		first, err := client.NewCache(w.p, u, client.CacheOptions{Prefix: "first."})
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(first.Set(t.Context(), "a", record{"1"}), w.p.Close(t.Context())); err != nil || d.events(t) != 1 {
			t.Errorf("Close has stored %d of 1 events: %v", d.events(t), err)
		}
	}, oneNode)
}

func TestProcessCloseDoesNotSendSavedUpdates(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		for name, tt := range map[string]struct {
			fail func(w *worker)
			want error
		}{
			"Close fails":     {fail: func(w *worker) { w.Close(cancelled) }},
			"ExpireAll fails": {fail: func(w *worker) { w.ExpireAll(cancelled) }, want: client.ErrNotApplied},
			"session is lost": {fail: func(w *worker) { w.do("SESSION.CLOSE", w.p.ID()); <-w.p.Context().Done() }},
			"checkpoint fails": {want: client.ErrNotApplied, fail: func(w *worker) {
				w.do("ACL", "SETUSER", "default", "-ref.acquire")
				time.Sleep(4 * time.Second) // the checkpoint has taken the changes out of their entries
				w.ExpireAll(cancelled)
				w.do("ACL", "SETUSER", "default", "+ref.acquire")
			}},
		} {
			d := newDatabase(nil)
			w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
			w.fill("k", 3)
			tt.fail(w)
			saved := maps.Collect(w.All())
			if err := w.p.Close(t.Context()); !errors.Is(err, tt.want) || len(saved) != 3 || d.events(t) != 0 {
				t.Errorf("%s: %d events are saved and %d stored; Close = %v, want %v", name, len(saved), d.events(t), err, tt.want)
			}
			w.cl.Close()
		}
	}, oneNode)
}

func TestProcessCloseSendsOnlyWhatWasNotSaved(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		d := slowDatabase(6 * time.Second) // outlasts the delay of a checkpoint
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{Prefix: "first."}))
		defer w.cl.Close()
		other, err := client.NewCache(w.p, d.update(false), quiet(client.CacheOptions{Prefix: "second."}))
		if err != nil {
			t.Fatal(err)
		}
		w.set("a", "1")
		if err := other.Set(t.Context(), "b", record{"2"}); err != nil {
			t.Fatal(err)
		}
		w.ExpireAll(cancelled)
		saved := len(maps.Collect(w.All())) + len(maps.Collect(other.All()))
		w.set("late", "3")

		if err := w.p.Close(t.Context()); !errors.Is(err, client.ErrNotApplied) || saved != 2 || d.events(t) != 1 {
			t.Errorf("%d events are saved and %d stored, want 2 and 1; Close = %v", saved, d.events(t), err)
		}
		if n := w.do("EXISTS", "first.a", "second.b"); n != int64(0) {
			t.Errorf("%v saved updates are merged too", n)
		}
	}, oneNode)
}

func TestProcessCloseOutlastsALostSession(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(func(context.Context, string) error { return nil })
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
		defer w.cl.Close()
		w.fill("k", 3)
		session := w.p.Context()
		w.net.down.Store(true)
		<-session.Done()
		time.AfterFunc(3*time.Second, func() { w.net.down.Store(false) })
		if err := w.p.Close(t.Context()); err != nil || w.Len() != 0 {
			t.Errorf("Close = %v, and leaves %d updates", err, w.Len())
		}
	}, oneNode)
}

func TestProcessCloseReportsWhatRemains(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() })
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
		defer w.cl.Close()
		w.set("hung", "1")
		began := time.Now()
		if err := w.p.Close(t.Context()); !errors.Is(err, client.ErrPending) || time.Since(began) > client.DefaultTimeout+time.Second {
			t.Errorf("Close with a hung database = %v after %v, want ErrPending", err, time.Since(began))
		}

		w = c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{Prefix: "other."}))
		defer w.cl.Close()
		w.fill("k", 3)
		w.net.down.Store(true)
		began = time.Now()
		err := w.p.Close(t.Context())
		unmerged := errors.Is(err, client.ErrNotApplied) || errors.Is(err, client.ErrUnknownOutcome)
		if !unmerged || errors.Is(err, client.ErrPending) || time.Since(began) > client.DefaultTimeout+3*time.Second {
			t.Errorf("Close in an outage = %v after %v, want an error within the timeout", err, time.Since(began))
		}
		w.net.down.Store(false)
		if left := maps.Collect(w.All()); len(left) != 3 {
			t.Errorf("All yields %v, and Unknown %v; want 3 unmerged updates", left, maps.Collect(w.Unknown()))
		}
	}, oneNode)
}
