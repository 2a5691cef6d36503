package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/cell"
	"phonond/client/internal/sqltable"
	"phonond/client/internal/wire"
)

// Get asks the cluster for a key's unstored rows, and then reads the table's row and the guard in one statement. A
// generation that is stored between the two is in both answers, and the guard tells which those are. In the other
// order, it would be in neither.

// verdictInterval is how often Get asks while it waits for the storer's first verdict.
const verdictInterval = 200 * time.Millisecond

// unstored is a reply to AGG.GET.
type unstored struct {
	stored, open int64 // the guard must be at least stored, and less than open
	uncompared   int64 // a guard between 0 and this is that of an earlier aggregator
	moved        int64 // changes whenever a row is deferred, set aside or retried
	fold         any   // the string by which similar keys were found, or nil if the cluster's index is incomplete
	crowded      bool  // there are too many similar keys to list
	byKey        map[string]pendingRows
	destination  string // the table that the workers store in, or "" if that is unknown
}

// pendingRows are not in the table. Each is a generation, and then the cell of each field. The oldest is first.
type pendingRows struct{ rows, letters [][]any }

// of returns the rows of several keys. Within a generation, they are in the order in which they will be stored.
func (u *unstored) of(keys []string) (all pendingRows) {
	slices.SortFunc(keys, func(a, b string) int { return cmp.Compare(cell.Order(a), cell.Order(b)) })
	for _, key := range keys {
		all.rows = append(all.rows, u.byKey[key].rows...)
		all.letters = append(all.letters, u.byKey[key].letters...)
	}
	byGeneration := func(a, b []any) int { return cmp.Compare(generationOf(a), generationOf(b)) }
	slices.SortStableFunc(all.rows, byGeneration)
	slices.SortStableFunc(all.letters, byGeneration)
	return all
}

// Get returns a key's total, and whether the key has one: its row in [AggregatorOptions.Table], merged with the rows
// that are not stored yet, and with its dead letters. That includes each event that this process has added, or another
// has flushed, before the call, under any spelling that the table takes for the key. It includes none twice.
//
// A field for which no event had a value is nil if it is a pointer, and otherwise its zero value; a sum is always set.
// Times are in UTC. Get waits up to [Config.Timeout] each for this process's unsent events, the cluster and the
// database. It returns [ErrMismatch] if these two do not match, or while that keeps this process from storing. It
// returns [ErrConfig] if the table does not fit, if row-level security may hide the row, or while unstored rows have keys
// of other types, such as 42 and "42", which may name one row. It returns [ErrRecord] if the values cannot be merged, as
// when a sum overflows.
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
	if errors.Is(err, ErrMismatch) && a.storer != nil { // after a resolution, the guard matches once the storer has run
		a.cluster.verdicts.hurry(ctx)
		pending, snapshot, err = a.readBoth(ctx, encoded)
	}
	if err == nil {
		found, err = a.cluster.schema.total(reflect.ValueOf(&total).Elem(), snapshot, pending)
	}
	if err == nil {
		return total, found, nil
	}
	if len(pending.letters) > 0 && (errors.Is(err, ErrRecord) || isUnfit(err)) {
		err = fmt.Errorf("%w; the total includes the dead letter %d: see \"phononctl records\", and retry or drop it",
			err, generationOf(pending.letters[len(pending.letters)-1]))
	}
	return *new(V), false, err
}

// readBoth returns the cluster's answer and the table's, which together have each event once.
func (a *Aggregator[K, V]) readBoth(ctx context.Context, key string) (p pendingRows, s sqltable.Snapshot, _ error) {
	name := a.cluster.schema.name
	u, err := a.cluster.unstored(ctx, key)
	for end := time.Now().Add(a.cluster.c.timeout); err == nil; {
		var answer tableAnswer
		if answer, err = a.readTable(ctx, key, u); err != nil {
			return u.byKey[key], s, err
		}
		p, s = u.of(answer.spellings), answer.Snapshot
		if u.fold != answer.fold {
			if err = a.cluster.index(ctx, answer.fold, end); err == nil {
				u, err = a.cluster.unstored(ctx, key)
			}
			continue
		}
		if u.crowded {
			return p, s, fmt.Errorf("%w: %s has too many unstored keys that the table %s may take for this one; give "+
				"the key's columns a text type with a binary collation, or one that is not for a particular language, or "+
				"store more often", ErrConfig, name, a.table.Name)
		}

		// Since the cluster's reply, a row may have been deferred or set aside rather than stored. The open generation may
		// have been stored too, with a dead letter that was retried.
		later, covered := u, len(p.rows) > 0 && generationOf(p.rows[0]) <= s.Generation
		if covered || s.Generation >= u.open {
			if later, err = a.cluster.unstored(ctx, key); err != nil {
				break
			}
		}
		if err := cmp.Or(a.checkGuard(s.Generation, u, later.open), a.cluster.verdicts.refused(ctx)); err != nil {
			return p, s, err
		}
		// While the cluster has stored nothing, only the binding tells whose guard this is, and only a storer reads that.
		if u.stored == 0 && s.Generation > 0 && a.cluster.verdicts.awaited() {
			if err = a.awaitVerdict(ctx, end); err == nil {
				u, err = a.cluster.unstored(ctx, key)
			}
			continue
		}
		if later.moved == u.moved {
			return p, s, nil
		}
		if u = later; !time.Now().Before(end) {
			err = fmt.Errorf("%w: rows of %s were deferred, set aside or retried during each attempt to read a total",
				ErrNotApplied, name)
		}
	}
	return pendingRows{}, s, err
}

// awaitVerdict waits a little for the storer's first verdict. From end on, it fails if there is none.
func (a *Aggregator[K, V]) awaitVerdict(ctx context.Context, end time.Time) error {
	v := &a.cluster.verdicts
	v.hurry(ctx)
	if !v.awaited() || v.refusal.Load() != nil {
		return nil
	}
	unknown := fmt.Errorf("%w: the totals are unknown until a worker that stores %s has checked the database's guard",
		ErrNotApplied, a.cluster.schema.name)
	if v.suspected.Load() { // other workers may win every claim, and get the verdict
		if err := a.cluster.withStoreFailure(ctx, unknown); errors.Is(err, ErrMismatch) {
			return err
		}
	}
	if time.Now().Before(end) && pause(ctx, verdictInterval) {
		return nil
	}
	return a.cluster.withStoreFailure(ctx, endedBy(ctx, unknown))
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
	const elements = 10
	switch {
	case err != nil:
		return u, err
	case len(reply) < elements:
		return u, fmt.Errorf("%w: the cluster does not report dead letters to Get; finish the upgrade of the nodes first",
			ErrConfig)
	}
	u.stored, _ = reply[0].(int64)
	u.open, _ = reply[1].(int64)
	u.uncompared, _ = reply[4].(int64)
	u.moved, _ = reply[5].(int64)
	u.fold, u.crowded = reply[7], reply[8] == nil
	u.destination, _ = reply[9].(string)
	similar, _ := reply[8].([]any)
	u.byKey = make(map[string]pendingRows, 1+len(similar))
	for _, element := range append(similar, []any{key, reply[3], reply[6]}) {
		spelling, _ := element.([]any)
		if len(spelling) < 3 {
			return u, wire.ErrBadReply
		}
		name, _ := spelling[0].(string)
		rows, rowsOK := a.parseRows(spelling[1])
		letters, lettersOK := a.parseRows(spelling[2])
		if !rowsOK || !lettersOK {
			return u, wire.ErrBadReply
		}
		u.byKey[name] = pendingRows{rows: rows, letters: letters}
	}
	return u, nil
}

func (a *aggregatorCluster) parseRows(reply any) (rows [][]any, ok bool) {
	list, ok := reply.([]any)
	for _, row := range list {
		cells, _ := row.([]any)
		ok = ok && len(cells) == 1+len(a.schema.columns)
		rows = append(rows, cells)
	}
	return rows, ok
}

// index has the cluster index its keys by a fold. If that takes until end, the next call continues it.
func (a *aggregatorCluster) index(ctx context.Context, fold string, end time.Time) error {
	for time.Now().Before(end) {
		if done, err := wire.Number(a.call(ctx, "AGG.INDEX", fold)); err != nil || done == 1 {
			return err
		}
	}
	return fmt.Errorf("%w: the cluster is still indexing the keys of %s; try again", ErrNotApplied, a.schema.name)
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

// total sets the fields of a struct to a key's total, and reports whether it has one.
func (s *schema) total(into reflect.Value, snapshot sqltable.Snapshot, pending pendingRows) (found bool, _ error) {
	rows := slices.DeleteFunc(pending.rows, func(row []any) bool { return generationOf(row) <= snapshot.Generation })
	values, err := s.mergeAll(snapshot, append(rows, pending.letters...)) // the letters have the newest last values
	for i, v := range values {
		if c := &s.columns[i]; (v.present || c.operator == sumOperator) && !c.store(c.field(into), v) {
			return false, fmt.Errorf("%w: the total of %s does not fit into an int", ErrRecord, c.name)
		}
	}
	return values != nil, err
}

// mergeAll merges a table's row with further rows. It returns nil if there are none.
func (s *schema) mergeAll(snapshot sqltable.Snapshot, rows [][]any) ([]value, error) {
	total, next := make([]value, len(s.columns)), make([]value, len(s.columns))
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
	if snapshot.Fields == nil && len(rows) == 0 {
		return nil, nil
	}
	return total, nil
}

func (c *column) misfit(text string) error {
	return fmt.Errorf("%w: the field %s has the value %.100q, which is not %v", ErrRecord, c.name, text, c.tag)
}
