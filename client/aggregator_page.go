package client

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"

	"phonond/client/internal/cell"
	"phonond/client/internal/wire"
)

// readRow is a row of a generation.
type readRow[K comparable, V any] struct {
	cells []string  // the key, then each field, as the cluster encodes them
	row   Row[K, V] // not set for a table, which is written from the cells
	err   error     // why the row is not to be stored, or nil
}

func (r *readRow[K, V]) key() string { return r.cells[0] }

// storable returns the rows that have no error.
func storable[K comparable, V any](page []readRow[K, V]) []readRow[K, V] {
	unfit := func(r readRow[K, V]) bool { return r.err != nil }
	if slices.ContainsFunc(page, unfit) {
		return slices.DeleteFunc(slices.Clone(page), unfit)
	}
	return page
}

// decoded returns the rows in a new slice, because Store may change them.
func decoded[K comparable, V any](page []readRow[K, V]) []Row[K, V] {
	rows := make([]Row[K, V], len(page))
	for i := range page {
		rows[i] = page[i].row
	}
	return rows
}

// readPage is a reply to AGG.READ.
type readPage[K comparable, V any] struct {
	rows []readRow[K, V]
	next any // the cursor, which is "0" at the end
	err  error
}

// eachPage reads the generation. It reads the next page while f handles one, so that the cluster and the database work
// at the same time. The rows that the types K and V cannot hold have an error.
//
// With a guard, each page is sorted by key. Store then locks rows in the order that other transactions commonly use,
// which avoids deadlocks.
func (a *rowsAttempt[K, V]) eachPage(ctx context.Context, f func(page []readRow[K, V]) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	page := a.readPage(ctx, "0")
	for page.err == nil {
		next := make(chan readPage[K, V], 1)
		if cursor := page.next; cursor != "0" {
			go func() { next <- a.readPage(ctx, cursor) }()
		}
		a.deadline.Reset(a.o.StoreTimeout)
		if err := f(a.blame(page.rows)); err != nil || page.next == "0" {
			return err
		}
		page = <-next
	}
	return page.err
}

func (a *rowsAttempt[K, V]) readPage(ctx context.Context, cursor any) readPage[K, V] {
	args := append([]any{a.token, cursor}, a.cluster.schema.fields...)
	reply, err := wire.As[[]any](a.cluster.call(ctx, "AGG.READ", args...))
	if err != nil || len(reply) != 2 {
		return readPage[K, V]{err: cmp.Or(err, wire.ErrBadReply)}
	}
	cells, _ := reply[1].([]any)
	rows := a.decode(cells)
	if a.guard != nil {
		rows = a.sorted(rows)
	}
	return readPage[K, V]{rows: rows, next: reply[0]}
}

// decode decodes a flat list: each row's key, then its fields.
func (a *rowsAttempt[K, V]) decode(list []any) []readRow[K, V] {
	cells := make([]string, len(list))
	for i := range list {
		cells[i], _ = list[i].(string)
	}
	width := 1 + len(a.cluster.schema.columns)
	page := make([]readRow[K, V], len(cells)/width)
	for i := range page {
		r := &page[i]
		r.cells = cells[i*width : (i+1)*width]
		if a.table == nil {
			r.err = decodeRow(a.cluster.schema, r.cells, &r.row)
		}
	}
	return page
}

// blame gives the rows that probes have found at fault their error.
func (a *rowsAttempt[K, V]) blame(page []readRow[K, V]) []readRow[K, V] {
	for i := 0; i < len(page) && len(a.culprits) > 0; i++ {
		page[i].err = cmp.Or(page[i].err, a.culprits[page[i].key()])
	}
	return page
}

// sorted sorts rows by their keys as Store gets them, which may have another type than their cells.
func (a *rowsAttempt[K, V]) sorted(page []readRow[K, V]) []readRow[K, V] {
	type place struct {
		order string
		index int
	}
	places := make([]place, len(page))
	var encoded []byte
	for i := range page {
		key := page[i].key()
		if a.table == nil && page[i].err == nil {
			encoded = a.cluster.schema.key.appendCell(encoded[:0], reflect.ValueOf(&page[i].row.Key).Elem())
			if key != string(encoded) {
				key = string(encoded)
			}
		}
		places[i] = place{order: cell.Order(key), index: i}
	}
	slices.SortFunc(places, func(x, y place) int { return strings.Compare(x.order, y.order) })

	sorted := make([]readRow[K, V], len(page))
	for i, p := range places {
		sorted[i] = page[p.index]
	}
	return sorted
}
