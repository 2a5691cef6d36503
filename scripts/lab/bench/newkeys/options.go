package main

import (
	"context"

	"phonond/client"
)

// configure sets the options for many keys.
func configure(u *client.Update[int64], o *client.CacheOptions) {
	o.BackgroundReferences = true
	o.BatchSize = 100
	u.ExecuteBatch = func(_ context.Context, records []client.Record[int64]) error {
		for _, r := range records {
			stored.Add(r.Value)
		}
		return nil
	}
}
