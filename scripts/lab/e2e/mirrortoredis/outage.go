package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"phonond/scripts/harness/proctest"
)

// outage measures what unresponsive targets cost. It loads three clusters in alternation, so that background
// load affects them equally: one with stopped targets, one created without a mirror, and one without a mirror
// but with the extra replicas that a mirror needs. The first and the last differ only in the mirror itself.
type outage struct {
	load
	duration time.Duration // how long each cluster is loaded
	round    time.Duration
}

// variant is one of the clusters that outage compares, with its measurements.
type variant struct {
	name    string
	cluster *proctest.Cluster
	measurements
}

func (o outage) run(ctx context.Context, l *harness) error {
	return proctest.With(ctx, proctest.Options{Regions: regions}, func(plain *proctest.Cluster) error {
		return proctest.With(ctx, proctest.Options{Regions: regions, Config: l.config}, func(equal *proctest.Cluster) error {
			if err := withoutMirror(ctx, equal); err != nil {
				return err
			}
			return o.compare(ctx, l, []*variant{
				{name: "no mirror", cluster: plain},
				{name: "no mirror, as many replicas", cluster: equal},
				{name: "unresponsive targets", cluster: l.Cluster},
			})
		})
	})
}

// withoutMirror restarts the nodes of a cluster without the mirrors for which it was created.
func withoutMirror(ctx context.Context, c *proctest.Cluster) error {
	if err := c.Kill(c.Nodes()...); err != nil {
		return err
	}
	for _, n := range c.Nodes() {
		if err := n.Start("--mirror", "{}"); err != nil {
			return err
		}
	}
	return c.Start(ctx) // Start returns once the nodes are ready
}

func (o outage) compare(ctx context.Context, l *harness, all []*variant) error {
	for _, c := range all { // warm up, so that all keys exist and the nodes have allocated their memory
		if _, err := o.load.run(ctx, c.cluster, o.round); err != nil {
			return err
		}
	}
	if err := within(ctx, catchUpTimeout, l.caughtUp); err != nil {
		return err
	}
	before, err := l.Memory()
	if err != nil {
		return err
	}
	for _, t := range l.targets {
		if err := t.redis.Signal(syscall.SIGSTOP); err != nil {
			return err
		}
	}
	most := map[string]proctest.Memory{}
	for all[0].took < o.duration {
		for _, i := range rand.Perm(len(all)) {
			f, err := o.load.run(ctx, all[i].cluster, o.round)
			if err != nil {
				return err
			}
			all[i].add(f)
		}
		now, err := l.Memory()
		if err != nil {
			return err
		}
		for id, m := range now {
			most[id] = proctest.Memory{Used: max(most[id].Used, m.Used), Resident: max(most[id].Resident, m.Resident)}
		}
	}
	copied, took, err := o.catchUp(ctx, l)
	if err != nil {
		return err
	}
	after, err := l.Memory()
	if err != nil {
		return err
	}
	fmt.Printf("\n%-28s %10s %10s %10s %10s\n",
		fmt.Sprintf("%d clients, %v each", o.clients, o.duration), "writes/s", "p50", "p99", "p99.9")
	for _, c := range all {
		printRow(c.name, c.rate(), c.latencies)
	}
	fmt.Printf("\n%-28s %10s %10s %10s\n", "MiB in use (resident)", "before", "at most", "after")
	for _, id := range slices.Sorted(maps.Keys(most)) {
		show := func(m proctest.Memory) string { return fmt.Sprintf("%d (%d)", m.Used>>20, m.Resident>>20) }
		fmt.Printf("%-28s %10s %10s %10s\n", id, show(before[id]), show(most[id]), show(after[id]))
	}
	fmt.Printf("\nthe targets had caught up %v after they answered again: %d keys copied, %.0f a second\n\n",
		took.Round(time.Millisecond), copied, float64(copied)/took.Seconds())
	return l.checkConverged(ctx)
}

// catchUp resumes the suspended mirrors, and waits until they have caught up.
func (o outage) catchUp(ctx context.Context, l *harness) (copied int64, took time.Duration, err error) {
	before, err := l.copied()
	if err != nil {
		return 0, 0, err
	}
	began := time.Now()
	for _, t := range l.targets {
		err = errors.Join(err, t.redis.Signal(syscall.SIGCONT))
	}
	if err = errors.Join(err, within(ctx, catchUpTimeout, l.caughtUp)); err != nil {
		return 0, 0, err
	}
	took = time.Since(began)
	after, err := l.copied()
	return after - before, took, err
}
