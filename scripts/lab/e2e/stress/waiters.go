//go:build unix

package stress

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"time"

	"phonond/scripts/harness/proctest"
)

// Waiters has clients wait for one lock through four nodes in two regions, and kills some of the
// clients. Then each client in the queue gets the lock and releases it. It prints how fast that
// was, in which order, and how much memory it took. It fails if a waiter is passed over, a dead
// client gets the lock, or the memory is not released.
func Waiters(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("waiters", flag.ContinueOnError)
	waiters := fs.Int("waiters", 10_000, "`clients` that wait")
	killed := fs.Int("killed", 2_000, "`clients` of them that die while they wait")
	patience := fs.Duration("patience", 15*time.Minute, "how long all of it may take")
	if err := fs.Parse(args); err != nil {
		return err
	}
	regions := []proctest.Region{{Name: "east", Nodes: 2}, {Name: "west", Nodes: 2}}
	return with(ctx, proctest.Options{Regions: regions}, *waiters, *patience, func(ctx context.Context, c *proctest.Cluster) error {
		r, err := proctest.Line{Waiters: *waiters, Killed: *killed, Settle: true}.Run(ctx, c, func(s string) { fmt.Println(s) })
		if err != nil {
			return err
		}
		return reportRound(r, c)
	})
}

// reportRound prints the measurements. It returns an error with the logs of the nodes if waiters
// were passed over.
func reportRound(r proctest.Round, c *proctest.Cluster) error {
	fmt.Printf("%d grants in %v, %.0f a second, %.2f log entries each; %d out of order, %d ghosts\n",
		r.Granted, r.Took.Round(time.Millisecond), float64(r.Granted)/r.Took.Seconds(), float64(r.Entries)/float64(r.Granted), r.OutOfOrder, r.Ghosts)
	var ids []string
	for id := range r.Before {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	for _, id := range ids {
		b, m, a := r.Before[id], r.Most[id], r.After[id]
		fmt.Printf("%s: MiB in use (resident): %d (%d) before, %d (%d) with all waiters, %d (%d) after\n",
			id, b.Used>>20, b.Resident>>20, m.Used>>20, m.Resident>>20, a.Used>>20, a.Resident>>20)
	}
	fmt.Printf("memory released after %v\n", r.Settled.Round(time.Second))
	if r.OutOfOrder+r.Ghosts > 0 {
		return fmt.Errorf("%d waiters were passed over, %d dead clients got the lock\n%s", r.OutOfOrder, r.Ghosts, c.Logs())
	}
	return nil
}
