package client_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"net"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/clienttest"
)

type visit struct {
	N       int64    `aggregate:"n,sum"`
	Fastest *float64 `aggregate:"min"`
	Slowest float64  `aggregate:"slowest,max"`
	Who     *string  `aggregate:"who,last"`
}

// table collects what aggregators store.
type table[K comparable] struct {
	mu   sync.Mutex
	rows map[K]visit
}

func (db *table[K]) options() client.AggregatorOptions[K, visit] {
	db.rows = map[K]visit{}
	return client.AggregatorOptions[K, visit]{Every: time.Hour, TTL: time.Second, OnError: func(error) {},
		StoreOnce: func(_ context.Context, _ string, rows []client.Row[K, visit]) error {
			db.mu.Lock()
			defer db.mu.Unlock()
			for _, r := range rows {
				if r.Values.Slowest < 0 {
					return client.Permanent(errors.New("negative"))
				}
			}
			for _, r := range rows {
				r.Values.N += db.rows[r.Key].N
				db.rows[r.Key] = r.Values
			}
			return nil
		}}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func clientWith(t *testing.T, cfg client.Config) *client.Client {
	if cfg.Addrs == nil {
		cfg.Addrs = []string{cluster.Nodes()[0].RESP}
	}
	c := must(client.New(cfg))
	t.Cleanup(func() { c.Close() })
	return c
}

func TestAggregatorMergesInWorkersAndInTheCluster(t *testing.T) {
	ctx, c, name, db := t.Context(), clientWith(t, client.Config{}), rand.Text(), &table[string]{}
	a := must(client.NewAggregator(ctx, c, name, db.options()))
	want := map[string]visit{}
	for _, key := range []string{"", "\x00", "\x00i1", "\xff", strings.Repeat("é", 30_000)} {
		for range 2 {
			check(a.Add(ctx, key, visit{N: 1 << 53, Fastest: new(0.5), Slowest: 3, Who: new("old")}))
			check(a.Add(ctx, key, visit{N: 1, Slowest: 2, Who: &key}))
			check(a.Flush(ctx))
		}
		want[key] = visit{N: 1<<54 + 2, Fastest: new(0.5), Slowest: 3, Who: &key}
	}
	check(a.Add(ctx, "rejected", visit{Slowest: -1}))
	check(a.Add(ctx, "huge", visit{N: math.MaxInt64}))
	check(a.Add(ctx, "huge", visit{N: 1}))
	check(a.Close(ctx))
	want["huge"] = (visit{N: 1})
	if !reflect.DeepEqual(db.rows, want) {
		t.Errorf("stored %.200v", fmt.Sprint(db.rows))
	}
	if info := must(c.Admin().Aggregator(ctx, name)); info.DeadLetters != 2 || info.Rows != 0 || info.Workers != 0 {
		t.Errorf("%+v, want only two dead letters", info)
	}
	if err := a.Add(ctx, "late", visit{}); !errors.Is(err, client.ErrClosed) {
		t.Errorf("Add after Close = %v", err)
	}
}

func TestAggregatorClaimsAgainIfItLosesItsSessionInClose(t *testing.T) {
	for losses, want := range map[int]error{2: nil, 100: client.ErrPending} {
		ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
		a := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[string, visit]{
			Every:   time.Hour,
			OnError: func(error) {},
			StoreOnce: func(context.Context, string, []client.Row[string, visit]) error {
				for _, s := range must(c.Admin().Sessions(ctx)) {
					if s.Meta == name && losses > 0 {
						losses--
						check(c.Redis().Do(ctx, "SESSION.CLOSE", s.ID).Err())
					}
				}
				return client.Permanent(errors.New("rejected")) // a rejection needs the claim
			},
		}))
		check(a.Add(ctx, "home", visit{N: 1}))
		if err := a.Close(ctx); !errors.Is(err, want) {
			t.Errorf("Close = %v, want %v", err, want)
		}
		info := must(c.Admin().Aggregator(ctx, name))
		if info.Rows+info.DeadLetters != 1 || (info.Rows == 0) != (want == nil) {
			t.Errorf("%+v after Close = %v", info, want)
		}
	}
}

func TestAggregatorRejectsBadInputAndChangesNothing(t *testing.T) {
	ctx, c, name, db := t.Context(), clientWith(t, client.Config{}), rand.Text(), &table[int]{}
	a := must(client.NewAggregator(ctx, c, name, db.options()))
	for range 2 { // the second is the same event again
		check(a.AddFrom(ctx, "log", client.Offset(5), -7, visit{N: 1}))
	}
	for want, err := range map[string]error{
		"finite":        a.AddFrom(ctx, "log", client.Offset(6), -7, visit{N: 1, Slowest: math.NaN()}),
		"the limit is":  a.AddFrom(ctx, "log", client.Offset(6), -7, visit{N: 1, Who: new(strings.Repeat("x", 1<<16))}),
		"must increase": a.AddFrom(ctx, "log", client.Offset(4), -7, visit{N: 1}),
		"AddManyFrom":   a.AddFrom(ctx, "log", client.Offset(5), 8, visit{N: 1}),
		"no position":   a.AddFrom(ctx, "log", client.Position{}, -7, visit{N: 1}),
		"another kind":  a.AddFrom(ctx, "log", must(client.ParsePosition("7-0")), -7, visit{N: 1}),
	} {
		if !errors.Is(err, client.ErrRecord) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want ErrRecord with %q", err, want)
		}
	}
	position := must(a.Position(ctx, "log"))
	check(a.Close(ctx))
	if position != client.Offset(5) || !reflect.DeepEqual(db.rows, map[int]visit{-7: {N: 1}}) {
		t.Errorf("stored %v at position %v", db.rows, position)
	}
}

func declare[V any](t *testing.T, c *client.Client, name string) error {
	a, err := client.NewAggregator(t.Context(), c, name, client.AggregatorOptions[string, V]{})
	if err != nil {
		return err
	}
	return a.Close(t.Context())
}

func TestNewAggregatorExplainsWhatItRefuses(t *testing.T) {
	type peak struct {
		N int64 `aggregate:"n,max"`
	}
	type textSum struct {
		N string `aggregate:"sum"`
	}
	c, name := clientWith(t, client.Config{}), rand.Text()
	node := clienttest.Start(t, map[string]any{"AGG.DECLARE": clienttest.Error("ERR unknown command 'AGG.DECLARE'")})
	lacking := clientWith(t, client.Config{Addrs: []string{node.Addr}})
	check(declare[visit](t, c, name))
	for want, err := range map[string]error{
		"operator sum, not max": declare[peak](t, c, name),
		"must be a struct":      declare[int64](t, c, name),
		"with a tag":            declare[struct{ N int64 }](t, c, name),
		"must be an int":        declare[textSum](t, c, name),
		"command 'AGG.DECLARE'": declare[visit](t, lacking, name),
	} {
		if !errors.Is(err, client.ErrConfig) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want ErrConfig with %q", err, want)
		}
	}
}

func TestOlderClusterIsNamedAsTheCause(t *testing.T) {
	node := clienttest.Start(t, map[string]any{"AGG.DECLARE": clienttest.Status("OK"), "AGG.INCARNATION": 1})
	c := clientWith(t, client.Config{Addrs: []string{node.Addr}})
	_, storing := client.NewAggregator(t.Context(), c, "views", new(table[string]).options())
	for _, err := range []error{storing, readAt(t, newReader(t, c, "views"), "1")} {
		if !errors.Is(err, client.ErrConfig) || !strings.Contains(err.Error(), "finish the upgrade of the nodes first") {
			t.Errorf("got %v", err)
		}
	}
}

func TestPositionDoesNotHideLostEvents(t *testing.T) {
	ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
	first := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[string, visit]{}))
	second := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[string, visit]{}))
	wantLostThenAt := func(a *client.Aggregator[string, visit], want client.Position) {
		t.Helper()
		_, err := a.Position(ctx, "log")
		if at := must(a.Position(ctx, "log")); !errors.Is(err, client.ErrSourceLost) || at != want {
			t.Errorf("got %v and then %v, want ErrSourceLost and %v", err, at, want)
		}
	}
	must(second.Position(ctx, "log"))
	check(errors.Join(first.AddFrom(ctx, "log", client.Offset(1), "home", visit{N: 1}), first.Flush(ctx)))
	check(second.AddFrom(ctx, "log", client.Offset(0), "home", visit{N: 1}))
	wantLostThenAt(second, client.Offset(1))
	must(c.Admin().ForgetSource(ctx, name, "log"))
	wantLostThenAt(first, client.Position{})
}

func TestSecondReaderOfASourceIsToldAndCanResume(t *testing.T) {
	ctx, c, name, db := t.Context(), clientWith(t, client.Config{}), rand.Text(), &table[string]{}
	first := must(client.NewAggregator(ctx, c, name, db.options()))
	second := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[string, visit]{}))
	read := func(a *client.Aggregator[string, visit], last int64) (err error) {
		for i := range last + 1 {
			err = errors.Join(err, a.AddFrom(ctx, "log", client.Offset(i), "home", visit{N: 1}))
		}
		return errors.Join(err, a.Flush(ctx))
	}
	must(second.Position(ctx, "log"))
	check(read(first, 3))
	if err := read(second, 2); !errors.Is(err, client.ErrSourceLost) {
		t.Fatalf("the second reader got %v", err)
	}
	resumed := must(second.Position(ctx, "log"))
	check(errors.Join(read(second, 4), second.Close(ctx), first.Close(ctx)))
	if resumed.Offset() != 3 || db.rows["home"].N != 5 {
		t.Errorf("resumed at %v, and stored %v", resumed, db.rows)
	}
}

func TestUnreachableClusterMakesAddFailWithBoundedMemory(t *testing.T) {
	var down atomic.Bool
	down.Store(true)
	ctx, name, db := t.Context(), rand.Text(), &table[int]{}
	dial := func(ctx context.Context, network, addr string) (net.Conn, error) {
		if down.Load() {
			return nil, errors.New("partitioned")
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	}
	c := clientWith(t, client.Config{Timeout: time.Second, Dial: dial})
	a := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[int, visit]{OnError: func(error) {}}))
	added := 0
	long := strings.Repeat("x", 60_000)
	err := a.Add(ctx, added, visit{N: 1, Who: &long})
	for ; err == nil && added < 1000; err = a.Add(ctx, added, visit{N: 1, Who: &long}) {
		added++
	}
	closeErr := a.Close(ctx)
	if !errors.Is(err, client.ErrBackpressure) || !errors.Is(closeErr, client.ErrUnknownOutcome) {
		t.Fatalf("after %d events, Add = %v, and Close = %v", added, err, closeErr)
	}
	down.Store(false)
	end := time.Now().Add(time.Minute)
	for errors.Is(a.Close(ctx), client.ErrUnknownOutcome) && time.Now().Before(end) {
		// Each call waits for the sender.
	}
	check(must(client.NewAggregator(ctx, clientWith(t, client.Config{}), name, db.options())).Close(ctx))
	if len(db.rows) != added || db.rows[0].N != 1 {
		t.Errorf("%d of %d keys are stored, the first with %d events", len(db.rows), added, db.rows[0].N)
	}
}

func TestClosingTheClientReportsUnsentEvents(t *testing.T) {
	c := clientWith(t, client.Config{
		Timeout: time.Second,
		Dial:    func(context.Context, string, string) (net.Conn, error) { return nil, errors.New("partitioned") },
	})
	reports := make(chan error, 10)
	options := client.AggregatorOptions[int, visit]{OnError: func(err error) { reports <- err }}
	a := must(client.NewAggregator(t.Context(), c, rand.Text(), options))
	check(a.Add(t.Context(), 1, visit{N: 1}))
	check(c.Close())
	for timeout := time.After(time.Minute); ; {
		select {
		case err := <-reports:
			if errors.Is(err, client.ErrClosed) && strings.Contains(err.Error(), "1 unsent rows") {
				return
			}
		case <-timeout:
			t.Fatal("the lost event was not reported")
		}
	}
}
