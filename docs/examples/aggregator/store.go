package main

import (
	"context"
	"database/sql"
	"maps"
	"time"

	"phonond/client"
	"phonond/client/sqlguard"
)

// amounts is a user's record: the sum of the user's events in each batch of input.
type amounts map[string]int64

func newCache(c *client.Client, p *client.Process, db *sql.DB) (*client.Cache[amounts], error) {
	return client.NewCache(p, client.Update[amounts]{
		Merge: func(before, from amounts) amounts { // must not modify its arguments
			all := maps.Clone(before)
			maps.Copy(all, from) // a redelivered batch replaces itself
			return all
		},
		ExecuteBatch: func(ctx context.Context, records []client.Record[amounts]) error {
			err := sqlguard.Store(ctx, c, db, records, write) // guard, write and commit in one transaction
			if rejected(err) {
				return client.Permanent(err) // the record at fault becomes a dead letter
			}
			return err
		},
	}, client.CacheOptions{Prefix: "amounts.", BackgroundReferences: true, BatchSize: 100, ExecuteTimeout: 30 * time.Second})
}

// write adds a record to the user's total, without the batches that the total includes already.
func write(ctx context.Context, tx *sql.Tx, r client.Record[amounts]) error {
	var sum int64
	for batch, amount := range r.Value {
		result, err := tx.ExecContext(ctx, "INSERT INTO counted (name, batch) VALUES ($1, $2) ON CONFLICT DO NOTHING", r.Name, batch)
		if err != nil {
			return err
		}
		inserted, err := result.RowsAffected()
		if err != nil {
			return err
		}
		sum += inserted * amount
	}
	_, err := tx.ExecContext(ctx, `INSERT INTO totals (name, amount) VALUES ($1, $2)
		ON CONFLICT (name) DO UPDATE SET amount = totals.amount + excluded.amount`, r.Name, sum)
	return err
}
