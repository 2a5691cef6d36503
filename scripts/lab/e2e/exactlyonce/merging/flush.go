//go:build unix

package merging

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// Flush describes a benchmark in which one worker flushes a full cache, and holds the last reference to each
// record.
type Flush struct {
	Node     *proctest.Node // the leader of the records' group
	Program  *rig.Program   // from [BuildWorker]
	Client   string         // [rig.Go] or [rig.Python]
	Entries  int
	Payloads bool          // whether the cluster already holds an earlier update of every record before the flush
	Latency  time.Duration // added to each round trip of the flush
}

// Cost is the result of a measurement.
type Cost struct {
	Time time.Duration
	// RoundTrips counts the worker's requests that reached the proxy while their connection had none
	// outstanding, so a pipeline counts once. It includes handshakes and heartbeats.
	RoundTrips int64
}

// flushTimeout is long enough for a client that needs several round trips per entry.
const flushTimeout = 10 * time.Minute

// Measure fills the cache, and measures the flush. It fails unless every event is stored once and nothing is left.
func (f Flush) Measure(ctx context.Context) (cost Cost, _ error) {
	c := newExperiment(settings{
		nodes:   []string{f.Node.Addr()},
		program: f.Program,
		client:  f.Client,
		timeout: flushTimeout,
		ttl:     30 * time.Second,
		soft:    never,
		hard:    never,
		size:    f.Entries,
		noWait:  true,
	})
	records := make([]string, f.Entries)
	for i := range records {
		records[i] = fmt.Sprint("r", i)
	}
	v := c.run(ctx, func(ctx context.Context) error {
		w, err := c.startWorker(ctx, "worker")
		if err != nil {
			return err
		}
		if err := w.do(ctx, "fill", c.issue(records)...); err != nil {
			return err
		}
		if f.Payloads {
			if err := c.seed(f.Node, records); err != nil {
				return err
			}
		}
		w.proxy.Latency.Store(int64(f.Latency))
		began := time.Now()
		before := w.proxy.RoundTrips.Load()
		if err := w.flush(ctx); err != nil {
			return err
		}
		cost = Cost{Time: time.Since(began), RoundTrips: w.proxy.RoundTrips.Load() - before}
		return c.awaitClean(ctx, 0) // no waiting: cleanup left to the background would be missing from the cost
	}, func() {})
	return cost, v.err()
}

// seed writes one earlier update of each record to the cluster, in the format of released clients.
func (c *experiment) seed(node *proctest.Node, records []string) error {
	var payloads [][]byte
	for pair := range slices.Chunk(c.issue(records), 2) {
		var record any = pair[1:]
		if c.client != rig.Go {
			record = map[string]any{"class": c.id, "resource_id": c.prefix() + pair[0], "_id": pair[0], "spec": nil,
				"doc": map[string]any{"events": pair[1:]}, "collection": c.id, "database": "test"}
		}
		payload, err := json.Marshal(record)
		if err != nil {
			return err
		}
		payloads = append(payloads, payload)
		c.ledger.Acknowledge(pair[1])
	}
	return node.Fill(len(records), func(i int) (string, string) { return c.prefix() + records[i], string(payloads[i]) })
}
