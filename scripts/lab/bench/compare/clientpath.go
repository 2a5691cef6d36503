//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/respclient"
)

// targetClients is the number of clients in the targets for throughput and CPU time.
const targetClients = 64

const (
	pipelineLength = 500
	pipelineValue  = 500  // bytes
	pipelinePiece  = 6000 // bytes per write, as in redis-py. With TLS, each is a record.
	// pipelinesPerRound evens out the count of commits, which is small and depends on timing.
	pipelinesPerRound = 10
)

// comparePipelines prints how many log entries a long pipeline to a follower takes, with TLS and without. Each
// entry costs the client a commit's round trip.
func (s *servers) comparePipelines(ctx context.Context, o options) error {
	withTLS, err := startClusters(ctx, o, o.builds(), secured, s.dir)
	if err != nil {
		return err
	}
	defer stopClusters(withTLS)
	without, err := startClusters(ctx, o, o.builds(), plain, s.dir)
	if err != nil {
		return err
	}
	defer stopClusters(without)
	commits := map[*testCluster][]float64{}
	for range o.rounds {
		for _, t := range slices.Concat(withTLS, without) {
			n, err := t.commitsPerPipeline()
			if err = errors.Join(err, ctx.Err()); err != nil {
				return fmt.Errorf("%s: %w", t.name, err)
			}
			commits[t] = append(commits[t], n)
		}
	}
	ratios := s.report.target(fmt.Sprintf("commits for a pipeline of %d, TLS to plain", pipelineLength), 1.3, 1.05)
	fmt.Printf("| commits for a pipeline of %d `SET`s | TLS | plain | ratio |\n|---|--:|--:|--:|\n", pipelineLength)
	for _, t := range withTLS {
		twin := without[slices.IndexFunc(without, func(p *testCluster) bool { return p.name == t.name })]
		a, b := proctest.Quantile(commits[t], 0.5), proctest.Quantile(commits[twin], 0.5)
		ratios[t.name] = a / b
		fmt.Printf("| %s | %.1f | %.1f | %.2f |\n", t.name, a, b, a/b)
	}
	fmt.Println()
	return nil
}

// commitsPerPipeline returns the mean over a round.
func (t *testCluster) commitsPerPipeline() (float64, error) {
	var requests []byte
	for i := range pipelineLength {
		requests = respclient.AppendCommand(requests, "SET", fmt.Sprintf("p%04d", i), strings.Repeat("x", pipelineValue))
	}
	before, err := groupInfo(t.leader)
	if err != nil {
		return 0, err
	}
	for range pipelinesPerRound {
		if err := sendPipeline(t.at(t.cluster.Others(t.leader)[0]), requests); err != nil {
			return 0, err
		}
	}
	after, err := groupInfo(t.leader)
	return (number(after, ",last_log=") - number(before, ",last_log=")) / pipelinesPerRound, err
}

// sendPipeline writes the requests in pieces to a new connection, and expects OK for each.
func sendPipeline(to endpoint, requests []byte) error {
	w, err := to.connect(0)
	if err != nil {
		return err
	}
	defer unix.Close(w.fd)
	for piece := range slices.Chunk(requests, pipelinePiece) {
		if _, err := w.stream.Write(piece); err != nil {
			return err
		}
	}
	want := bytes.Repeat([]byte("+OK\r\n"), pipelineLength)
	got := make([]byte, len(want))
	if _, err := io.ReadFull(w.stream, got); err != nil {
		return err
	}
	if !bytes.Equal(got, want) {
		return fmt.Errorf("unexpected replies to a pipeline: %.200q", bytes.ReplaceAll(got, []byte("+OK\r\n"), nil))
	}
	return nil
}

// compareForwarding prints the cluster's CPU time per lock pair, with all clients at one follower or at the leader.
func (s *servers) compareForwarding(ctx context.Context, o options) error {
	fmt.Printf("| lock pairs, %d clients | through a follower, ops/s | CPU µs | through the leader, ops/s | CPU µs | CPU ratio |\n|---|--:|--:|--:|--:|--:|\n",
		targetClients)
	for _, how := range []setup{secured, plain} {
		if err := s.measureForwarding(ctx, o, how); err != nil {
			return err
		}
	}
	fmt.Println()
	return nil
}

func (s *servers) measureForwarding(ctx context.Context, o options, how setup) error {
	clusters, err := startClusters(ctx, o, o.builds(), how, s.dir)
	if err != nil {
		return err
	}
	defer stopClusters(clusters)
	var all []worker
	for _, t := range clusters {
		if err := prepare(ctx, o, t.at(t.leader)); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
		all = append(all, worker{t.name, t.measurement(t.at(t.cluster.Others(t.leader)[0]), "pair", "forwarded", o.rowProfiles)},
			worker{t.name, t.measurement(t.at(t.leader), "pair", "direct", o.rowProfiles)})
	}
	results, err := interleave(ctx, o, all, targetClients)
	if err != nil {
		return err
	}
	ratios := s.report.target(fmt.Sprintf("lock pairs, %d clients, through a follower to through the leader, CPU, %s", targetClients, how),
		1.4, 1.15)
	for i, t := range clusters {
		follower, leader := results[2*i], results[2*i+1]
		ratios[t.name] = float64(follower.cpu) / float64(leader.cpu)
		fmt.Printf("| %s, %s | %.0f | %d | %.0f | %d | %.2f |\n", t.name, how,
			follower.perSecond, follower.cpu.Microseconds(), leader.perSecond, leader.cpu.Microseconds(), ratios[t.name])
	}
	return nil
}

// compareToEtcd prints the throughput of lock pairs with TLS and through all nodes, relative to etcd's.
func (s *servers) compareToEtcd(ctx context.Context, o options) error {
	all := s.workers(o, "pair")
	results, err := interleave(ctx, o, all, targetClients)
	if err != nil {
		return err
	}
	ratios := s.report.target(fmt.Sprintf("lock pairs a second, %d clients, TLS and all nodes, to etcd likewise", targetClients), 4, 7)
	fmt.Printf("| lock pairs, %d clients, TLS and all nodes | ops/s | p50/p99 ms | CPU µs | ratio to etcd |\n|---|--:|--:|--:|--:|\n",
		targetClients)
	for i, r := range results {
		name := all[i].name
		ratios[name] = r.perSecond / results[len(all)-1].perSecond
		fmt.Printf("| %s | %.0f | %s/%s | %d | %.2f |\n",
			name, r.perSecond, millis(r.p50), millis(r.p99), r.cpu.Microseconds(), ratios[name])
	}
	fmt.Println()
	return nil
}
