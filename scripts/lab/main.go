//go:build unix

// Command lab tests and measures clusters of real processes. Each of its programs is a package
// beside it, with a target of the Makefile that installs what it needs and runs it.
package main

import (
	"context"
	"fmt"
	"os"

	"phonond/scripts/lab/alerts"
	"phonond/scripts/lab/backups"
	"phonond/scripts/lab/clients"
	"phonond/scripts/lab/compat"
	"phonond/scripts/lab/console"
	"phonond/scripts/lab/crowds"
	"phonond/scripts/lab/deploy"
	"phonond/scripts/lab/life"
	"phonond/scripts/lab/mirror"
	"phonond/scripts/lab/moves"
	"phonond/scripts/lab/neighbours"
	"phonond/scripts/lab/pods"
	"phonond/scripts/lab/proctest"
	"phonond/scripts/lab/snapshots"
	"phonond/scripts/lab/torture"
	"phonond/scripts/lab/updates"
	"phonond/scripts/lab/upgrade"
)

// programs are the subcommands.
var programs = []struct {
	name, what string
	run        func(ctx context.Context, args []string) error
}{
	{"torture", "causes 29 kinds of faults in a cluster, and checks what its clients saw", torture.Run},
	{"mirror", "causes faults in clusters and in the Redis of each region, and compares them", mirror.Run},
	{"life", "replaces every node of a cluster, then its region, while clients hold locks", life.Run},
	{"moves", "moves a million keys to another region while clients work on them", moves.Run},
	{"upgrade", "upgrades clusters of each release to this version, node by node", upgrade.Run},
	{"updates", "injects faults at every step of a merge, and checks that each update is stored once", updates.Run},
	{"deploy", "follows docs/deploy.md to bring up a cluster with TLS in network namespaces", deploy.Run},
	{"pods", "fills nodes with the memory of the manifest for Kubernetes, and measures what they need", pods.Run},
	{"rollout", "creates and updates nodes as Kubernetes does by the manifest, under load", pods.Rollout},
	{"hostile", "attacks a node with idle connections, clients that never read, and garbage", crowds.Hostile},
	{"waiters", "has 10,000 clients wait for one lock", crowds.Waiters},
	{"sessions", "keeps 100,000 sessions in one group, which then end at the same time", crowds.Sessions},
	{"neighbours", "measures how long clients wait while another one does large work", neighbours.Run},
	{"compat", "compares replies with those of a real redis-server", compat.Run},
	{"clients", "runs typical programs with real clients and job queues", clients.Run},
	{"console", "opens every page of the console in a browser, and does what operators do there", console.Run},
	{"alerts", "breaks a cluster as the alerts for Prometheus describe, and checks that these fire", alerts.Run},
	{"backups", "measures what a backup costs, beside BGSAVE of a redis-server", backups.Run},
	{"snapshots", "measures what snapshots, keys and restarts cost", snapshots.Run},
}

func main() {
	if len(os.Args) > 1 {
		for _, p := range programs {
			if p.name == os.Args[1] {
				proctest.Main(p.name, os.Args[2:], p.run)
				return
			}
		}
	}
	fmt.Fprintln(os.Stderr, "usage: lab PROGRAM [flags]; lab PROGRAM -help lists the flags")
	for _, p := range programs {
		fmt.Fprintf(os.Stderr, "  %-10s %s\n", p.name, p.what)
	}
	os.Exit(2)
}
