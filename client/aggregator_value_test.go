package client_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"phonond/client"
	"phonond/client/clienttest"
)

type (
	uuid  [16]byte
	calls struct {
		N int64 `aggregate:"n,sum"`
	}
	latest[T any] struct {
		V T `aggregate:"v,last"`
	}
	greatest[T any] struct {
		V T `aggregate:"v,max"`
	}
	total[T any] struct {
		V T `aggregate:"v,sum"`
	}
	pair[A, B any] struct {
		A A
		B B
	}
)

func dec(text string) client.Decimal { return must(client.ParseDecimal(text)) }

// storeTyped runs a worker until the aggregator's rows are stored, and returns them.
func storeTyped[K comparable, V any](t *testing.T, c *client.Client, name string) (stored []client.Row[K, V]) {
	check(must(client.NewAggregator(t.Context(), c, name, client.AggregatorOptions[K, V]{
		OnError: func(error) {},
		StoreOnce: func(_ context.Context, _ string, rows []client.Row[K, V]) error {
			stored = append(stored, rows...)
			return nil
		},
	})).Close(t.Context()))
	return stored
}

// wantCells checks the cells of a row in the cluster, and that a worker gets the same row back.
func wantCells[K comparable, V comparable](t *testing.T, key K, values V, keyCell, valueCell string) {
	t.Helper()
	ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
	a := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[K, V]{}))
	check(errors.Join(a.Add(ctx, key, values), a.Close(ctx)))
	cells := must(c.Redis().Do(ctx, "AGG.PEEK", name, "FIELDS", 1, "v").StringSlice())
	if want := []string{keyCell, valueCell}; !slices.Equal(cells, want) {
		t.Errorf("the cells are %q, want %q", cells, want)
	}
	if got := storeTyped[K, V](t, c, name); len(got) != 1 || got[0].Key != key || got[0].Values != values {
		t.Errorf("stored %v, want %v and %v", got, key, values)
	}
}

func TestCellsAreThoseOfTheManual(t *testing.T) {
	const idCell = "\x00uab000000-0000-0000-0000-0000000000ff"
	id := uuid{0xab, 15: 0xff}
	first, last := time.Time{}, time.Date(9999, 12, 31, 23, 59, 59, 999_999_000, time.UTC)
	day := client.Date{Year: 26, Month: time.March, Day: 4}

	wantCells(t, "text", latest[string]{"\x00x"}, "text", "\x00s\x00x")
	wantCells(t, client.Bytes("\xff"), latest[float64]{0.5}, "\x00b\xff", "\x00f5e-01")
	wantCells(t, uint64(math.MaxUint64), latest[int]{-1}, "\x00i18446744073709551615", "\x00i-1")
	wantCells(t, -7, total[client.Decimal]{dec("-12.30")}, "\x00i-7", "\x00d-12.30")
	wantCells(t, id, latest[uuid]{id}, idCell, idCell)
	wantCells(t, first, greatest[time.Time]{last}, "\x00t0001-01-01T00:00:00.000000", "\x00t9999-12-31T23:59:59.999999")
	wantCells(t, day, greatest[client.Date]{day}, "\x00D0026-03-04", "\x00D0026-03-04")
	wantCells(t, struct{ Only string }{"a"}, total[int]{3}, "a", "3")
	wantCells(t, pair[string, int8]{"é:", 12}, greatest[float64]{0.25}, "\x00(3:é:4:\x00i12", "0.25")
	wantCells(t, pair[string, uuid]{"", id}, latest[client.Decimal]{dec("0.0")}, "\x00(0:38:"+idCell, "\x00d0.0")
}

func TestTimesThatHaveOneCellAreOneKey(t *testing.T) {
	type key = pair[int, time.Time]
	ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
	a := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[key, latest[int]]{}))
	at := time.Date(1969, 12, 31, 23, 0, 0, 1000, time.UTC)
	for i, same := range []time.Time{at, at.In(time.FixedZone("", 7200)), at.Add(999), at} {
		check(a.Add(ctx, key{1, same}, latest[int]{i}))
	}
	check(a.Close(ctx))
	if got := storeTyped[key, latest[int]](t, c, name); len(got) != 1 || got[0].Key.B != at || got[0].Values.V != 3 {
		t.Errorf("stored %v", got)
	}
}

func TestDecimalSumThatGetsTooLongIsNotRounded(t *testing.T) {
	ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
	a := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[int, total[client.Decimal]]{}))
	for _, text := range []string{strings.Repeat("9", 99), "0.1", "0.2"} {
		check(a.Add(ctx, 1, total[client.Decimal]{dec(text)}))
	}
	check(a.Close(ctx))
	got := fmt.Sprint(storeTyped[int, total[client.Decimal]](t, c, name))
	if info := must(c.Admin().Aggregator(ctx, name)); got != "[{1 {0.3}}]" || info.DeadLetters != 1 {
		t.Errorf("stored %s, with %d dead letters", got, info.DeadLetters)
	}
}

func TestRowOfATypeThatTheWorkerLacksIsADeadLetter(t *testing.T) {
	ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
	check(declare[total[float64]](t, c, name))
	check(c.Redis().Do(ctx, "AGG.ADD", name, "TYPES", "FIELDS", 1, "v",
		"\x00(1:a1:b", 1, "\x00D2026-12-31", 1, "decimal", "\x00d0.1", "good", 1).Err())
	got := fmt.Sprint(storeTyped[string, total[float64]](t, c, name))
	if info := must(c.Admin().Aggregator(ctx, name)); got != "[{good {1}}]" || info.DeadLetters != 3 {
		t.Errorf("stored %s, with %d dead letters", got, info.DeadLetters)
	}
}

// addOnce returns the error of one event, and checks that nothing was added.
func addOnce[K comparable, V any](t *testing.T, key K, values V) error {
	ctx, c, name := t.Context(), clientWith(t, client.Config{}), rand.Text()
	a := must(client.NewAggregator(ctx, c, name, client.AggregatorOptions[K, V]{}))
	err := a.Add(ctx, key, values)
	check(a.Close(ctx))
	if info := must(c.Admin().Aggregator(ctx, name)); info.Rows != 0 {
		t.Errorf("after %v, there are %d rows", err, info.Rows)
	}
	return err
}

func wantErrors(t *testing.T, kind error, byText map[string]error) {
	t.Helper()
	for want, err := range byText {
		if !errors.Is(err, kind) || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q with %q", err, kind, want)
		}
	}
}

func TestAddRefusesWhatNoCellCanHold(t *testing.T) {
	half := strings.Repeat("x", 1<<15)
	wantErrors(t, client.ErrRecord, map[string]error{
		"v has 101 characters":      addOnce(t, 1, total[client.Decimal]{dec(strings.Repeat("1", 101))}),
		"v must be in the years":    addOnce(t, 1, greatest[time.Time]{time.Time{}.Add(-1)}),
		"key must be in the years":  addOnce(t, time.Date(10_000, 1, 1, 0, 0, 0, 0, time.UTC), calls{1}),
		"not 2026-02-30":            addOnce(t, client.Date{Year: 2026, Month: 2, Day: 30}, calls{1}),
		"not 0000-00-00":            addOnce(t, 1, latest[client.Date]{}),
		"the key has 65550 bytes, ": addOnce(t, pair[string, string]{half, half}, calls{1}),
	})
}

func create[K comparable, V any](t *testing.T, o client.AggregatorOptions[K, V]) error {
	_, err := client.NewAggregator(t.Context(), clientWith(t, client.Config{}), rand.Text(), o)
	return err
}

func TestNewAggregatorRefusesTypesAndTablesThatCannotWork(t *testing.T) {
	type options = client.AggregatorOptions[string, calls]
	db, k := &sql.DB{}, []string{"k"}
	store := func(context.Context, *sql.Tx, []client.Row[string, calls]) error { return nil }
	plain := must(client.NewAggregator(t.Context(), clientWith(t, client.Config{}), rand.Text(), options{}))
	_, _, withoutTable := plain.Get(t.Context(), "a")
	wantErrors(t, client.ErrConfig, map[string]error{
		"not float64":                create(t, client.AggregatorOptions[float64, calls]{}),
		"not *string":                create(t, client.AggregatorOptions[*string, calls]{}),
		"not interface {}":           create(t, client.AggregatorOptions[any, calls]{}),
		"not struct {}":              create(t, client.AggregatorOptions[struct{}, calls]{}),
		"not client.Decimal":         create(t, client.AggregatorOptions[client.Decimal, calls]{}),
		"not client_test.pair":       create(t, client.AggregatorOptions[pair[int, pair[int, int]], calls]{}),
		"must be exported":           create(t, client.AggregatorOptions[struct{ a int }, calls]{}),
		"total[time.Time] must be":   create(t, client.AggregatorOptions[int, total[time.Time]]{}),
		"uuid] must be":              create(t, client.AggregatorOptions[int, greatest[uuid]]{}),
		"set either":                 create(t, options{DB: db, Table: "t", Key: k, Store: store}),
		"DB and Table":               create(t, options{Table: "t", Key: k}),
		"NoStore need Table":         create(t, options{DB: db, Store: store, NoStore: true}),
		"Table needs Key":            create(t, options{DB: db, Table: "t"}),
		"2 columns, but a key has 1": create(t, options{DB: db, Table: "t", Key: []string{"a", "b"}}),
		`"n" occurs twice`:           create(t, options{DB: db, Table: "t", Key: []string{"n"}}),
		"must not be empty":          create(t, options{DB: db, Table: "t.", Key: k}),
		"Get needs the option Table": withoutTable,
	})
}

func TestBatchWithoutANewTypeIsSentWithoutTypes(t *testing.T) {
	node := clienttest.Start(t, map[string]any{"AGG.DECLARE": clienttest.Status("OK"), "AGG.ADD": []any{1, "1"}})
	ctx, c := t.Context(), clientWith(t, client.Config{Addrs: []string{node.Addr}})
	a := must(client.NewAggregator(ctx, c, "views", client.AggregatorOptions[int, greatest[*time.Time]]{}))
	check(errors.Join(a.Add(ctx, 1, greatest[*time.Time]{}), a.Close(ctx)))
	if sent := fmt.Sprint(node.Received()); !strings.Contains(sent, " 1 FIELDS 1 v") {
		t.Errorf("sent %q", sent)
	}
}

func TestDecimalAndDateConvertToAndFromSQL(t *testing.T) {
	var d client.Decimal
	for src, want := range map[any]string{"+007.50": "7.50", "-.5": "-0.5", "-0.0": "0.0", int64(-3): "-3"} {
		if err := d.Scan(src); err != nil || must(d.Value()) != want {
			t.Errorf("Scan(%#v) gives %v, %v", src, d, err)
		}
	}
	for _, src := range []any{"", ".", "NaN", "Infinity", "1e3", "1.2.3", "--1", " 1", 0.5, nil} {
		if err := d.Scan(src); !errors.Is(err, client.ErrRecord) {
			t.Errorf("Scan(%#v) = %v", src, err)
		}
	}
	if dec("0.00").Cmp(client.Decimal{}) != 0 || dec("9.9").Cmp(dec("10")) != -1 {
		t.Error("Cmp does not compare numerically")
	}

	var day client.Date
	midnight := time.Date(2026, 12, 31, 0, 0, 0, 0, time.FixedZone("", 3600))
	for _, src := range []any{"2026-12-31", []byte("2026-12-31"), midnight} {
		if err := day.Scan(src); err != nil || must(day.Value()) != "2026-12-31" {
			t.Errorf("Scan(%#v) gives %v, %v", src, day, err)
		}
	}
	if err := day.Scan(nil); !errors.Is(err, client.ErrRecord) {
		t.Errorf("Scan(nil) = %v", err)
	}
}
