//go:build unix

package stress

import (
	"context"
	"flag"
	"fmt"
	"maps"
	"slices"
	"time"

	"phonond/scripts/harness/proctest"
)

// Sessions opens a hundred thousand sessions in one group, each with a lock, and keeps them alive
// over a few connections. Then all of them end at the same time. It prints what that costs, and
// fails if a session ends too early.
func Sessions(ctx context.Context, args []string) error {
	l := proctest.Leases{}
	fs := flag.NewFlagSet("sessions", flag.ContinueOnError)
	fs.IntVar(&l.Sessions, "sessions", 100_000, "how many")
	fs.IntVar(&l.Conns, "conns", 64, "`connections` that they share")
	fs.DurationVar(&l.TTL, "ttl", 30*time.Second, "`time` to live of each")
	fs.DurationVar(&l.Keep, "keep", 2*time.Minute, "how long they are kept alive")
	fs.BoolVar(&l.Locks, "locks", true, "each holds a lock")
	patience := fs.Duration("patience", 30*time.Minute, "how long all of it may take")
	if err := fs.Parse(args); err != nil {
		return err
	}
	return with(ctx, proctest.Options{Regions: []proctest.Region{{Name: "east", Nodes: 3}}}, l.Conns, *patience, func(ctx context.Context, c *proctest.Cluster) error {
		t, err := l.Run(ctx, c)
		if err == nil {
			reportTenure(l, t)
		}
		return err
	})
}

func reportTenure(l proctest.Leases, t proctest.Tenure) {
	t.Opening.Name, t.Ending.Name = "while they are opened", "while they end"
	fmt.Printf("%d sessions opened in %v\n", l.Sessions, t.Opened.Round(time.Millisecond))
	fmt.Printf("%d keep-alives in %v, %.0f a second, %d log entries, %.2f CPUs of all nodes\n",
		t.KeepAlives, t.Kept, float64(t.KeepAlives)/t.Kept.Seconds(), t.Entries, t.CPU.Seconds()/t.Kept.Seconds())
	fmt.Printf("without keep-alives the first ended after %v, the last after %v\n", t.FirstEnd.Round(time.Millisecond), t.LastEnd.Round(time.Millisecond))
	for _, id := range slices.Sorted(maps.Keys(t.Memory)) {
		fmt.Printf("%s: %d MiB in use, %d resident\n", id, t.Memory[id].Used>>20, t.Memory[id].Resident>>20)
	}
	fmt.Println("another client:")
	fmt.Println(t.Opening)
	fmt.Println(t.Ending)
}
