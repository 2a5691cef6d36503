//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"phonond/scripts/harness/proctest"
)

// raftLimit names the workload that compares phonond with its Raft library alone.
const raftLimit = "limit"

// compareToLimit prints the latency and the CPU time of one client's INCR, relative to those of the bare Raft library.
func (s *servers) compareToLimit(ctx context.Context, o options) error {
	bare, err := startBareRaft(ctx, s.dir)
	defer bare.stop()
	if err != nil {
		return err
	}
	bareLeader, err := findBareLeader(ctx, bare)
	if err != nil {
		return err
	}
	clusters, err := startClusters(ctx, o, o.builds(), plain, s.dir)
	if err != nil {
		return err
	}
	defer stopClusters(clusters)
	all := []worker{{"hashicorp/raft alone", func(ctx context.Context, clients int, d time.Duration) (result, error) {
		return drive(ctx, bareLeader, bare.pids(), workloads["incr"], clients, d)
	}}}
	for _, t := range clusters {
		if err := prepare(ctx, t.at(t.leader)); err != nil {
			return fmt.Errorf("%s: %w", t.name, err)
		}
		direct := t.measurement(t.at(t.leader), "incr")
		forwarded := t.measurement(t.at(t.cluster.Others(t.leader)[0]), "incr")
		all = append(all, worker{t.name, direct}, worker{t.name + ", through a follower", forwarded})
	}
	results, err := interleave(ctx, o, all, 1)
	if err != nil {
		return err
	}
	fmt.Print("| `INCR`, 1 client | ops/s | p50 µs | p50 ratio | CPU µs | CPU ratio |\n|---|--:|--:|--:|--:|--:|\n")
	for i, r := range results {
		latency := float64(r.p50) / float64(results[0].p50)
		cpu := float64(r.cpu) / float64(results[0].cpu)
		fmt.Printf("| %s | %.0f | %d | %.2f | %d | %.2f |\n",
			all[i].name, r.perSecond, r.p50.Microseconds(), latency, r.cpu.Microseconds(), cpu)
	}
	fmt.Println()
	return nil
}

// startBareRaft starts three replicas of ../bareraft. The caller must stop them, even after an error.
func startBareRaft(ctx context.Context, dir string) (started members, err error) {
	program := filepath.Join(dir, "bareraft")
	if err := proctest.BuildFrom(ctx, "scripts/lab", "./bench/bareraft", program); err != nil {
		return nil, err
	}
	const replicas = 3
	var addrs [2 * replicas]string
	for i := range addrs {
		if addrs[i], err = proctest.FreeAddr(); err != nil {
			return nil, err
		}
	}
	clients, peers := addrs[:replicas], addrs[replicas:]
	for i := range replicas {
		data, err := os.MkdirTemp(dir, "bareraft-")
		if err != nil {
			return started, err
		}
		cmd := exec.Command(program, slices.Concat([]string{data, clients[i], peers[i]}, peers)...)
		cmd.Stderr = os.Stderr
		p, err := proctest.StartProcess(cmd)
		if err != nil {
			return started, err
		}
		started = append(started, member{Process: p, client: clients[i]})
	}
	return started, nil
}

// findBareLeader waits until one of the replicas accepts a write.
func findBareLeader(ctx context.Context, replicas members) (leader endpoint, err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	err = proctest.Until(ctx, func() (failures error) {
		for _, r := range replicas {
			leader = plainAt(r.client)
			_, err := drive(ctx, leader, nil, workloads["incr"], 1, 0)
			if err == nil {
				return nil
			}
			failures = errors.Join(failures, err)
		}
		return failures
	})
	return leader, err
}
