package mirrortoredis

import (
	"context"
	"fmt"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// steady measures the mirrors' lag at a constant write rate: from a write's scheduled time until the mirror
// executes it.
type steady struct {
	load
	duration time.Duration
}

func (o steady) run(ctx context.Context, l *harness) error {
	if err := within(ctx, catchUpTimeout, l.caughtUp); err != nil {
		return err
	}
	const warmUp = 3 * time.Second
	if _, err := o.load.run(ctx, l.Cluster, warmUp); err != nil {
		return err
	}
	lags := make([][]time.Duration, len(l.targets))
	var listening []*monitor
	for i, t := range l.targets {
		m, err := startMonitor(t.redis.Addr, func(c call) {
			if lag, ok := lagOf(c); ok {
				lags[i] = append(lags[i], lag)
			}
		})
		if err != nil {
			return err
		}
		defer m.conn.Close()
		listening = append(listening, m)
	}
	with, cpu, err := o.measure(ctx, l.Cluster)
	if err == nil {
		err = within(ctx, catchUpTimeout, l.caughtUp)
	}
	if err != nil {
		return err
	}
	for _, m := range listening {
		if err := m.close(); err != nil {
			return err
		}
	}
	fmt.Printf("\n%-28s %10s %10s %10s %10s\n",
		fmt.Sprintf("%v, target rate %d writes/s", o.duration, o.rate), "keys/s", "p50", "p99", "p99.9")

	printRow("answered by the cluster", with.rate(), with.latencies)
	for i, t := range l.targets {
		printRow("in the target of "+t.region, float64(len(lags[i]))/with.took.Seconds(), lags[i])
	}
	return proctest.With(ctx, proctest.Options{Regions: regions}, func(plain *proctest.Cluster) error {
		if _, err := o.load.run(ctx, plain, warmUp); err != nil {
			return err
		}
		without, plainCPU, err := o.measure(ctx, plain)
		if err != nil {
			return err
		}
		printRow("answered without a mirror", without.rate(), without.latencies)
		fmt.Printf("CPUs used by all nodes: %.2f, without a mirror %.2f\n\n", cpu/with.took.Seconds(), plainCPU/without.took.Seconds())
		return nil
	})
}

// measure loads a cluster, and returns the CPU time of its nodes in seconds.
func (o steady) measure(ctx context.Context, c *proctest.Cluster) (f measurements, cpu float64, err error) {
	_, before, err := c.Usage()
	if err != nil {
		return f, 0, err
	}
	if f, err = o.load.run(ctx, c, o.duration); err != nil {
		return f, 0, err
	}
	_, after, err := c.Usage()
	return f, (after - before).Seconds(), err
}

// lagOf returns the mirror's lag for one write: the value's age when the target stored it.
func lagOf(c call) (time.Duration, bool) {
	if !strings.EqualFold(c.args[0], "set") || len(c.args) < 3 {
		return 0, false
	}
	written, ok := timestampOf(c.args[2])
	return c.at.Sub(written), ok
}
