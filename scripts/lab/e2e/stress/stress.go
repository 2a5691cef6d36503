//go:build unix

// Package stress loads a cluster of real processes with very many clients: hostile ones, waiters for one lock,
// and sessions. "make hostile", "make waiters" and "make sessions" run it at full size, and package e2e runs
// short versions.
package stress

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"phonond/scripts/harness/proctest"
)

// withCluster starts a cluster whose nodes accept the given number of clients, and calls use with a timeout.
func withCluster(
	ctx context.Context, o proctest.Options, clients int, timeout time.Duration,
	use func(context.Context, *proctest.Cluster) error,
) error {
	if err := proctest.RaiseFileLimit(uint64(clients + 1000)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	o.Flags = append(o.Flags, fmt.Sprintf("--resp-max-clients=%d", clients+100))
	return proctest.With(ctx, o, func(c *proctest.Cluster) error { return use(ctx, c) })
}

// Phase has the measurements of one phase of a stress test.
type Phase struct {
	Name      string
	Latencies proctest.Latencies // latencies of the well-behaved client's commands
	Resident  int64              // the node's memory at the end, in bytes
}

func (p Phase) String() string {
	return fmt.Sprintf("%-45s %6d commands, %v, %d MiB resident", p.Name, len(p.Latencies), p.Latencies, p.Resident>>20)
}

// during measures a well-behaved client's latency while the attack runs, for at least minCommands commands.
func during(ctx context.Context, work *proctest.Conn, attack func(ctx context.Context)) (Phase, error) {
	ctx, cancel := context.WithCancel(ctx)
	var attacking sync.WaitGroup
	var over atomic.Bool
	attacking.Go(func() {
		attack(ctx)
		over.Store(true)
	})
	defer attacking.Wait()
	defer cancel()
	var took []time.Duration
	for i := 0; !over.Load() || i < minCommands; i++ {
		key := fmt.Sprintf("stress:%d", i%100)
		value := strconv.Itoa(i)
		for _, args := range [][]string{{"SET", key, value}, {"GET", key}} {
			began := time.Now()
			v, err := work.Must(args...)
			took = append(took, time.Since(began))
			if err != nil {
				return Phase{}, err
			}
			if args[0] == "GET" && v.Str != value {
				return Phase{}, fmt.Errorf("GET %s = %q, want %q", key, v.Str, value)
			}
		}
		if ctx.Err() != nil {
			return Phase{}, ctx.Err()
		}
	}
	return Phase{Latencies: took}, nil
}
