package client_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"

	"phonond/client"
)

// storeAll runs a worker until the aggregator's rows are stored, and returns them by the bisection path in their
// idempotency key. The worker rejects a call whose last row has the key "rejected".
func storeAll[V any](t *testing.T, c *client.Client, name string) map[string][]client.Row[string, V] {
	stored := map[string][]client.Row[string, V]{}
	check(must(client.NewAggregator(t.Context(), c, name, client.AggregatorOptions[string, V]{
		OnError: func(error) {},
		StoreOnce: func(_ context.Context, key string, rows []client.Row[string, V]) error {
			if rows[len(rows)-1].Key == "rejected" {
				return client.Permanent(errors.New("rejected"))
			}
			stored[strings.Join(strings.Split(key, ":")[3:], "")] = rows
			return nil
		},
	})).Close(t.Context()))
	return stored
}

func TestStoreOnceNeverGetsRowsAgainThatWereHalved(t *testing.T) {
	type count struct {
		N int64 `aggregate:"n,sum"`
	}
	ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
	first := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[string, count]{
		OnError: func(error) {},
		StoreOnce: func(_ context.Context, _ string, rows []client.Row[string, count]) error {
			switch {
			case len(rows) > 1:
				return client.Permanent(errors.New("rejected"))
			case rows[0].Key != "a":
				return errors.New("the database is down")
			}
			return nil
		},
	}))
	for _, key := range []string{"a", "b", "c", "d"} {
		check(first.Add(ctx, key, count{1}))
	}
	if err := first.Close(ctx); !errors.Is(err, client.ErrPending) {
		t.Fatalf("Close = %v, want ErrPending", err)
	}
	if got := fmt.Sprint(storeAll[count](t, c, name)); got != "map[00:[{a {1}}] 01:[{b {1}}] 1:[{c {1}} {d {1}}]]" {
		t.Errorf("the next worker has stored %s", got)
	}
}

func TestAbsentFieldIsADeadLetterUntilItIsAPointer(t *testing.T) {
	type old struct {
		N int64 `aggregate:"n,sum"`
	}
	type plain struct {
		N       int64 `aggregate:"n,sum"`
		Bytes   int64 `aggregate:"bytes,sum"`
		Fastest int64 `aggregate:"fastest,min"`
	}
	type optional struct {
		N       int64  `aggregate:"n,sum"`
		Fastest *int64 `aggregate:"fastest,min"`
	}
	ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
	before := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[string, old]{}))
	after := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[string, plain]{}))
	check(errors.Join(before.Add(ctx, "a", old{N: 1}), before.Close(ctx)))
	for _, key := range []string{"b", "c", "rejected"} {
		check(after.Add(ctx, key, plain{N: 1})) // a minimum of 0 is a value
	}
	check(after.Close(ctx))

	// The halves are those of all four rows, as in a worker that can store the first.
	if got := fmt.Sprint(storeAll[plain](t, c, name)); got != "map[0:[{b {1 0 0}}] 10:[{c {1 0 0}}]]" {
		t.Errorf("stored %s", got)
	}
	for _, r := range must(c.Admin().ResourceRecords(ctx, name, 0)) {
		if r.Key == "a" && strings.Contains(r.Error, "make the field Fastest of client_test.plain a pointer") {
			check(c.Redis().Do(ctx, "REF.RETRY", name, r.Generation).Err())
		}
	}
	if got := fmt.Sprint(storeAll[optional](t, c, name)); got != "map[:[{a {1 <nil>}}]]" {
		t.Errorf("after the retry, stored %s", got)
	}
}

func TestDeadLetterOfAStructWithoutPointersCanBeRetried(t *testing.T) {
	type plain struct {
		N       int64  `aggregate:"n,sum"`
		Fastest int64  `aggregate:"fastest,min"`
		Who     string `aggregate:"who,last"`
	}
	ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
	a := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[string, plain]{}))
	check(errors.Join(a.Add(ctx, "k", plain{N: math.MaxInt64}), a.Add(ctx, "k", plain{N: 1}), a.Close(ctx)))
	storeAll[plain](t, c, name)
	letter := must(c.Admin().ResourceRecords(ctx, name, 0))[0]
	check(c.Redis().Do(ctx, "REF.RETRY", name, letter.Generation).Err())
	if got := storeAll[plain](t, c, name)[""]; len(got) != 1 || got[0].Values != (plain{N: math.MaxInt64}) {
		t.Errorf("after the retry, stored %v", got)
	}
}
