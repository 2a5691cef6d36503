//go:build unix

// Command lab tests and measures clusters of real processes. Each of its programs is a package
// beside it, with a target of the Makefile that installs what it needs and runs it.
package main

import (
	"context"
	"fmt"
	"os"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/bench/backup"
	"phonond/scripts/lab/bench/noisyneighbor"
	"phonond/scripts/lab/bench/snapshot"
	"phonond/scripts/lab/chaos"
	"phonond/scripts/lab/compat/clients"
	"phonond/scripts/lab/compat/commands"
	"phonond/scripts/lab/e2e/alerts"
	"phonond/scripts/lab/e2e/console"
	"phonond/scripts/lab/e2e/deploy"
	"phonond/scripts/lab/e2e/exactlyonce"
	"phonond/scripts/lab/e2e/kubernetes"
	"phonond/scripts/lab/e2e/lifecycle"
	"phonond/scripts/lab/e2e/migration"
	"phonond/scripts/lab/e2e/mirror"
	"phonond/scripts/lab/e2e/stress"
	"phonond/scripts/lab/e2e/upgrade"
)

// programs are the subcommands.
var programs = []struct {
	name, what string
	run        func(ctx context.Context, args []string) error
}{
	{"torture", "causes 29 kinds of faults in a cluster, and checks what its clients saw", chaos.Run},
	{"mirror", "causes faults in clusters and in the Redis of each region, and compares them", mirror.Run},
	{"life", "replaces every node of a cluster, then its region, while clients hold locks", lifecycle.Run},
	{"moves", "moves a million keys to another region while clients work on them", migration.Run},
	{"upgrade", "upgrades clusters of each release to this version, node by node", upgrade.Run},
	{"updates", "injects faults at every step of a merge, and checks that each update is stored once", exactlyonce.Run},
	{"deploy", "follows docs/deploy.md to bring up a cluster with TLS in network namespaces", deploy.Run},
	{"pods", "fills nodes with the memory of the manifest for Kubernetes, and measures what they need", kubernetes.Run},
	{"rollout", "creates and updates nodes as Kubernetes does by the manifest, under load", kubernetes.Rollout},
	{"hostile", "attacks a node with idle connections, clients that never read, and garbage", stress.Hostile},
	{"waiters", "has 10,000 clients wait for one lock", stress.Waiters},
	{"sessions", "keeps 100,000 sessions in one group, which then end at the same time", stress.Sessions},
	{"neighbours", "measures how long clients wait while another one does large work", noisyneighbor.Run},
	{"compat", "compares replies with those of a real redis-server", commands.Run},
	{"clients", "runs typical programs with real clients and job queues", clients.Run},
	{"console", "opens every page of the console in a browser, and does what operators do there", console.Run},
	{"alerts", "breaks a cluster as the alerts for Prometheus describe, and checks that these fire", alerts.Run},
	{"backups", "measures what a backup costs, beside BGSAVE of a redis-server", backup.Run},
	{"snapshots", "measures what snapshots, keys and restarts cost", snapshot.Run},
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
