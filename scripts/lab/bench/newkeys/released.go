//go:build ignore

package main

import (
	"context"

	"phonond/client"
)

// configure uses only what every release has.
func configure(u *client.Update[int64], _ *client.CacheOptions) {
	u.Execute = func(_ context.Context, _ string, _ client.Completion, n int64) error {
		stored.Add(n)
		return nil
	}
}
