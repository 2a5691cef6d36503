package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"phonond/client/internal/cell"
	"phonond/client/internal/sqltable"
)

// layoutTime is the age at which a layout is read again, because a column that was altered may give wrong results
// without an error. It is a variable for tests.
var layoutTime = 5 * time.Second

// digitsTime is how long Add relies on a column's digits. It cannot read the catalog, and the column may be widened.
const digitsTime = time.Minute

// table is the table that an aggregator writes and reads itself.
type table struct {
	sqltable.Table
	// known is what the catalog said when it was last read, or nil after a failure. It spares Get that query.
	known      atomic.Pointer[sqltable.Layout]
	named      atomic.Pointer[namedLayout]
	layoutTime time.Duration
	decimals   []int // the indexes of the fields that are decimals
}

// newTable takes the columns of the key from the tags of its fields if key is empty.
func newTable(s *schema, name string, key []string) (*table, error) {
	if len(key) == 0 {
		for _, p := range s.key {
			if p.column == "" {
				return nil, fmt.Errorf("%w: Table needs Key, or a struct key whose fields all have a tag such as "+
					"`aggregate:\"customer\"`", ErrConfig)
			}
			key = append(key, p.column)
		}
	}
	if len(key) != len(s.key) {
		return nil, fmt.Errorf("%w: Key names %d columns, but a key has %d parts", ErrConfig, len(key), len(s.key))
	}

	t := &table{Table: sqltable.Table{Name: name}, layoutTime: layoutTime}
	for i, p := range s.key {
		t.Key = append(t.Key, sqltable.Column{Name: key[i], Tag: p.tag})
	}
	for i, c := range s.columns {
		if c.tag == cell.Decimal {
			t.decimals = append(t.decimals, i)
		}
		t.Fields = append(t.Fields, sqltable.Column{Name: c.name, Operator: c.operator.String(), Tag: c.tag})
	}
	if err := t.Validate(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return t, nil
}

// inspect reads the catalog.
func (t *table) inspect(ctx context.Context, db sqltable.Database, d sqltable.Dialect) (*sqltable.Layout, error) {
	layout, err := t.Inspect(ctx, db, d)
	t.known.Store(layout)
	return layout, markUnfit(advisePooler(err))
}

func (t *table) isFresh(layout *sqltable.Layout) bool {
	return layout != nil && layout.Age() < t.layoutTime
}

// checkDigits refuses a row with a decimal that its column is known not to hold. Once merged, that would take the key's
// other events into a dead letter.
func (t *table) checkDigits(row []value) error {
	layout := t.known.Load()
	if layout == nil {
		return nil
	}
	for _, i := range t.decimals {
		if err := layout.CheckDigits(i, row[i].text); err != nil && layout.Age() < digitsTime {
			return fmt.Errorf("%w: %w", ErrRecord, err)
		}
	}
	return nil
}

func isUnfit(err error) bool {
	_, ok := errors.AsType[sqltable.UnfitError](err)
	return ok
}

func isDifference(err error) bool {
	_, ok := errors.AsType[sqltable.DifferenceError](err)
	return ok
}

// markUnfit wraps the error of a table that does not fit in [ErrConfig].
func markUnfit(err error) error {
	if isUnfit(err) || isDifference(err) {
		return fmt.Errorf("%w: %w", ErrConfig, err)
	}
	return err
}

// resolve names the table in the transaction's destination. It reads the catalog, unless the layout is fresh, and
// returns the layout to use.
func (t *table) resolve(ctx context.Context, tx *guardedTx, layout *sqltable.Layout) (_ *sqltable.Layout, err error) {
	if !t.isFresh(layout) {
		if layout, err = t.inspect(ctx, tx, tx.dialect); err != nil {
			return nil, err
		}
	}
	name, err := layout.ResolvedName(ctx, tx)
	tx.destination = tableDestination + name
	return layout, err
}

// prepareTable readies a transaction for writing the table.
func (a *rowsAttempt[K, V]) prepareTable(ctx context.Context, tx *guardedTx) (err error) {
	tx.merger = a.layout.Merger(tx)
	if tx.dialect == sqlite {
		return markUnfit(sqltable.CheckCommit(ctx, tx, "phonond_aggregators", a.layout.Schema))
	}
	enter, leave := a.layout.Session()
	if enter != "" {
		if _, err = tx.ExecContext(ctx, "SET "+enter); err == nil {
			tx.restore = append(tx.restore, "SET "+leave)
		}
	}
	return err
}

// merge is the Store of an aggregator with a table.
func (a *rowsAttempt[K, V]) merge(ctx context.Context, tx *guardedTx, rows []readRow[K, V]) error {
	cells := make([][]string, len(rows))
	for i := range rows {
		cells[i] = rows[i].cells
	}
	err := tx.merger.Merge(ctx, cells)
	if insertion, ok := errors.AsType[sqltable.InsertError](err); ok {
		rivalled := a.layout.HasRivalKey && tx.dialect != mysql // MySQL reports an exhausted id as a duplicate
		if isDuplicate(err) && !rivalled || isIDOverflow(err, slices.Concat(a.table.Key, a.table.Fields)) {
			return markedError{mark: errTable, error: fmt.Errorf("the table %s takes no new row for the key (%.200s): %w; "+
				"the likely cause is another unique key, an automatic id that has run out, a trigger that changes the "+
				"key, or a policy that hides its row", a.table.Name, insertion.Key, err)}
		}
	}
	return markUnfit(err)
}
