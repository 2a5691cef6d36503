package integration

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client"
)

// commitTap is a client's network that intercepts the request that commits a merge.
type commitTap struct {
	separate bool          // if true, records do not coalesce
	latency  time.Duration // delays each write
	doneLag  time.Duration // delays the reply to REF.DONE
	down     atomic.Bool   // while true, no request reaches a node
	writes   atomic.Int64  // number of writes to the network: one per request or pipeline
	spilled  atomic.Int64  // number of merges that leave their record to a later REF.CLAIM
	// next is called once, for the next commit. send delivers the request. If next returns false, the
	// client gets no reply.
	next atomic.Pointer[func(send func()) (reply bool)]
}

type tapConn struct {
	net.Conn
	t *commitTap
}

func (t *commitTap) wrap(conn net.Conn) (net.Conn, error) { return tapConn{conn, t}, nil }

func (t *commitTap) onCommit(f func(send func()) (reply bool)) { t.next.Store(&f) }

func (c tapConn) Write(b []byte) (int, error) {
	if c.t.down.Load() {
		c.Close()
		return 0, errDead
	}
	time.Sleep(c.t.latency)
	c.t.writes.Add(1)
	c.t.spilled.Add(int64(bytes.Count(b, []byte("NOCLAIM"))))
	n := len(b)
	if c.t.separate {
		b = withoutCoalesce(b)
	}
	if bytes.Contains(b, []byte("REF.MERGE")) {
		if f := c.t.next.Swap(nil); f != nil {
			if (*f)(func() { c.Conn.Write(b); time.Sleep(500 * time.Millisecond) }) {
				return n, nil
			}
			c.Close()
			return 0, errDead
		}
	}
	if bytes.Contains(b, []byte("REF.DONE")) {
		defer time.Sleep(c.t.doneLag)
	}
	if _, err := c.Conn.Write(b); err != nil {
		return 0, err
	}
	return n, nil
}

var coalescingMerge = regexp.MustCompile(`(?s)\*(\d+)(\r\n\$9\r\nREF\.MERGE\r\n.*?)\$8\r\nCOALESCE\r\n`)

// withoutCoalesce removes the last argument from the merges in a pipeline.
func withoutCoalesce(pipeline []byte) []byte {
	return coalescingMerge.ReplaceAllFunc(pipeline, func(merge []byte) []byte {
		parts := coalescingMerge.FindSubmatch(merge)
		args, _ := strconv.Atoi(string(parts[1]))
		return fmt.Appendf(nil, "*%d%s", args-1, parts[2])
	})
}

// worker is a client process with a cache.
type worker struct {
	*client.Cache[record]
	t   *testing.T
	cl  *client.Client
	p   *client.Process
	net *commitTap
}

func (c *Cluster) worker(t *testing.T, net *commitTap, u client.Update[record], o client.CacheOptions) *worker {
	t.Helper()
	cl, p, err := c.processOver(net.wrap, client.ProcessOptions{TTL: 4 * time.Second})
	if err != nil {
		t.Fatal(err)
	}
	cache, err := client.NewCache(p, u, o)
	if err != nil {
		t.Fatal(err)
	}
	return &worker{cache, t, cl, p, net}
}

func (w *worker) set(name string, events ...string) {
	w.t.Helper()
	if err := w.Set(context.Background(), name, events); err != nil {
		w.t.Fatal(err)
	}
}

func (w *worker) do(args ...any) any {
	w.t.Helper()
	v, err := w.cl.Do(context.Background(), args...)
	if err != nil {
		w.t.Errorf("%v: %v", args, err)
	}
	return v
}

func (w *worker) flush() {
	w.t.Helper()
	if err := w.ExpireAll(context.Background()); err != nil {
		w.t.Errorf("unexpected flush result: %v", err)
	}
}

func (w *worker) waitEmpty(c *Cluster) {
	w.t.Helper()
	c.Wait("all records to be stored", func() bool { return w.do("DBSIZE") == int64(0) })
}

func newStore() (*store, client.Update[record]) {
	s := &store{generation: map[string]uint64{}, stored: map[string][]uint64{}, ids: map[string]int{}}
	u := merging
	u.Execute = s.execute
	return s, u
}

// TestCacheFlushAppliesEachUpdateOnceUnderFaults flushes a cache under every combination of a lost request, a lost reference
// to the record and other holders of it. Updates that the cache gives back are passed to another cache.
func TestCacheFlushAppliesEachUpdateOnceUnderFaults(t *testing.T) {
	t.Parallel()
	transports := map[string]func(send, fault func()) bool{
		"fault, then delivered":  func(send, fault func()) bool { fault(); send(); return true },
		"delivered, then fault":  func(send, fault func()) bool { send(); fault(); return true },
		"request lost":           func(_, fault func()) bool { fault(); return false },
		"reply lost":             func(send, fault func()) bool { send(); fault(); return false },
		"fault, then reply lost": func(send, fault func()) bool { fault(); send(); return false },
	}
	withCluster(t, func(t *testing.T, c *Cluster) {
		s, u := newStore()
		other := c.worker(t, &commitTap{}, u, client.CacheOptions{})
		defer other.cl.Close()
		faults := map[string]func(w *worker, name string){
			"none":              func(*worker, string) {},
			"session ends":      func(w *worker, _ string) { other.do("SESSION.CLOSE", w.p.ID()) },
			"node list deleted": func(_ *worker, name string) { other.do("DEL", "phonon_phonon_"+name+".nodelist") },
		}
		want := map[string]int{}
		for how, transport := range transports {
			for what, fault := range faults {
				for _, shared := range []bool{false, true} {
					name := fmt.Sprintf("%s/%s/shared=%t", how, what, shared)
					w := c.worker(t, &commitTap{}, u, client.CacheOptions{})
					w.set(name, name)
					want[name] = 1
					if shared {
						other.set(name, name+"/other")
						want[name+"/other"] = 1
					}
					w.net.onCommit(func(send func()) bool { return transport(send, func() { fault(w, name) }) })
					if err := w.Close(context.Background()); err != nil && what != "session ends" || w.net.next.Load() != nil {
						t.Errorf("%s: %v; the fault was injected: %t", name, err, w.net.next.Load() == nil)
					}
					for name, r := range w.All() {
						other.set(name, r...)
					}
					w.p.Close(context.Background())
					w.cl.Close()
					other.flush()
				}
			}
		}
		other.waitEmpty(c)
		for event := range want {
			if n := s.ids[event]; n != 1 {
				t.Errorf("%s: stored %d times, want 1", event, n)
			}
		}
	}, twoByTwo...)
}

// TestCacheReportsFlushOutcomeAfterLostReplyAndOutage makes all nodes unreachable after a REF.MERGE. The client learns the
// outcome if the server still remembers the merge, and otherwise reports it as unknown.
//
//test:long
func TestCacheReportsFlushOutcomeAfterLostReplyAndOutage(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		for _, tt := range []struct {
			outage    time.Duration
			delivered bool
			unknown   int
		}{
			{outage: time.Minute, delivered: true},
			{outage: time.Minute},
			{outage: 11 * time.Minute, delivered: true, unknown: 1},
		} {
			s, u := newStore()
			w := c.worker(t, &commitTap{}, u, client.CacheOptions{OnError: func(string, error) {}})
			w.set("a", "event")
			w.net.onCommit(func(send func()) bool {
				if tt.delivered {
					send()
				}
				w.net.down.Store(true)
				return false
			})
			if err := w.ExpireAll(context.Background()); !errors.Is(err, client.ErrUnknownOutcome) || errors.Is(err, client.ErrNotApplied) {
				t.Errorf("%+v: ExpireAll = %v, want ErrUnknownOutcome", tt, err)
			}
			if all, unknown := len(maps.Collect(w.All())), len(maps.Collect(w.Unknown())); all != 0 || unknown != 1 {
				t.Errorf("%+v: during the outage, %d updates are unmerged and %d unknown; want 0 and 1", tt, all, unknown)
			}
			time.Sleep(tt.outage)
			w.net.down.Store(false)
			c.Wait("the client to reconnect", func() bool { return w.cl.Redis().Set(context.Background(), "k", 1, 0).Err() == nil })
			w.do("DEL", "k")
			c.Wait("the cache to repeat the merge", func() bool { return w.Len() == 0 })
			w.waitEmpty(c)
			if all, unknown := len(maps.Collect(w.All())), len(maps.Collect(w.Unknown())); all != 0 || unknown != tt.unknown {
				t.Errorf("%+v: after the outage, %d updates are unmerged and %d have an unknown outcome", tt, all, unknown)
			}
			if n := (&database{store: s}).events(t); n != 1 {
				t.Errorf("%+v: %d events are stored, want 1", tt, n)
			}
			w.cl.Close()
		}
	}, twoByTwo...)
}

func TestCancelledCacheFlushLosesNoUpdates(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		stored := &recorder{}
		w := c.worker(t, &commitTap{}, stored.update(), client.CacheOptions{})
		defer w.cl.Close()
		w.set("a", "1")
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		if err := w.ExpireAll(ctx); !errors.Is(err, context.Canceled) || !errors.Is(err, client.ErrNotApplied) || errors.Is(err, client.ErrUnknownOutcome) {
			t.Errorf("ExpireAll cancelled before it started = %v, want Canceled and ErrNotApplied", err)
		}
		w.set("a", "2")

		ctx, cancel = context.WithCancel(context.Background())
		w.net.onCommit(func(send func()) bool { cancel(); time.Sleep(time.Second); send(); return true })
		if err := w.ExpireAll(ctx); !errors.Is(err, context.Canceled) || !errors.Is(err, client.ErrUnknownOutcome) {
			t.Errorf("ExpireAll cancelled during the merge = %v, want Canceled and ErrUnknownOutcome", err)
		}
		w.set("a", "3") // the merge of this update overtakes the cancelled merge
		time.Sleep(2 * time.Second)
		w.flush()
		if got := stored.got(); got != "a:1+2 a:3" {
			t.Errorf("stored %q, want a:1+2 a:3", got)
		}
	}, twoByTwo...)
}

//test:long
func TestCacheFlushIsPipelined(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		const entries = 1500
		s, u := newStore()
		var workers []*worker
		for i := range 2 {
			w := c.worker(t, &commitTap{}, u, client.CacheOptions{Soft: time.Hour, Hard: time.Hour})
			defer w.cl.Close()
			var setting sync.WaitGroup
			for part := range 10 {
				setting.Go(func() {
					for n := part; n < entries; n += 10 {
						w.set(fmt.Sprint(n), fmt.Sprint(i, "-", n))
					}
				})
			}
			setting.Wait()
			workers = append(workers, w)
		}
		for _, w := range workers {
			before := w.net.writes.Load()
			w.flush()
			if w.net.writes.Load()-before > entries/50 {
				t.Errorf("the flush took %d network writes for %d entries, want them pipelined", w.net.writes.Load()-before, entries)
			}
		}
		if len(s.ids) != 2*entries || len(s.stored) != entries || workers[0].do("DBSIZE") != int64(0) {
			t.Errorf("%d events in %d records are stored, %v keys are left", len(s.ids), len(s.stored), workers[0].do("DBSIZE"))
		}
	}, twoByTwo...)
}

// TestCacheFlushDoesNotHangBehindAnotherProcess queues a flush behind another process that is storing the same
// record. The flush must return both if that process stores the new value too, and if it hangs.
func TestCacheFlushDoesNotHangBehindAnotherProcess(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		stored := &recorder{}
		w := c.worker(t, &commitTap{}, stored.update(), client.CacheOptions{})
		defer w.cl.Close()
		session := w.do("SESSION.OPEN", 3_600_000)
		block := func(owner string) (token any) {
			w.do("REF.ACQUIRE", "phonon_a", owner, "SESSION", session)
			return w.do("REF.RELEASE", "phonon_a", owner).([]any)[4]
		}

		token := block("first")
		w.set("a", "1")
		time.AfterFunc(time.Second, func() { // act as the other process finishing, in one transaction so that the cache cannot interleave
			pipe := w.cl.Redis().TxPipeline()
			pipe.Do(context.Background(), "REF.DONE", "phonon_a", token)
			pipe.Del(context.Background(), "phonon_phonon_a.completions")
			pipe.Exec(context.Background())
		})
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Minute)
		defer cancel()
		if err := w.ExpireAll(ctx); err != nil {
			t.Errorf("ExpireAll after another process executed the record = %v, want nil", err)
		}

		token = block("second")
		w.set("a", "2")
		if err := w.ExpireAll(ctx); !errors.Is(err, client.ErrPending) || ctx.Err() != nil {
			t.Errorf("ExpireAll behind a hung executor = %v, want ErrPending", err)
		}
		w.do("REF.DONE", "phonon_a", token)
		w.flush()
		if stored.got() != "a:2" {
			t.Error("the next flush has not stored the record")
		}
	}, twoByTwo...)
}

func TestCacheIgnoresRecordsOfOtherTypes(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		stored := &recorder{}
		w := c.worker(t, &commitTap{}, stored.update(), client.CacheOptions{})
		defer w.cl.Close()
		session := w.do("SESSION.OPEN", 3_600_000)
		w.do("REF.ACQUIRE", "phonon_Update.test.1", "python", "SESSION", session)
		w.do("SET", "phonon_Update.test.1", `["of a released Python package"]`)
		w.do("REF.ACQUIRE", "phonon_released", "go", "SESSION", session)
		w.do("SET", "phonon_released", `["of a released Go client"]`)
		w.do("SESSION.CLOSE", session)
		c.Wait("the untyped record to be stored", func() bool { return w.do("EXISTS", "phonon_phonon_released.completions") == int64(0) })

		type clicks []string
		cl, p := c.openProcess(client.ProcessOptions{})
		defer cl.Close()
		broken := errors.New("the database is down")
		other, err := client.NewCache(p, client.Update[clicks]{
			Merge:   func(a, b clicks) clicks { return slices.Concat(a, b) },
			Execute: func(context.Context, string, client.Completion, clicks) error { return broken },
		}, client.CacheOptions{Soft: time.Hour, OnError: func(string, error) {}})
		if err != nil {
			t.Fatal(err)
		}
		w.set("both", "view")
		if err := errors.Join(other.Set(ctx, "left", clicks{"1"}), other.Set(ctx, "both", clicks{"2"}), other.Close(ctx)); !errors.Is(err, broken) {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		if got := stored.got(); got != "released:of a released Go client" {
			t.Errorf("executed %q, want only the older Go client's record", got)
		}
		if err := w.Expire(ctx, "both"); !errors.Is(err, client.ErrRecord) || w.Len() != 1 {
			t.Errorf("merging into a record of another type: %v; %d updates are left", err, w.Len())
		}
	}, twoByTwo...)
}

func TestCacheReturnsUnstorableUpdatesToCaller(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		stored := &recorder{}
		w := c.worker(t, &commitTap{}, stored.update(), client.CacheOptions{Size: 3})
		defer w.cl.Close()
		if err := w.Set(ctx, "a", record{"\xff"}); !errors.Is(err, client.ErrRecord) || w.Len() != 0 {
			t.Errorf("Set of invalid UTF-8 = %v, want ErrRecord", err)
		}
		w.set("large", strings.Repeat("x", 16<<20))
		w.set("small", "1")
		if err := w.ExpireAll(ctx); !errors.Is(err, client.ErrRecord) || !strings.Contains(err.Error(), "resp.max_bulk") {
			t.Errorf("ExpireAll with an oversized record = %v, want ErrRecord", err)
		}
		if left := slices.Collect(maps.Keys(maps.Collect(w.All()))); !slices.Equal(left, []string{"large"}) || stored.got() != "small:1" {
			t.Errorf("remaining updates = %q, want only large", left)
		}
		w.set("b", "2")
		w.set("c", "3")
		w.set("d", "4")
		if _, ok := w.Get("large"); !ok {
			t.Error("an eviction has dropped the oversized record")
		}
	}, twoByTwo...)
}

func TestCacheExpireAllWaitsForRunningStoreCallbacks(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		for _, background := range []bool{true, false} {
			began, u := make(chan struct{}), merging
			var stored atomic.Bool
			u.Execute = func(context.Context, string, client.Completion, record) error {
				close(began)
				time.Sleep(5 * time.Second)
				stored.Store(true)
				return nil
			}
			w := c.worker(t, &commitTap{}, u, client.CacheOptions{Soft: time.Second})
			w.set("a", "1")
			var other sync.WaitGroup
			if !background {
				other.Go(w.flush)
			}
			<-began
			w.flush()
			if !stored.Load() {
				t.Errorf("background %t: ExpireAll has returned during the execution", background)
			}
			other.Wait()
			w.cl.Close()
		}
	}, twoByTwo...)
}

func TestReleaseWithoutCallbackKeepsDataForNextCallback(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		cl, p := c.openProcess(client.ProcessOptions{})
		defer cl.Close()
		var payloads []string
		for i := range 6 {
			r, err := p.Reference(ctx, "doc")
			if err != nil {
				t.Fatal(err)
			}
			cl.Redis().Append(ctx, "doc", fmt.Sprint(i))
			var complete client.Complete
			if i == 5 {
				complete = func(_ context.Context, done client.Completion) error {
					payloads = append(payloads, string(done.Payload))
					return nil
				}
			}
			if last, err := r.Release(ctx, complete); !last || err != nil {
				t.Fatal(last, err)
			}
		}
		if !slices.Equal(payloads, []string{"012345"}) {
			t.Errorf("the callback got %q, want 012345", payloads)
		}
	}, twoByTwo...)
}

func TestCleanupCallbackIsRetriedAfterSessionLoss(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx := context.Background()
		cl, p := c.openProcess(client.ProcessOptions{TTL: 2 * time.Second})
		defer cl.Close()
		var calls atomic.Int32
		p.OnCompletion(func(string) bool { return true }, func(ctx context.Context, _ client.Completion) error {
			if calls.Add(1) == 1 {
				cl.Do(ctx, "SESSION.CLOSE", p.ID())
				<-ctx.Done()
			}
			return ctx.Err()
		})
		session, _ := cl.Do(ctx, "SESSION.OPEN", 1000)
		cl.Do(ctx, "REF.ACQUIRE", "doc", "dead", "SESSION", session)
		c.Wait("the completion to be done", func() bool { return cl.Redis().DBSize(ctx).Val() == 0 })
		if calls.Load() != 2 || p.Err() != nil {
			t.Errorf("%d callback calls, process error %v; want 2, nil", calls.Load(), p.Err())
		}
	}, twoByTwo...)
}

func TestCacheIteratorYieldsEveryUpdateDuringFlush(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		_, u := newStore()
		w := c.worker(t, &commitTap{}, u, client.CacheOptions{OnError: func(string, error) {}})
		defer w.cl.Close()
		for i := range 100 {
			w.set(fmt.Sprint(i), "event")
		}
		w.do("SESSION.CLOSE", w.p.ID())
		<-w.p.Context().Done()
		var closing sync.WaitGroup
		defer closing.Wait()
		for range 200 {
			closing.Go(func() { w.Close(context.Background()) })
			if n := len(maps.Collect(w.All())); n != 100 {
				t.Fatalf("All yields %d of 100 updates", n)
			}
		}
	}, twoByTwo...)
}

func TestFlushAfterAPanicStoresAllRecords(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		s, u := newStore()
		var once sync.Once
		u.Merge = func(before, from record) record {
			once.Do(func() { panic("in the program's merge") })
			return slices.Concat(before, from)
		}
		w := c.worker(t, &commitTap{}, u, client.CacheOptions{})
		defer w.cl.Close()
		w.do("SET", "phonon_0", `["stored"]`)
		for i := range 10 {
			w.set(fmt.Sprint(i), fmt.Sprint(i))
		}
		if err := w.ExpireAll(context.Background()); !errors.Is(err, client.ErrRecord) || !strings.Contains(err.Error(), "panic: in the program's merge") {
			t.Errorf("flush = %v, want the panic as an error", err)
		}
		w.flush()
		if len(s.ids) != 11 {
			t.Errorf("stored updates = %v, want 11", s.ids)
		}
	}, twoByTwo...)
}

func TestCacheFlushSucceedsAfterUnencodableUpdateIsPopped(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		stored, tooLong := &recorder{}, errors.New("too long")
		u := stored.update()
		u.Decode = func(b []byte) (record, error) { return strings.Fields(string(b)), nil }
		u.Encode = func(r record) ([]byte, error) {
			if len(r) > 1 {
				return nil, tooLong
			}
			return []byte(r[0]), nil
		}
		w := c.worker(t, &commitTap{}, u, client.CacheOptions{})
		defer w.cl.Close()
		w.do("SET", "phonon_a", "1")
		w.set("a", "2")
		if err := w.ExpireAll(context.Background()); !errors.Is(err, tooLong) {
			t.Errorf("unexpected flush result: %v", err)
		}
		update, ok, err := w.Pop(context.Background(), "a")
		if !ok || err != nil {
			t.Fatal(ok, err)
		}
		w.set("a", update...)
		w.flush()
		if stored.got() != "a:1 a:2" {
			t.Error("the record and the update are not stored one after the other")
		}
	}, twoByTwo...)
}

func TestUnmergeableUpdateStopsOnlyItsOwnName(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		ctx, d := context.Background(), newDatabase(nil)
		u := d.update(false)
		u.Encode = func(r record) ([]byte, error) {
			if strings.HasPrefix(r[0], "bad") {
				return nil, errors.New("cannot encode")
			}
			return []byte(strings.Join(r, " ")), nil
		}
		u.Decode = func(b []byte) (record, error) { return strings.Fields(string(b)), nil }
		w := c.worker(t, &commitTap{}, u, quiet(client.CacheOptions{Size: 2, Hard: 5 * time.Second}))
		defer w.cl.Close()
		w.set("bad0", "bad0")
		w.fill("k", 10)

		w.set("bad1", "bad1")
		if err := w.Set(ctx, "good", record{"refused"}); !errors.Is(err, client.ErrBackpressure) || errors.Is(err, client.ErrRecord) {
			t.Errorf("Set of a valid update in a full cache = %v, want ErrBackpressure without ErrRecord", err)
		}
		time.Sleep(5 * time.Second)
		if err := w.Set(ctx, "bad0", record{"refused"}); !errors.Is(err, client.ErrRecord) || !errors.Is(err, client.ErrNotApplied) {
			t.Errorf("Set after the hard timeout = %v, want ErrRecord", err)
		}
		if d.events(t) != 10 {
			t.Errorf("%d of 10 events are stored", d.events(t))
		}
	}, oneNode)
}

func TestMergeAndReadersMayModifyTheirValues(t *testing.T) {
	t.Parallel()
	withCluster(t, func(t *testing.T, c *Cluster) {
		type counts = map[string]int
		var stored atomic.Int64
		var beforeMerge func()
		cl, p := c.openProcess(client.ProcessOptions{})
		defer cl.Close()
		open := func() *client.Cache[counts] {
			cache, err := client.NewCache(p, client.Update[counts]{
				Merge: func(before, from counts) counts {
					if f := beforeMerge; f != nil {
						beforeMerge = nil
						f()
					}
					from["n"] += before["n"]
					return from
				},
				Execute: func(_ context.Context, _ string, _ client.Completion, r counts) error {
					stored.Add(int64(r["n"]))
					return nil
				},
			}, client.CacheOptions{})
			if err != nil {
				t.Fatal(err)
			}
			return cache
		}
		ctx, first, rival, last := t.Context(), open(), open(), open()
		err := errors.Join(first.Set(ctx, "a", counts{"n": 1}), rival.Set(ctx, "a", counts{"n": 10}),
			last.Set(ctx, "a", counts{"n": 100}), first.MergeAll(ctx))
		got, _ := last.Get("a")
		got["n"] += 1000
		for _, listed := range last.All() {
			listed["n"] += 10000
		}
		beforeMerge = func() { rival.MergeAll(ctx) } // a conflict
		if err = errors.Join(err, last.Close(ctx)); err != nil || stored.Load() != 111 {
			t.Errorf("stored %d, want 111: %v", stored.Load(), err)
		}
	}, oneNode)
}
