// Package sim injects faults into clusters in virtual time, and checks the histories of their clients. Only
// tests use it ("make sim"); it never starts a real process or opens a socket.
//
// A seed determines a run: the cluster (regions, latencies, log store, limits), the workloads and the fault
// schedule. A run is one testing/synctest bubble, in which minutes of virtual time take about a second. The
// seed does not determine goroutine scheduling, so a failing seed fails often but not always; repeat it several
// times.
//
// plan.go chooses the cluster, clients.go drives the workloads of package suite, and nemesis.go schedules the
// faults in faults*.go. monitor.go checks the replicas and disks during the run.
package sim

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/suite"
)

// Options override choices of the seed.
type Options struct {
	Seed     uint64
	Faults   []string // the fault kinds; if empty, the seed picks them
	Store    string   // the Raft log store: "bolt" or "wal"
	Shape    string   // the number of nodes per region, such as "2+2"
	Workload string   // [OrderWorkload] to run only list-append, or "" for all workloads
	Dir      string   // the directory for the disks, kept after the run; by default a temporary one
}

// Result is the result of a run.
type Result struct {
	Seed       uint64
	Plan       string // a description of the run's cluster and fault kinds
	Virtual    time.Duration
	Totals     suite.Totals
	LocalReads int // a lower bound on the reads that a local replica served, in all workloads
	Faults     map[string]int
	Recovery   time.Duration // the time from the end of the last fault until every node served every group
	Violations []string
	Log        string // the logs of the nodes, if there are violations
}

// Run runs one simulation and checks its history.
func Run(t *testing.T, o Options) Result {
	var r *run
	synctest.Test(t, func(t *testing.T) {
		r = newRun(t, o)
		r.simulate()
	})
	report := r.suite.Check(history.CheckOptions{
		MaxDuration: answerWithin, Healed: r.healed, Grace: lockGrace, Stable: r.healed + stableAfter,
		WakeWithin: wakeWithin + leaderReturnTrips*r.plan.interRegionRTT, SubSessionDelay: subSessionTrips * r.plan.interRegionRTT,
	}, r.recoveries)
	observed, _ := r.monitor.found.List()
	res := Result{
		Seed: o.Seed, Plan: r.plan.String(), Virtual: r.duration, Totals: report.Totals, LocalReads: r.localReads,
		Faults: r.nemesis.count, Recovery: r.recovery, Violations: slices.Concat(observed, report.Violations),
	}
	if len(res.Violations) > 0 {
		res.Log = fmt.Sprintf("recoveries: %+v\n%s%s", r.recoveries, r.cluster.Logs(), r.stacks)
	}
	return res
}

func (r Result) String() string {
	text := fmt.Sprintf("seed %d: %s; %v of virtual time, recovered in %v, %d local reads; faults: %s\n%v",
		r.Seed, r.Plan, r.Virtual.Round(time.Second), r.Recovery.Round(time.Millisecond), r.LocalReads, suite.FormatCounts(r.Faults), r.Totals)
	for _, v := range r.Violations {
		text += "\nVIOLATION " + v
	}
	return text
}

// between returns a random duration between min and max, biased towards min.
func between(rng *rand.Rand, min, max time.Duration) time.Duration {
	x := rng.Float64()
	return min + time.Duration(x*x*float64(max-min))
}
