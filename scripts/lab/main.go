//go:build unix

// Command lab runs the long scenarios and benchmarks on clusters of real processes. Each subcommand is
// a package in chaos, e2e, compat or bench; lab.mk has the make targets that install their requirements
// and run them. The lab is a module of its own, and the product never imports it.
package main

import (
	"context"
	"fmt"
	"os"

	"phonond/cluster/test/snapshotbench"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/bench/backup"
	"phonond/scripts/lab/bench/noisyneighbor"
	"phonond/scripts/lab/bench/performance"
	"phonond/scripts/lab/chaos"
	"phonond/scripts/lab/compat/clients"
	"phonond/scripts/lab/compat/commands"
	"phonond/scripts/lab/e2e/alerts"
	"phonond/scripts/lab/e2e/compose"
	"phonond/scripts/lab/e2e/console"
	"phonond/scripts/lab/e2e/deployguide"
	"phonond/scripts/lab/e2e/exactlyonce"
	"phonond/scripts/lab/e2e/expensive"
	"phonond/scripts/lab/e2e/keymigration"
	"phonond/scripts/lab/e2e/kubernetes"
	"phonond/scripts/lab/e2e/lifecycle"
	"phonond/scripts/lab/e2e/mirrortoredis"
	"phonond/scripts/lab/e2e/stress"
	"phonond/scripts/lab/e2e/upgrade"
)

// subcommands lists the scenarios and benchmarks. "make release-check" runs each of them.
var subcommands = []struct {
	name, what string
	run        func(ctx context.Context, args []string) error
}{
	{"torture", "injects faults into a cluster, and checks the clients' histories", chaos.Run},
	{"mirror", "injects faults into clusters and their Redis mirrors, and compares the two", mirrortoredis.Run},
	{"life", "replaces every node of a cluster, then its region, while clients hold locks", lifecycle.Run},
	{"moves", "migrates a million keys to another region while clients use them", keymigration.Run},
	{"upgrade", "upgrades clusters of the supported releases to this version, node by node", upgrade.Run},
	{"updates", "injects faults into workers, databases and nodes; checks that each update is stored once", exactlyonce.Run},
	{"deploy", "runs the commands of the deployment guide in network namespaces", deployguide.Run},
	{"drill", "destroys a cluster, and restores its nightly backup from a bucket", deployguide.Drill},
	{"compose", "runs the services of compose.yaml in the image", compose.Run},
	{"pods", "checks that full nodes stay within the memory limit of the Kubernetes manifest", kubernetes.Run},
	{"rollout", "creates, updates and scales a cluster as Kubernetes would from the manifest, under load", kubernetes.Rollout},
	{"hostile", "stresses a node with idle connections, clients that never read, and garbage", stress.Hostile},
	{"expensive", "sends the most expensive small input of every command to nodes with little memory", expensive.Main},
	{"sizes", "times every command on a small and a large value, beside redis-server", expensive.Sizes},
	{"waiters", "queues 10,000 clients for one lock", stress.Waiters},
	{"sessions", "keeps 100,000 sessions in one group, then lets them all expire together", stress.Sessions},
	{"neighbours", "measures latency while another client runs expensive commands", noisyneighbor.Run},
	{"compat", "compares replies with those of a real redis-server", commands.Run},
	{"clients", "runs real client libraries and job queues against a cluster", clients.Run},
	{"console", "opens every page of the web console in a browser, and tries its actions", console.Run},
	{"alerts", "injects faults, and checks that a real Prometheus fires the expected alerts", alerts.Run},
	{"backups", "measures the cost of a backup, against that of BGSAVE in redis-server", backup.Run},
	{"snapshots", "measures the cost of a snapshot, the memory per key, and the restart time", snapshotbench.Run},
	{"performance", "runs the manual's benchmarks, and updates their tables and pictures", performance.Run},
}

func main() {
	if len(os.Args) > 1 {
		for _, p := range subcommands {
			if p.name == os.Args[1] {
				proctest.Main(p.name, os.Args[2:], p.run)
				return
			}
		}
	}
	fmt.Fprintln(os.Stderr, "usage: lab COMMAND [flags]; lab COMMAND -help lists the flags")
	for _, p := range subcommands {
		fmt.Fprintf(os.Stderr, "  %-11s %s\n", p.name, p.what)
	}
	os.Exit(2)
}
