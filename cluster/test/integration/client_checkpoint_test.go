package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"phonond/client"
)

const safeWithin = 5 * time.Second

func (d *database) writes() (n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, tries := range d.tries {
		n += tries
	}
	return n
}

func TestCheckpointsMakeChangesSafeWithoutStoringThem(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
		defer w.cl.Close()
		var want record
		for i := range 20 {
			want = append(want, fmt.Sprint(i))
			w.set("a", want[i])
			time.Sleep(700 * time.Millisecond)
			if got, _ := w.Get("a"); !slices.Equal(got, want) || w.UnmergedAge() > safeWithin {
				t.Fatalf("Get = %v with changes of %v ago unmerged, want %v", got, w.UnmergedAge(), want)
			}
		}
		time.Sleep(safeWithin)
		if left := maps.Collect(w.All()); d.writes() > 0 || w.UnmergedAge() > 0 || len(left) > 0 {
			t.Errorf("%d writes, and %v is unmerged, want neither", d.writes(), left)
		}

		w.net.down.Store(true) // as if it were killed
		next := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
		defer next.cl.Close()
		c.Wait("the takeover", func() bool { return d.events(t) == len(want) })
	}, oneNode)
}

func TestCheckpointsCostNoWrites(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{Hard: 10 * time.Second}))
		defer w.cl.Close()
		for i := range 280 {
			w.set("a", fmt.Sprint(i))
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(time.Second / 2)
		w.flush()
		if d.events(t) != 280 || d.writes() != 3 {
			t.Errorf("%d events in %d writes, want 280 in one per hard timeout", d.events(t), d.writes())
		}

		w.set("b", "merged by a checkpoint")
		time.Sleep(safeWithin)
		w.flush()
		if d.events(t) != 281 || d.writes() != 4 || w.do("DBSIZE") != int64(0) {
			t.Errorf("%d events in %d writes, want 281 in 4, and no key", d.events(t), d.writes())
		}
	}, oneNode)
}

func TestCheckpointLeavesAnUpdateThatCannotJoinToItsFlush(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
		defer w.cl.Close()
		w.do("SET", "phonon_a", "undecodable")
		w.set("a", "1")
		time.Sleep(2 * safeWithin)
		w.set("a", "2")
		if left := maps.Collect(w.All()); w.do("GET", "phonon_a") != "undecodable" || !slices.Equal(left["a"], record{"1", "2"}) {
			t.Errorf("%v is unmerged, want both changes, and the record untouched", left)
		}
		if err := w.MergeAll(t.Context()); err != nil {
			t.Error(err)
		}
		c.Wait("both changes to be stored", func() bool { return d.events(t) == 2 })
	}, oneNode)
}

func TestPopReportsWhatACheckpointHasMerged(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
		defer w.cl.Close()
		w.set("a", "merged")
		time.Sleep(safeWithin)
		w.set("a", "popped")
		got, ok, err := w.Pop(t.Context(), "a")
		if !slices.Equal(got, record{"popped"}) || !ok || !errors.Is(err, client.ErrPartlyMerged) || d.events(t) != 1 {
			t.Errorf("Pop = %v, %t, %v with %d events stored", got, ok, err, d.events(t))
		}
	}, oneNode)
}

// TestCacheSurvivesOutagesAtAnyMoment cuts a worker off for longer than its TTL, mostly in the middle of a merge. Half
// of the programs then move their updates to a new cache, as they had to in 0.7.0.
func TestCacheSurvivesOutagesAtAnyMoment(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		for seed := range uint64(8) {
			rnd, moves := rand.New(rand.NewPCG(seed, 0)), seed%2 == 0
			d := newDatabase(nil)
			o := client.CacheOptions{
				Prefix: fmt.Sprint(seed, "."), BackgroundReferences: true, Hard: 7 * time.Second, OnError: func(string, error) {},
			}
			w := c.worker(t, &commitTap{}, d.update(true), o)
			events := 0
			work := func(d time.Duration) {
				for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(300 * time.Millisecond) {
					began := time.Now()
					w.set(fmt.Sprint(rnd.IntN(3)), fmt.Sprint(events))
					if events++; time.Since(began) > 0 {
						t.Errorf("Set has waited for %v", time.Since(began))
					}
				}
			}
			for range 3 {
				work(time.Duration(rnd.IntN(7000)) * time.Millisecond)
				net, delivered := w.net, rnd.IntN(2) == 0
				net.onCommit(func(send func()) bool {
					if delivered {
						send()
					}
					net.down.Store(true)
					return false
				})
				work(12 * time.Second)
				if !errors.Is(w.p.Err(), client.ErrSessionLost) {
					t.Fatalf("Err = %v in the outage, want ErrSessionLost", w.p.Err())
				}
				net.down.Store(false)
				work(time.Duration(rnd.IntN(4000)) * time.Millisecond)
				if moves {
					old := w
					defer old.cl.Close()
					w = c.worker(t, &commitTap{}, d.update(true), o)
					for name, update := range old.All() {
						w.set(name, update...)
					}
					if err := old.Set(t.Context(), "late", record{"late"}); !errors.Is(err, client.ErrSessionLost) {
						t.Errorf("Set = %v after the updates were handed over, want ErrSessionLost", err)
					}
				}
			}
			if err := w.Close(t.Context()); err != nil {
				t.Error(err)
			}
			c.Wait("all events to be stored", func() bool { return d.events(t) == events })
			w.cl.Close()
		}
	}, oneNode)
}

func TestErrorsInAnOutageDoNotCallUnmergedUpdatesSafe(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{Size: 2}))
		defer w.cl.Close()
		w.set("idle", "1")
		w.set("busy", "2")
		time.Sleep(safeWithin)
		w.net.down.Store(true)
		w.set("busy", "3")
		for _, err := range []error{w.Set(t.Context(), "new", record{"4"}), w.ExpireAll(t.Context())} {
			if errors.Is(err, client.ErrPending) || !errors.Is(err, client.ErrNotApplied) && !errors.Is(err, client.ErrUnknownOutcome) {
				t.Errorf("got %v, want an error that does not match ErrPending", err)
			}
		}

		// A program that has not watched for the loss can list its updates, and go on.
		w.net.down.Store(false)
		for range w.All() {
		}
		w.set("busy", "4")
		w.flush()
		c.Wait("all events to be stored", func() bool { return d.events(t) == 4 })
	}, oneNode)
}

func TestFlushFailsForAChangeBehindAnUnfinishedRelease(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		o := client.CacheOptions{BackgroundReferences: true, Soft: 2 * safeWithin, OnError: func(string, error) {}}
		w := c.worker(t, &commitTap{}, d.update(false), o)
		defer w.cl.Close()
		w.set("a", "merged by a checkpoint")
		time.Sleep(o.Soft - time.Second)
		w.net.down.Store(true)
		time.Sleep(3 * time.Second)
		w.set("a", "only in memory")
		for name, flush := range map[string]func(context.Context) error{"MergeAll": w.MergeAll, "ExpireAll": w.ExpireAll} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if err := flush(ctx); !errors.Is(err, client.ErrNotApplied) || errors.Is(err, client.ErrPending) {
				t.Errorf("%s = %v, want only ErrNotApplied", name, err)
			}
			cancel()
		}
		w.net.down.Store(false)
		c.Wait("both changes to be stored", func() bool { return d.events(t) == 2 })
	}, oneNode)
}

func TestCheckpointsAcquireARemovedReferenceAgain(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
		defer w.cl.Close()
		for i := range 30 {
			if w.set("a", fmt.Sprint(i)); i == 5 {
				w.do("DEL", "phonon_phonon_a.nodelist")
			}
			time.Sleep(time.Second)
		}
		if w.flush(); d.events(t) != 30 || d.writes() > 2 {
			t.Errorf("%d events in %d writes, want 30 in at most 2", d.events(t), d.writes())
		}
	}, oneNode)
}

func TestLockThatIsLostWithItsSessionKeepsItsDelay(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		cl, p := c.openProcess(client.ProcessOptions{TTL: 3 * time.Second})
		defer cl.Close()
		l, err := p.Lock(t.Context(), "a", client.LockOptions{Delay: time.Minute})
		mustSucceed(t, err)
		node := c.Names()[0]
		c.Crash(node)
		<-l.Context().Done()
		lost := time.Now()
		c.Start(node) // which restarts the TTL of the old session
		if _, err := p.Lock(t.Context(), "a", client.LockOptions{}); err != nil || time.Since(lost) < time.Minute {
			t.Errorf("Lock = %v only %v after the loss", err, time.Since(lost))
		}
	}, oneNode)
}

func TestProcessOutlivesItsSession(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx, net, losses := t.Context(), &commitTap{}, make(chan error, 9)
		cl, p, err := c.processOver(net.wrap, client.ProcessOptions{TTL: 3 * time.Second, OnLost: func(err error) { losses <- err }})
		mustSucceed(t, err)
		defer cl.Close()
		for range 2 {
			old, err := p.Lock(ctx, "a", client.LockOptions{})
			mustSucceed(t, err)
			net.down.Store(true)
			if err := <-losses; !errors.Is(err, client.ErrSessionLost) || old.Context().Err() == nil {
				t.Fatalf("OnLost got %v, and the lock's context has %v", err, old.Context().Err())
			}
			net.down.Store(false)

			again, err := p.Lock(ctx, "a", client.LockOptions{})
			mustSucceed(t, err)
			if !errors.Is(p.Err(), client.ErrSessionLost) || again.Token() <= old.Token() {
				t.Errorf("Err = %v while the program has not released its lost lock", p.Err())
			}
			if err := old.Unlock(ctx); !errors.Is(err, client.ErrSessionLost) || p.Err() != nil {
				t.Errorf("Unlock = %v, and then Err = %v, want ErrSessionLost and nil", err, p.Err())
			}
			mustSucceed(t, again.Unlock(ctx))
		}
	}, oneNode)
}

func TestElectionGoesOnThroughOutages(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx, cancel := context.WithCancel(t.Context())
		net := &commitTap{}
		cl, p, err := c.processOver(net.wrap, client.ProcessOptions{TTL: 3 * time.Second})
		mustSucceed(t, err)
		defer cl.Close()
		watcherClient, watcher := c.openProcess(client.ProcessOptions{})
		defer watcherClient.Close()

		leaders, ended := make(chan string), make(chan error, 2)
		go func() {
			for leader, err := range watcher.Election("e", "").Observe(ctx) {
				if err != nil {
					ended <- err
					return
				}
				leaders <- leader
			}
		}()
		expect := func(want string, within time.Duration) {
			t.Helper()
			began := time.Now()
			if got := <-leaders; got != want || time.Since(began) > within {
				t.Fatalf("observed %q after %v, want %q within %v", got, time.Since(began), want, within)
			}
		}
		expect("", time.Second)
		go func() {
			ended <- p.Election("e", "me").Campaign(ctx, func(ctx context.Context, _ *client.Lock) error {
				<-ctx.Done()
				return ctx.Err()
			})
		}()
		expect("me", time.Second)
		for range 3 {
			net.down.Store(true)
			expect("", 4*time.Second)
			time.Sleep(time.Minute)
			net.down.Store(false)
			expect("me", 4*time.Second)
		}
		go func() { <-leaders }()
		cancel()
		for range 2 {
			if err := <-ended; !errors.Is(err, context.Canceled) {
				t.Errorf("got %v, want the error of the context", err)
			}
		}
		close(leaders)
	}, oneNode)
}
