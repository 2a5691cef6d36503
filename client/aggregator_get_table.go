package client

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"phonond/client/internal/sqltable"
)

// This file has the database's half of [Aggregator.Get].

// tableAnswer is what the database says about a key.
type tableAnswer struct {
	sqltable.Snapshot
	fold      string   // the one that the table needs
	spellings []string // the key, and those of the similar ones that the table takes for it
}

// readTable reads a key's row and the guard. After a failure, it tries once more with a fresh look at the catalog,
// which also names the cause if the table has changed.
func (a *Aggregator[K, V]) readTable(ctx context.Context, key string, u unstored) (answer tableAnswer, _ error) {
	ctx, cancel := context.WithTimeout(ctx, a.cluster.c.timeout)
	defer cancel()
	answer, err := a.queryTable(ctx, key, u, a.table.known.Load())
	if err != nil {
		answer, err = a.queryTable(ctx, key, u, nil)
	}
	if err != nil {
		return answer, fmt.Errorf("get a total of %s: %w", a.cluster.schema.name, err)
	}
	return answer, nil
}

// queryTable is one attempt of readTable. It reads the catalog unless the layout is fresh.
func (a *Aggregator[K, V]) queryTable(
	ctx context.Context, key string, u unstored, layout *sqltable.Layout,
) (answer tableAnswer, _ error) {
	dialect, err := a.guard.findDialect(ctx, a.guard.db)
	if err != nil {
		return answer, err
	}
	db, release, err := sqltable.Reader(ctx, a.guard.db, dialect)
	if err != nil {
		return answer, err
	}
	defer release()
	if !a.table.isFresh(layout) {
		if layout, err = a.table.inspect(ctx, db, dialect); err != nil {
			return answer, err
		}
	}
	if err := a.checkDestination(ctx, db, layout, u.destination); err != nil {
		return answer, err
	}

	q := tableQuery{db: db, layout: layout, guard: &sqltable.Guard{DB: a.guard.number, Name: a.guard.name}, key: key}
	answer, err = q.answer(ctx, u)
	if isListed(err, badDataErrors) {
		err = fmt.Errorf("%w: the table %s cannot hold the key: %w", ErrRecord, a.table.Name, err)
	}
	return answer, markUnfit(advisePooler(err))
}

// namedLayout is a table's resolved name, which is as fresh as the layout.
type namedLayout struct {
	layout *sqltable.Layout
	name   string
}

// checkDestination returns an error if the workers store in another table than the one that this process reads. The
// guard would match all the same, because the tables of a database share phonond_aggregators.
func (a *Aggregator[K, V]) checkDestination(
	ctx context.Context, db sqltable.Database, layout *sqltable.Layout, destination string,
) error {
	theirs, known := strings.CutPrefix(destination, tableDestination)
	if !known {
		return nil
	}
	own := a.table.named.Load()
	if own == nil || own.layout != layout {
		name, err := layout.ResolvedName(ctx, db)
		if err != nil {
			return advisePooler(err)
		}
		own = &namedLayout{layout: layout, name: name}
		a.table.named.Store(own)
	}
	if name := a.cluster.schema.name; !strings.EqualFold(own.name, theirs) {
		return fmt.Errorf("%w: %s is stored in the table %s, but this process reads %s; name the right table, or see "+
			"\"%s\"", ErrMismatch, name, theirs, own.name, resolveCommand(name))
	}
	return nil
}

// tableQuery asks the database about a key.
type tableQuery struct {
	db     sqltable.Database
	layout *sqltable.Layout
	guard  *sqltable.Guard
	key    string
}

func (q *tableQuery) answer(ctx context.Context, u unstored) (t tableAnswer, err error) {
	t.fold, t.spellings = q.layout.Fold(), []string{q.key}
	if t.Snapshot, err = q.snapshot(ctx); err != nil || u.fold != t.fold {
		return t, err
	}
	var others []string
	for other := range u.byKey {
		if other != q.key {
			others = append(others, other)
		}
	}
	for batch := range slices.Chunk(others, sqltable.MaxSpellings) {
		same, err := q.spellings(ctx, batch)
		if err != nil {
			return t, err
		}
		t.spellings = append(t.spellings, same...)
	}
	return t, nil
}

// spellings returns those of the other keys that the table takes for the key. One that it cannot hold is not among
// them.
func (q *tableQuery) spellings(ctx context.Context, others []string) ([]string, error) {
	same, err := q.layout.Spellings(ctx, q.db, q.key, others)
	switch {
	case !isListed(err, badDataErrors):
		return same, err
	case len(others) == 1:
		return nil, nil
	}
	if same, err = q.spellings(ctx, others[:len(others)/2]); err != nil {
		return nil, err
	}
	rest, err := q.spellings(ctx, others[len(others)/2:])
	return append(same, rest...), err
}

// snapshot reads a key's row together with the guard, whose table does not exist before the first worker has created
// it.
func (q *tableQuery) snapshot(ctx context.Context) (sqltable.Snapshot, error) {
	s, err := q.layout.Read(ctx, q.db, q.key, q.guard)
	if err == nil || !lacksTable(err) {
		return s, err
	}
	// A row that is read alone has no generation in it only if the guard's table is still missing afterwards.
	alone, err := q.layout.Read(ctx, q.db, q.key, nil)
	if err != nil {
		return s, err
	}
	if s, err = q.layout.Read(ctx, q.db, q.key, q.guard); err != nil && lacksTable(err) {
		return alone, nil
	}
	return s, err
}
