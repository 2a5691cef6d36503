package mirrortoredis

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
)

// load is a SET workload in which each value carries the time at which its write was scheduled.
type load struct {
	clients int
	rate    int // total writes per second; 0 for no limit
	keys    int
}

// measurements are the results of a load.
type measurements struct {
	took      time.Duration
	latencies []time.Duration // latency of every write, measured from its scheduled time
}

// valueSize is the length of the values, about that of phonon's updates.
const valueSize = 200

// timestamped returns a value that contains the write's scheduled time.
func timestamped(due time.Time) string {
	text := fmt.Sprintf("at=%d;", due.UnixNano())
	return text + strings.Repeat("x", valueSize-len(text))
}

// timestampOf extracts the time from a value returned by timestamped.
func timestampOf(value string) (time.Time, bool) {
	text, ok := strings.CutPrefix(value, "at=")
	text, _, ok2 := strings.Cut(text, ";")
	nanos, err := strconv.ParseInt(text, 10, 64)
	return time.Unix(0, nanos), ok && ok2 && err == nil
}

// run writes through all nodes of a cluster for a while. Every write must succeed.
func (o load) run(ctx context.Context, c *proctest.Cluster, d time.Duration) (f measurements, err error) {
	began := time.Now()
	all := make([][]time.Duration, o.clients)
	err = proctest.Parallel(o.clients, func(i int) (err error) {
		all[i], err = o.write(ctx, c.Nodes()[i%len(c.Nodes())], began.Add(o.gap()*time.Duration(i)/time.Duration(o.clients)), began.Add(d))
		return err
	})
	return measurements{took: time.Since(began), latencies: slices.Concat(all...)}, err
}

// gap returns the time between two writes of a client.
func (o load) gap() time.Duration {
	if o.rate == 0 {
		return 0
	}
	return time.Duration(o.clients) * time.Second / time.Duration(o.rate)
}

func (o load) write(ctx context.Context, n *proctest.Node, due, until time.Time) (list []time.Duration, err error) {
	conn, err := n.Dial()
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	for ctx.Err() == nil && time.Now().Before(until) {
		if o.rate == 0 {
			due = time.Now()
		}
		time.Sleep(time.Until(due))
		if _, err := conn.Must("SET", fmt.Sprintf("Load.%d", rand.IntN(o.keys)), timestamped(due)); err != nil {
			return list, err
		}
		list = append(list, time.Since(due))
		due = due.Add(o.gap())
	}
	return list, ctx.Err()
}

// add adds the measurements of another round.
func (f *measurements) add(more measurements) {
	f.took += more.took
	f.latencies = append(f.latencies, more.latencies...)
}

// rate returns the number of writes a second.
func (f *measurements) rate() float64 { return float64(len(f.latencies)) / f.took.Seconds() }

// printRow prints a table row with a rate, and the p50, p99 and p99.9 of latencies.
func printRow(name string, rate float64, latencies []time.Duration) {
	at := func(q float64) time.Duration { return proctest.Quantile(latencies, q).Round(10 * time.Microsecond) }
	fmt.Printf("%-28s %10.0f %10v %10v %10v\n", name, rate, at(0.5), at(0.99), at(0.999))
}
