//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"

	"phonond/scripts/lab/e2e/exactlyonce"
)

// flushing names the workload in which the Go or Python client's write-back cache flushes all its entries.
const flushing = "flush"

const flushedEntries = 10_000

// compareFlushes prints the cost of flushing a client's cache, compared with an earlier release.
func (s *servers) compareFlushes(ctx context.Context, o options) error {
	o.release = cmp.Or(o.release, "0.2.1")
	present, err := exactlyonce.OpenVersion(ctx, "", filepath.Join(s.dir, "present"))
	if err != nil {
		return err
	}
	released, err := exactlyonce.OpenVersion(ctx, o.release, filepath.Join(s.dir, "released"))
	if err != nil {
		return err
	}
	for _, v := range []*exactlyonce.Version{present, released} {
		if err := v.BuildWorkers(ctx); err != nil {
			return err
		}
	}
	program, err := released.BuildServer(ctx)
	if err != nil {
		return err
	}
	starting, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	old, err := startCluster(starting, build{o.release, program, ""}, plain, filepath.Join(s.dir, "released-cluster"), "")
	if err != nil {
		return err
	}
	defer old.cluster.Close()
	if err := exactlyonce.AwaitFeatures(ctx, s.clusters[0].leader.Addr()); err != nil {
		return err
	}

	fmt.Printf("| flush of %d entries | payloads | round trips | s | %[2]s: round trips | s | ratio | at %[3]s: round trips | s |\n", flushedEntries, o.release, roundTrip)
	fmt.Println("|---|---|--:|--:|--:|--:|--:|--:|--:|")
	for _, client := range []string{exactlyonce.Go, exactlyonce.Python} {
		for _, payloads := range []bool{false, true} {
			near := exactlyonce.Flush{Version: present, Client: client, Entries: flushedEntries, Payloads: payloads}
			// The old release is not measured with added latency: its tens of thousands of round trips would
			// take up to an hour.
			far, before := near, near
			far.Latency, before.Version = roundTrip, released
			var costs [3]exactlyonce.Cost
			for i, f := range []exactlyonce.Flush{near, before, far} {
				t := s.clusters[0]
				if f.Version == released {
					t = old
				}
				if f.Node, err = t.currentLeader(ctx); err != nil {
					return err
				}
				if costs[i], err = f.Measure(ctx); err != nil {
					return fmt.Errorf("%s on %s: %w", client, t.name, err)
				}
			}
			fmt.Printf("| %s | %t | %d | %.2f | %d | %.1f | %.3f | %d | %.2f |\n", client, payloads,
				costs[0].RoundTrips, costs[0].Time.Seconds(), costs[1].RoundTrips, costs[1].Time.Seconds(),
				costs[0].Time.Seconds()/costs[1].Time.Seconds(), costs[2].RoundTrips, costs[2].Time.Seconds())
		}
	}
	fmt.Println()
	return nil
}
