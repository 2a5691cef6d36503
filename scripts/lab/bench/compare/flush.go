//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"phonond/scripts/lab/e2e/exactlyonce/merging"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// flushing names the workload in which the Go or Python client's write-back cache flushes all its entries.
const flushing = "flush"

const flushedEntries = 10_000

// flusher is one version of the clients, with a cluster of the same version.
type flusher struct {
	release string // "" for this checkout
	version *rig.Version
	program *rig.Program
	cluster *testCluster
}

// compareFlushes prints the cost of flushing a client's cache, and with -release also that of the release.
//
// With payloads, the cluster already holds a record for each update. The first merge then only returns that record,
// so the worker has to combine the two and merge again. Round trips are summed over the worker's connections, and
// include handshakes, heartbeats and polls. A pipeline counts once.
func (s *servers) compareFlushes(ctx context.Context, o options) error {
	present, err := rig.OpenVersion(ctx, "", filepath.Join(s.dir, "present"))
	if err != nil {
		return err
	}
	flushers := []flusher{{version: present, cluster: s.clusters[0]}}
	if o.release != "" {
		old, err := s.startRelease(ctx, o.release)
		if err != nil {
			return err
		}
		defer old.cluster.cluster.Close()
		flushers = append(flushers, old)
	}
	for i, f := range flushers {
		if flushers[i].program, err = merging.BuildWorker(ctx, f.version); err != nil {
			return err
		}
	}
	if err := s.clusters[0].leader.AwaitLatestFeatures(ctx); err != nil {
		return err
	}
	fmt.Printf("| flush of %d entries | payloads | round trips | s | at %s: round trips | s |\n", flushedEntries, roundTrip)
	fmt.Println("|---|---|--:|--:|--:|--:|")
	defer fmt.Println()
	for _, client := range []string{rig.Go, rig.Python} {
		for _, payloads := range []bool{false, true} {
			flush := merging.Flush{Client: client, Entries: flushedEntries, Payloads: payloads}
			if err := printFlushes(ctx, flushers, flush, o.rounds); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *servers) startRelease(ctx context.Context, release string) (f flusher, err error) {
	f.release = release
	if f.version, err = rig.OpenVersion(ctx, release, filepath.Join(s.dir, "released")); err != nil {
		return f, err
	}
	program, err := f.version.BuildServer(ctx)
	if err != nil {
		return f, err
	}
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	f.cluster, err = startCluster(starting, build{release, program, ""}, plain, filepath.Join(s.dir, "released-cluster"), "")
	return f, err
}

// printFlushes prints a row for each flusher, with the medians of interleaved rounds.
func printFlushes(ctx context.Context, flushers []flusher, flush merging.Flush, rounds int) error {
	near, far := make([][]merging.Cost, len(flushers)), make([][]merging.Cost, len(flushers))
	for range rounds {
		for i, f := range flushers {
			cost, err := f.measure(ctx, flush, 0)
			near[i] = append(near[i], cost)
			if err == nil {
				cost, err = f.measure(ctx, flush, roundTrip)
				far[i] = append(far[i], cost)
			}
			if err != nil {
				return fmt.Errorf("%s on %s: %w", flush.Client, f.cluster.name, err)
			}
		}
	}
	for i, f := range flushers {
		fmt.Printf("| %s | %t | %s | %s |\n", clientLabel(flush.Client, f.release), flush.Payloads, medianCost(near[i]), medianCost(far[i]))
	}
	return nil
}

func (f flusher) measure(ctx context.Context, flush merging.Flush, latency time.Duration) (cost merging.Cost, err error) {
	flush.Program = f.program
	flush.Latency = latency
	if flush.Node, err = f.cluster.currentLeader(ctx); err != nil {
		return cost, err
	}
	return flush.Measure(ctx)
}

// medianCost returns the two cells of the measurement with the median time.
func medianCost(costs []merging.Cost) string {
	slices.SortFunc(costs, func(a, b merging.Cost) int { return cmp.Compare(a.Time, b.Time) })
	median := costs[len(costs)/2]
	return fmt.Sprintf("%d | %.2f", median.RoundTrips, median.Time.Seconds())
}

// clientLabel names a client library in a table. release is "" for this checkout.
func clientLabel(client, release string) string { return strings.TrimSpace(client + " " + release) }
