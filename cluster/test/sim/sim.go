// Package sim injects faults into clusters in virtual time, and checks their logs and their clients' replies. Only
// tests use it ("make sim"); it never opens a socket. docs/testing.md describes the method.
//
// A seed determines a run: the cluster, its thresholds, the workload, the faults and, with the overlay of package
// replay, the order of goroutines. A run is one testing/synctest bubble, and needs a process of its own.
//
// plan.go makes the seed's choices, clients*.go drive the workloads, and nemesis.go schedules the faults in faults*.go.
// monitor.go checks Raft's invariants, and liveness.go that a quorum serves its clients while other faults persist.
//
// Three seeds in four generate commands from the syntax in the command table, and package witness checks their replies.
// The others run the workloads of package history, whose models can also catch a bug in the state machine itself.
package sim

import (
	"crypto/sha256"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
	"time"

	"phonond/cluster/test/sim/replay"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/suite"
)

// Options override choices of the seed.
type Options struct {
	Seed      uint64
	Faults    []string // the fault kinds; if empty, the seed picks them
	Store     string   // the Raft log store: "bolt" or "wal"
	Shape     string   // the number of nodes per region, such as "2+2"
	Workloads []string // "commands", or any of [modelWorkloads]; if empty, the seed picks them
	Keep      []string // unless empty, the only [Result.Parts] that run
}

// Result is the result of a run.
type Result struct {
	Seed       uint64
	Plan       string   // a description of the run's cluster, workloads and fault kinds
	Parts      []string // the faults (f1, f2, ...) and clients (c0, c1, ...) that have run
	Trace      string   // a hash of Log
	Virtual    time.Duration
	Totals     suite.Totals
	Witnessed  map[string]int
	LocalReads int // a lower bound on the reads that a local replica served, in all workloads
	Faults     map[string]int
	Recovery   time.Duration // the time from the end of the last fault until every node served every group
	Violation  string        // the first violation, if there is any
	Events     string        // the last faults before it, and the last log lines of the nodes involved
	Log        string        // all requests, replies and applied entries, and then the nodes' logs
}

// Run runs one simulation. At the first violation it calls abort, which must end the process.
func Run(t *testing.T, o Options, abort func(Result)) Result {
	p, err := makePlan(o)
	if err != nil {
		t.Fatal(err)
	}
	var r *run
	cryptotest.SetGlobalRandom(t, o.Seed)
	replay.Seed(o.Seed, p.yieldOdds, p.stallOdds, int64(p.maxStall))
	synctest.Test(t, func(t *testing.T) {
		r = newRun(t, o, p)
		r.monitor.report = func(violation string) { abort(r.result(violation)) }
		r.simulate()
	})
	if len(r.parts) < len(o.Keep) {
		t.Fatalf("of %v, only %v have run: the command is mistyped, or from another binary", o.Keep, r.parts)
	}
	report := r.suite.Check(history.CheckOptions{
		MaxDuration:     answerWithin + r.paused,
		Healed:          r.healed,
		Grace:           lockGrace,
		Stable:          r.healed + stableAfter,
		WakeWithin:      wakeWithin + leaderReturnTrips*r.plan.interRegionRTT,
		SubSessionDelay: subSessionTrips * r.plan.interRegionRTT,
	}, r.recoveries)
	if len(report.Violations) > 0 {
		abort(r.result(report.Violations[0]))
	}
	res := r.result("")
	res.Totals, res.Faults, res.Witnessed = report.Totals, r.nemesis.count, r.witness.Counts()
	res.Witnessed[aggregatedEvents] = r.aggregated
	return res
}

func (r *run) result(violation string) Result {
	log := strings.ReplaceAll(r.cluster.Logs(), os.TempDir(), "")
	r.mu.Lock()
	defer r.mu.Unlock()
	all := strings.ReplaceAll(r.history.String(), os.TempDir(), "") + log
	res := Result{
		Seed:       r.seed,
		Plan:       r.plan.String(),
		Parts:      r.parts,
		Trace:      fmt.Sprintf("%.12x", sha256.Sum256([]byte(all))),
		Log:        all + r.stacks,
		Virtual:    r.duration,
		LocalReads: r.localReads,
		Recovery:   r.recovery,
		Violation:  violation,
	}
	if violation != "" {
		involved := slices.DeleteFunc(r.cluster.Names(), func(name string) bool {
			return !strings.Contains(violation, name)
		})
		if len(involved) == 0 {
			involved = r.cluster.Names()
		}
		res.Events = lastEvents(log, append(involved, nemesisName))
	}
	return res
}

// lastEvents returns the last log lines of each of the nodes.
func lastEvents(log string, nodes []string) (events string) {
	const perNode = 6
	found := map[string]int{}
	for _, line := range slices.Backward(strings.Split(log, "\n")) {
		_, node, _ := strings.Cut(line, " node=")
		node, _, _ = strings.Cut(node, " ")
		found[node]++
		if found[node] <= perNode && slices.Contains(nodes, node) {
			events = fmt.Sprintf("  %.200s\n%s", strings.TrimPrefix(line, "time=2000-01-01T"), events)
		}
	}
	return events
}

// between returns a random duration between min and max, biased towards min.
func between(rng *rand.Rand, min, max time.Duration) time.Duration {
	x := rng.Float64()
	return min + time.Duration(x*x*float64(max-min))
}

// logUniform returns a number from min to max, in which every order of magnitude is equally likely.
func logUniform[N ~int | ~int64 | ~uint64](rng *rand.Rand, min, max N) N {
	return N(float64(min) * math.Pow(float64(max+1)/float64(min), rng.Float64()))
}

// perhaps is like logUniform, but returns 0 half of the time.
func perhaps[N ~int | ~int64 | ~uint64](rng *rand.Rand, min, max N) N {
	return N(rng.IntN(2)) * logUniform(rng, min, max)
}
