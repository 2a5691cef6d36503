//go:build unix

// Package stress has very many clients use a cluster at the same time: hostile clients, clients
// that wait for one lock, and clients with a session each.
package stress

import (
	"context"
	"fmt"
	"time"

	"phonond/scripts/harness/proctest"
)

// with starts a cluster whose nodes accept a number of clients, and calls use with a time limit.
func with(ctx context.Context, o proctest.Options, clients int, patience time.Duration, use func(context.Context, *proctest.Cluster) error) error {
	if err := proctest.AllowFiles(uint64(clients + 1000)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	o.Flags = append(o.Flags, fmt.Sprintf("--resp-max-clients=%d", clients+100))
	return proctest.With(ctx, o, func(c *proctest.Cluster) error { return use(ctx, c) })
}
