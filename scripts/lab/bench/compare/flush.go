//go:build linux

package main

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"phonond/scripts/lab/e2e/exactlyonce"
)

// flushing names the workload in which the Go or Python client's write-back cache flushes all its entries.
const flushing = "flush"

const flushedEntries = 10_000

// compareFlushes prints the cost of flushing a client's cache, and with -release also that of the release.
func (s *servers) compareFlushes(ctx context.Context, o options) error {
	present, err := exactlyonce.OpenVersion(ctx, "", filepath.Join(s.dir, "present"))
	if err != nil {
		return err
	}
	if err := exactlyonce.AwaitFeatures(ctx, s.clusters[0].leader.Addr()); err != nil {
		return err
	}
	fmt.Printf("| flush of %d entries | payloads | round trips | s | at %s: round trips | s |\n", flushedEntries, roundTrip)
	fmt.Println("|---|---|--:|--:|--:|--:|")
	defer fmt.Println()
	if err := printFlushes(ctx, present, s.clusters[0], ""); err != nil || o.release == "" {
		return err
	}

	released, err := exactlyonce.OpenVersion(ctx, o.release, filepath.Join(s.dir, "released"))
	if err != nil {
		return err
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
	return printFlushes(ctx, released, old, o.release)
}

// printFlushes prints the rows of one version's clients. release is "" for this checkout.
func printFlushes(ctx context.Context, v *exactlyonce.Version, t *testCluster, release string) (err error) {
	if err := v.BuildWorkers(ctx); err != nil {
		return err
	}
	for _, client := range []string{exactlyonce.Go, exactlyonce.Python} {
		for _, payloads := range []bool{false, true} {
			fmt.Printf("| %s | %t |", clientLabel(client, release), payloads)
			var cost exactlyonce.Cost
			for _, latency := range []time.Duration{0, roundTrip} {
				if cost.RoundTrips > flushedEntries { // 0.2.1 does not pipeline, and would take up to an hour with latency
					fmt.Print(" | |")
					continue
				}
				f := exactlyonce.Flush{Version: v, Client: client, Entries: flushedEntries, Payloads: payloads, Latency: latency}
				if f.Node, err = t.currentLeader(ctx); err != nil {
					return err
				}
				if cost, err = f.Measure(ctx); err != nil {
					return fmt.Errorf("%s on %s: %w", client, t.name, err)
				}
				fmt.Printf(" %d | %.2f |", cost.RoundTrips, cost.Time.Seconds())
			}
			fmt.Println()
		}
	}
	return nil
}

// clientLabel names a client library in a table. release is "" for this checkout.
func clientLabel(client, release string) string { return strings.TrimSpace(client + " " + release) }
