//go:build unix

// Package keymigration migrates a million keys to another region while clients use both these and other keys. It
// prints the write throughput on the other keys before, during and after the migration, and the longest stalls.
// It fails if a key is lost, changed or duplicated, if a counter contradicts the replies, or if a fencing token
// does not increase. "make moves" runs it.
package keymigration

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"strconv"
	"time"

	"phonond/scripts/harness/proctest"
)

// Prefixes of the keys that migrate and of the keys that stay.
const (
	moving  = "m:"
	staying = "other:"
)

// batch is the pipeline length for checking the keys.
const batch = 1000

// options holds the command-line flags.
type options struct {
	keys, clients int
	each          time.Duration
	timeout       time.Duration
	turn          time.Duration
	store         string
}

// Run runs the subcommand "moves" with the given command-line arguments.
func Run(ctx context.Context, args []string) error {
	var o options
	fs := flag.NewFlagSet("moves", flag.ContinueOnError)
	fs.IntVar(&o.keys, "keys", 1_000_000, "number of `keys` to migrate")
	fs.IntVar(&o.clients, "clients", 16, "`clients` that write other keys")
	fs.DurationVar(&o.each, "time", 15*time.Second, "how long to measure before and after the migration")
	fs.DurationVar(&o.timeout, "patience", 30*time.Minute, "timeout for the migration")
	fs.DurationVar(&o.turn, "turn", time.Minute, "length of the alternating periods in which the migration runs and is paused")
	fs.StringVar(&o.store, "store", "wal", "the log `store`: wal or bolt")
	if err := fs.Parse(args); err != nil {
		return err
	}
	// Both groups have a replica on each of the three nodes.
	regions := []proctest.Region{{Name: "east", Nodes: 2}, {Name: "west", Nodes: 1}}
	return proctest.With(ctx, proctest.Options{Regions: regions, Config: "log_store: " + o.store + "\n"}, func(c *proctest.Cluster) error {
		return run(ctx, o, c)
	})
}

func run(ctx context.Context, o options, c *proctest.Cluster) error {
	admin, err := c.Nodes()[0].Dial()
	if err != nil {
		return err
	}
	defer admin.Close()
	if err := c.Nodes()[0].AwaitLatestFeatures(ctx); err != nil {
		return err
	}
	began := time.Now()
	if err := c.Nodes()[0].Fill(o.keys, func(i int) (string, string) { return name(i), value(i) }); err != nil {
		return err
	}
	fmt.Printf("%d keys were stored in %.0f s\n", o.keys, time.Since(began).Seconds())
	w, err := start(c, o.clients)
	if err != nil {
		return err
	}
	defer w.end()
	wait := func() error {
		proctest.Sleep(ctx, o.each)
		return ctx.Err()
	}
	for _, part := range []struct {
		name string
		do   func() error
	}{
		{"before migration", wait},
		{"during migration", func() error {
			stop := w.alternate(c, o)
			return errors.Join(migrate(ctx, c, admin, o.timeout), stop())
		}},
		{"after migration", wait},
	} {
		w.reset()
		began := time.Now()
		if err := part.do(); err != nil {
			return err
		}
		took := time.Since(began)
		fmt.Printf("%-16s %6.1f s, other keys: %5.0f writes/s, longest pause %v; moving keys: longest pause %v\n",
			part.name, took.Seconds(), float64(w.staying.done.Load())/took.Seconds(), w.staying.pause(),
			w.moving.pause())
	}
	if err := w.end(); err != nil {
		return err
	}
	fmt.Printf("the migrated lock was granted %d times; %d increments were rejected\n", w.grants.Load(), w.rejected.Load())
	return check(admin, o.keys, w)
}

// migrate migrates the keys, and prints how long each fifth of the slots took.
func migrate(ctx context.Context, c *proctest.Cluster, admin *proctest.Conn, timeout time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if _, err := admin.Must("PHONON.PLACE", "PREFIX", moving, "west"); err != nil {
		return err
	}
	next, last := int64(20), time.Now()
	return proctest.Until(ctx, func() error {
		for _, n := range c.Nodes() {
			if !n.Running() {
				cancel()
				return fmt.Errorf("node %s has exited", n.ID)
			}
		}
		v, err := admin.Must("PHONON.PLACE", "LIST")
		if err != nil {
			return err
		}
		percent := v.Field("moved_percent").Int
		if percent >= next {
			fmt.Printf("  %3d %% moved, the last part in %.1f s\n", percent, time.Since(last).Seconds())
			next, last = percent/20*20+20, time.Now()
		}
		if percent < 100 {
			return fmt.Errorf("%d %% of the slots have moved", percent)
		}
		return nil
	})
}

func name(i int) string { return moving + strconv.Itoa(i) }

func value(i int) string { return "value " + strconv.Itoa(i) }

// check verifies the value of every key. Together with the right DBSIZE, that shows that each key exists
// exactly once.
func check(c *proctest.Conn, keys int, w *workers) error {
	wrong := 0
	for i := 0; i < keys; {
		first := i
		var commands [][]string
		for ; i < keys && len(commands) < batch; i++ {
			commands = append(commands, []string{"GET", name(i)})
		}
		replies, err := c.Pipe(commands)
		if err != nil {
			return err
		}
		for j, v := range replies {
			if v.Str != value(first+j) {
				wrong++
				if wrong <= 5 {
					fmt.Printf("%s is %q\n", name(first+j), v.Str)
				}
			}
		}
	}
	if wrong > 0 {
		return fmt.Errorf("%d of %d keys are lost or wrong", wrong, keys)
	}
	counters, err := w.check(c)
	if err != nil {
		return err
	}
	size, err := c.Must("DBSIZE")
	if err == nil && int(size.Int) != keys+counters {
		err = fmt.Errorf("DBSIZE is %d, want %d", size.Int, keys+counters)
	}
	if err == nil {
		fmt.Printf("all %d keys exist exactly once, with the right values\n", size.Int)
	}
	return err
}
