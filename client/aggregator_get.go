package client

import (
	"cmp"
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/cell"
	"phonond/client/internal/sqltable"
	"phonond/client/internal/wire"
)

// Get asks the cluster for a key's unstored rows, and then reads the table's row and the guard in one statement. A
// generation that is stored between the two is in both answers, and the guard tells which those are. In the other order,
// it would be in neither.

// unstored is a reply to AGG.GET.
type unstored struct {
	stored, open int64   // the guard must be at least stored, and less than open
	uncompared   int64   // a guard between 0 and this is that of an earlier aggregator
	deferral     int64   // changes whenever rows are deferred
	rows         [][]any // oldest first: a generation, then the cell of each field
}

// Get returns a key's total, and whether the key has one: its row in [AggregatorOptions.Table], merged with the rows
// that are not stored yet. That includes each event that this process has added, or another has flushed, before the
// call. It includes none twice, and no dead letter.
//
// A field for which no event had a value is nil if it is a pointer, and otherwise its zero value; a sum is always set.
// Times are in UTC. Get waits up to [Config.Timeout] each for this process's unsent events, the cluster and the
// database. It returns [ErrMismatch] if these two do not match, and [ErrConfig] if the table does not fit, if
// row-level security may hide the row, or while unstored rows have keys of other types, such as 42 and "42", which may
// name one row.
func (a *Aggregator[K, V]) Get(ctx context.Context, key K) (total V, found bool, _ error) {
	if a.table == nil {
		return total, false, fmt.Errorf("%w: Get needs the option Table", ErrConfig)
	}
	parts, normalized := a.cluster.schema.key, reflect.ValueOf(&key).Elem()
	if _, err := parts.normalize(normalized); err != nil {
		return total, false, err
	}
	encoded := string(parts.appendCell(nil, normalized))
	if err := a.sender.drain(ctx); err != nil {
		return total, false, err
	}

	pending, snapshot, err := a.readBoth(ctx, encoded)
	if err != nil {
		return total, false, err
	}
	values, err := a.cluster.schema.total(snapshot, pending.rows)
	for i, v := range values {
		if c := &a.cluster.schema.columns[i]; v.present || c.operator == sumOperator {
			if !c.store(c.field(reflect.ValueOf(&total).Elem()), v) {
				return *new(V), false, fmt.Errorf("%w: the total of %s does not fit into an int", ErrRecord, c.name)
			}
		}
	}
	return total, values != nil, err
}

// readBoth returns the cluster's answer and the table's, which together have each event once.
func (a *Aggregator[K, V]) readBoth(ctx context.Context, key string) (u unstored, s sqltable.Snapshot, err error) {
	if u, err = a.cluster.unstored(ctx, key); err != nil {
		return u, s, err
	}
	for end := time.Now().Add(a.cluster.c.timeout); time.Now().Before(end); {
		if s, err = a.readTable(ctx, key); err != nil {
			return u, s, err
		}
		// Since the cluster's reply, the open generation may have been stored, and a row deferred rather than stored.
		later, covered := u, len(u.rows) > 0 && generationOf(u.rows[0]) <= s.Generation
		if covered || s.Generation >= u.open {
			if later, err = a.cluster.unstored(ctx, key); err != nil {
				return u, s, err
			}
		}
		if err := a.checkGuard(s.Generation, u, later.open); err != nil || !covered || later.deferral == u.deferral {
			return u, s, err
		}
		u = later
	}
	return u, s, fmt.Errorf("%w: rows of %s were deferred during each attempt to read a total",
		ErrNotApplied, a.cluster.schema.name)
}

func generationOf(row []any) int64 {
	generation, _ := row[0].(int64)
	return generation
}

func (a *aggregatorCluster) unstored(ctx context.Context, key string) (u unstored, _ error) {
	reply, err := wire.As[[]any](a.call(ctx, "AGG.GET", append([]any{key}, a.schema.fields...)...))
	if redis.HasErrorPrefix(err, "KEYTYPE") {
		return u, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	if err != nil || len(reply) < 5 {
		return u, cmp.Or(err, wire.ErrBadReply)
	}
	u.stored, _ = reply[0].(int64)
	u.open, _ = reply[1].(int64)
	u.uncompared, _ = reply[4].(int64)
	if len(reply) > 5 {
		u.deferral, _ = reply[5].(int64)
	}
	rows, _ := reply[3].([]any)
	for _, row := range rows {
		cells, _ := row.([]any)
		if len(cells) != 1+len(a.schema.columns) {
			return u, wire.ErrBadReply
		}
		u.rows = append(u.rows, cells)
	}
	return u, nil
}

// readTable reads a key's row and the guard. After a failure, it tries once more with a fresh look at the catalog, which
// also names the cause if the table has changed.
func (a *Aggregator[K, V]) readTable(ctx context.Context, key string) (s sqltable.Snapshot, _ error) {
	ctx, cancel := context.WithTimeout(ctx, a.cluster.c.timeout)
	defer cancel()
	if layout := a.table.known.Load(); a.table.isFresh(layout) {
		if s, err := a.guard.snapshot(ctx, layout, key); err == nil {
			return s, nil
		}
	}

	dialect, err := a.guard.findDialect(ctx, a.guard.db)
	var layout *sqltable.Layout
	if err == nil {
		layout, err = a.table.inspect(ctx, a.guard.db, dialect)
	}
	if err == nil {
		s, err = a.guard.snapshot(ctx, layout, key)
		if isListed(err, badDataErrors) {
			err = fmt.Errorf("%w: the table %s cannot hold the key: %w", ErrRecord, a.table.Name, err)
		}
		err = markUnfit(advisePooler(err))
	}
	if err != nil {
		return s, fmt.Errorf("get a total of %s: %w", a.cluster.schema.name, err)
	}
	return s, nil
}

// snapshot reads a key's row together with the guard, whose table does not exist before the first worker has created it.
func (g *guard) snapshot(ctx context.Context, layout *sqltable.Layout, key string) (sqltable.Snapshot, error) {
	row := &sqltable.Guard{DB: g.number, Name: g.name}
	s, err := layout.Read(ctx, g.db, key, row)
	if err == nil || !lacksTable(err) {
		return s, err
	}
	// A row that is read alone has no generation in it only if the guard's table is still missing afterwards.
	alone, err := layout.Read(ctx, g.db, key, nil)
	if err != nil {
		return s, err
	}
	if s, err = layout.Read(ctx, g.db, key, row); err != nil && lacksTable(err) {
		return alone, nil
	}
	return s, err
}

// checkGuard returns an error unless the table has exactly the cluster's generations up to guard.
func (a *Aggregator[K, V]) checkGuard(guard int64, u unstored, open int64) error {
	name := a.cluster.schema.name
	switch {
	case guard < 0:
		return fmt.Errorf("%w: generation %d of %s may be partly stored, because a Store has committed its transaction",
			ErrMismatch, -guard, name)
	case guard < u.stored:
		return fmt.Errorf("%w: the database is behind: its guard of %s is at %d, but generation %d was stored; "+
			"use the right database, or run \"%s\"", ErrMismatch, name, guard, u.stored, resolveCommand(name))
	case 0 < guard && guard < u.uncompared:
		return fmt.Errorf("%w: the database was written before %s was created, so its sources may count twice; start a "+
			"worker that stores it, which compares their positions", ErrMismatch, name)
	case guard >= open:
		return fmt.Errorf("%w: the database was written by another cluster: its guard of %s is at %d, but generation %d "+
			"is open; use the right database, or run \"%s\"", ErrMismatch, name, guard, open, resolveCommand(name))
	}
	return nil
}

// total merges a table's row with the rows of later generations. It returns nil if there are none.
func (s *schema) total(snapshot sqltable.Snapshot, rows [][]any) ([]value, error) {
	total, next := make([]value, len(s.columns)), make([]value, len(s.columns))
	found := snapshot.Fields != nil
	for i, field := range snapshot.Fields {
		if !field.Valid {
			continue
		}
		var ok bool
		if total[i], ok = s.columns[i].parse(field.String); !ok {
			return nil, s.columns[i].misfit(field.String)
		}
	}

	for _, row := range rows {
		if generationOf(row) <= snapshot.Generation {
			continue
		}
		found = true
		clear(next)
		for i := range s.columns {
			c := &s.columns[i]
			if encoded, _ := row[1+i].(string); encoded != cell.Absent {
				var ok bool
				if next[i], ok = c.decode(encoded, c.numeric()); !ok {
					_, body := cell.Split(encoded, c.numeric())
					return nil, c.misfit(body)
				}
			}
		}
		if !s.merge(total, next) {
			return nil, fmt.Errorf("%w: a total of %s overflows", ErrRecord, s.name)
		}
	}
	if !found {
		return nil, nil
	}
	return total, nil
}

func (c *column) misfit(text string) error {
	return fmt.Errorf("%w: the field %s has the value %.100q, which is not %v", ErrRecord, c.name, text, c.tag)
}
