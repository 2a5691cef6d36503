package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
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
func (o load) run(ctx context.Context, c *proctest.Cluster, d time.Duration) (measurements, error) {
	nodes := c.Nodes()
	traffic := proctest.Traffic{
		Clients: o.clients,
		Rate:    o.rate,
		Dial:    func(client int) (*proctest.Conn, error) { return nodes[client%len(nodes)].Dial() },
		Send: func(op proctest.Op) error {
			_, err := op.Conn.Must("SET", fmt.Sprintf("Load.%d", rand.IntN(o.keys)), timestamped(op.Due))
			return err
		},
	}
	began := time.Now()
	latencies, err := traffic.Measure(func(int) bool { return ctx.Err() == nil && time.Since(began) < d })
	return measurements{took: time.Since(began), latencies: latencies}, errors.Join(err, ctx.Err())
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
