package integration

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/admin"
)

// distantProcess opens a process whose round trip to the node of a one-node cluster is rtt.
func (c *Cluster) distantProcess(t *testing.T, rtt, ttl time.Duration) (*client.Client, *client.Process) {
	t.Helper()
	host := c.Net.Host("distant", "")
	c.Net.Latency("distant", "east-1", rtt)
	cl, err := client.New(client.Config{
		Addrs: []string{addr("east-1", respPort)}, Password: password,
		Dial: func(ctx context.Context, _, addr string) (net.Conn, error) { return host.Dial(ctx, addr) },
	})
	if err != nil {
		t.Fatal(err)
	}
	p, err := cl.OpenProcess(context.Background(), client.ProcessOptions{TTL: ttl})
	if err != nil {
		t.Fatal(err)
	}
	return cl, p
}

func TestDistantProcessKeepsAShortSession(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		cl, p := c.distantProcess(t, 200*time.Millisecond, 4*time.Second)
		defer cl.Close()
		if _, err := p.Lock(context.Background(), "lock", client.LockOptions{}); err != nil {
			t.Fatal(err)
		}
		for range 3 {
			time.Sleep(10 * time.Second)
			c.Net.Reset("distant", "east-1")
		}
		if err := p.Err(); err != nil {
			t.Error(err)
		}
	}, oneNode)
}

func TestDistantWorkerMergesAHotKey(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx, d := context.Background(), newDatabase(nil)
		near := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
		defer near.cl.Close()
		cl, p := c.distantProcess(t, 200*time.Millisecond, 10*time.Second)
		defer cl.Close()
		far, err := client.NewCache(p, d.update(false), quiet(client.CacheOptions{}))
		if err != nil {
			t.Fatal(err)
		}
		var took time.Duration
		merged := make(chan error, 1)
		go func() {
			err := far.Set(ctx, "hot", record{"far"})
			if began := time.Now(); err == nil {
				err = far.MergeAll(ctx)
				took = time.Since(began)
			}
			merged <- err
		}()
		const events = 100
		for i := range events {
			near.set("hot", fmt.Sprint(i))
			near.mergeAll()
			time.Sleep(100 * time.Millisecond)
		}
		if err := <-merged; err != nil || took > 3*time.Second {
			t.Errorf("MergeAll = %v after %v, want success within 3 s", err, took)
		}
		c.Wait("all events to be stored", func() bool { return d.events(t) == events+1 })
	}, oneNode)
}

//test:long
func TestUpdatesThatFitOnlyOneByOneAreStoredSeparately(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(nil)
		var workers []*worker
		for _, letter := range []string{"a", "b"} {
			w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
			defer w.cl.Close()
			w.set("large", strings.Repeat(letter, 9<<20))
			workers = append(workers, w)
		}
		workers[0].flush()
		workers[1].flush()
		if d.events(t) != 2 {
			t.Errorf("%d of 2 events are stored", d.events(t))
		}
	}, oneNode)
}

func TestFlushesDuringAnOutageCoalesce(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		d := newDatabase(isDown)
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{}))
		defer w.cl.Close()
		const events = 100
		for i := range events {
			w.set("hot", fmt.Sprint(i))
			w.mergeAll()
		}
		if rows := w.records(""); len(rows) != 2 {
			t.Errorf("%d records wait, want 2", len(rows))
		}
		c.Wait("the first attempt to fail", func() bool { return len(w.records(admin.RecordBackoff)) == 1 })
		d.repair()
		w.flush()
		if d.events(t) != events {
			t.Errorf("%d of %d events are stored", d.events(t), events)
		}
	}, oneNode)
}

func TestExecuteGetsTheValuesOfTheFlush(t *testing.T) {
	t.Parallel()
	type tenant struct{}
	withCluster(t, func(t *testing.T, c *Cluster) {
		for want, o := range map[any]client.CacheOptions{"shop": {}, nil: {ExecuteTimeout: time.Minute}} {
			d := newDatabase(func(ctx context.Context, _ string) error {
				if got := ctx.Value(tenant{}); got != want {
					t.Errorf("the value is %v, want %v", got, want)
				}
				return nil
			})
			w := c.worker(t, &commitTap{}, d.update(false), quiet(o))
			w.fill("k", 20)
			ctx := context.WithValue(context.Background(), tenant{}, "shop")
			if err := w.Close(ctx); err != nil || d.events(t) != 20 {
				t.Errorf("Close = %v with %d of 20 events stored", err, d.events(t))
			}
			w.cl.Close()
		}
	}, oneNode)
}

func TestAttemptCountsIfItsWorkerShutsDown(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		called := make(chan struct{})
		d := newDatabase(func(ctx context.Context, _ string) error {
			close(called)
			<-ctx.Done()
			return ctx.Err()
		})
		w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{MaxAttempts: 1}))
		defer w.cl.Close()
		w.fill("k", 1)
		w.mergeAll()
		<-called
		if err := w.p.Close(context.Background()); err != nil {
			t.Fatal(err)
		}
		if rows := w.records(""); len(rows) != 1 || rows[0].Crashes != 1 || rows[0].State != admin.RecordReady {
			t.Errorf("records %+v, want one that is ready after a crash", rows)
		}
	}, oneNode)
}

func TestNamesThatEndLikeAuxiliaryKeysAreStored(t *testing.T) {
	t.Parallel()
	withSpreadKeys(t, func(t *testing.T, c *Cluster) {
		for _, background := range []bool{false, true} {
			d := newDatabase(nil)
			w := c.worker(t, &commitTap{}, d.update(false), quiet(client.CacheOptions{BackgroundReferences: background}))
			var names []string
			for i := range 8 {
				names = append(names, fmt.Sprint(i, "/yarn.lock"), fmt.Sprint(i, ".completions"))
			}
			for _, name := range names {
				w.set(name, name)
			}
			w.flush()
			for _, name := range names {
				if len(d.stored[name]) != 1 {
					t.Errorf("%s is stored %d times, want once", name, len(d.stored[name]))
				}
			}
			w.cl.Close()
		}
	}, Region{"east", 1}, Region{"west", 1})
}
