// Package sim breaks clusters in virtual time, and checks what their clients saw.
//
// A seed decides everything about a run: the cluster (regions, latencies, log store, limits), the
// work of its clients and the schedule of faults. A run is one testing/synctest bubble; minutes of
// virtual time take about a second. The seed does not decide the order in which goroutines run.
// So a seed that has failed fails again often, but not always: repeat it several times.
//
// Only tests use the package: "make sim". plan.go chooses the cluster, clients.go has the work,
// faults.go the faults. Package history judges the replies to the clients, and package appends their order across keys;
// watch.go checks the replicas and disks while the run goes on.
package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/appends"
)

// Options replace what the seed would decide.
type Options struct {
	Seed     uint64
	Faults   []string // only these kinds; those that the seed picks if empty
	Store    string   // "bolt" or "wal"
	Shape    string   // such as "2+2": how many nodes each region has
	Workload string   // [OrderWorkload], or "" for all
	Dir      string   // the directory for the disks, which is not removed; default a temporary one
}

// Result is the result of a run.
type Result struct {
	Seed       uint64
	What       string // the cluster and the kinds of faults
	Virtual    time.Duration
	Operations int
	Unknown    int // operations of unknown outcome
	Refused    int // operations that were certainly not executed
	Elements   int // elements pushed into queues
	Swallowed  int // elements that were lost with clients that had disconnected
	Events     int // events that REF.MERGE has acknowledged
	Searches   history.Searches
	// The answered list-append transactions, those of them that only read everywhere keys, and how many reads of such keys replicas
	// have answered at least, for any workload.
	Transactions, EverywhereReads, LocalReads int
	Notices                                   map[string]int // how often clients were told of such a transaction, by the means
	Faults                                    map[string]int
	Recovery                                  time.Duration // from the end of the last fault until all nodes served all groups
	Violations                                []string
	Log                                       string // the logs of the nodes, if there are violations
}

// Run makes one run.
func Run(t *testing.T, o Options) Result {
	res := Result{Seed: o.Seed, Faults: map[string]int{}}
	var ops []history.Op
	var recovered []time.Duration
	var healed, far time.Duration
	var said string
	var order appends.Report
	synctest.Test(t, func(t *testing.T) {
		r := newRun(t, o)
		r.live()
		healed, far, res.Virtual = r.healed, r.plan.far, r.lived
		res.What, res.Recovery = r.plan.String(), r.recovery
		maps.Copy(res.Faults, r.faults.count)
		res.Violations = r.watch.violations()
		said = fmt.Sprintf("recoveries: %+v\n%s%s", r.splits, r.cluster.Said(), r.stacks)
		order, res.LocalReads = r.appends.Check(appends.CheckOptions{Recoveries: r.splits}), r.localReads
		ops = r.recorder.Ops()
		for _, s := range r.splits {
			ops, recovered = s.Explainable(ops), append(recovered, s.Cut)
		}
	})
	// Outside the bubble, because porcupine limits its work by real time.
	report := history.Check(ops, history.CheckOptions{
		MaxDuration: answerWithin, Healed: healed, Grace: lockGrace, Well: healed + wellAfter, Notice: notice + homewardTrips*far,
		Opening: openingTrips * far, Recovered: recovered,
	})
	res.Operations, res.Unknown, res.Refused = report.Ops, report.Unknowns, report.Refusals
	res.Elements, res.Swallowed, res.Events = report.Elements, report.Swallowed, report.Events
	res.Searches = report.Searches
	for _, v := range report.Violations {
		res.Violations = append(res.Violations, v.String())
	}
	res.Transactions, res.EverywhereReads, res.Notices = order.Transactions, order.EverywhereReads, order.Notices
	res.Violations = append(res.Violations, order.Violations...)
	if len(res.Violations) > 0 {
		res.Log = said
	}
	return res
}

func (r Result) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "seed %d: %s; %d operations (%d unknown, %d refused), %d elements (%d swallowed), %d events, %d transactions (%d local reads) in %v, whole again after %v; faults:",
		r.Seed, r.What, r.Operations, r.Unknown, r.Refused, r.Elements, r.Swallowed, r.Events, r.Transactions, r.LocalReads, r.Virtual.Round(time.Second), r.Recovery.Round(time.Millisecond))
	for _, name := range slices.Sorted(maps.Keys(r.Faults)) {
		fmt.Fprintf(&b, " %s %d", name, r.Faults[name])
	}
	for _, v := range r.Violations {
		fmt.Fprintf(&b, "\nVIOLATION %s", v)
	}
	return b.String()
}

// random returns a source of random numbers that depends on the seed and on the use. So one use
// does not change the numbers of another.
func random(seed uint64, use string) *rand.Rand {
	h := uint64(14695981039346656037) // FNV-1a
	for _, c := range []byte(use) {
		h = (h ^ uint64(c)) * 1099511628211
	}
	return rand.New(rand.NewPCG(seed, h))
}

// between returns a duration from min to max. Short ones are more frequent.
func between(rng *rand.Rand, min, max time.Duration) time.Duration {
	x := rng.Float64()
	return min + time.Duration(x*x*float64(max-min))
}
