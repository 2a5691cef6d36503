//go:build unix

// Package aggregating is the workload that follows numbered events through an aggregator into a real database.
//
// A trial is one kind of fault in one variant: see [trials]. A Go, a Python and an asyncio worker all read the same
// source, add events of their own without a source, and store the aggregator. The database rejects one key until the
// end. A fault of a worker is injected before and after each command of the protocol. A trial fails if
//
//   - the totals differ from those of the source's events up to its final position;
//   - a worker's own events are not stored once, in full up to its last flush, unless the cluster has lost state;
//   - a reader, which calls get throughout, misses a flushed event, counts one twice, or gets an error without a fault;
//   - a key is written more often than once per interval;
//   - a database that is behind, or another cluster's, is written before an operator has run the command in the error;
//   - a worker crashes, or a limit that the trial states is exceeded.
package aggregating

import (
	"context"
	"slices"
	"time"

	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// Workload runs the selected trials, a few at a time.
var Workload = rig.Workload{
	Selected:  func(o rig.Options) bool { return len(plan(o)) > 0 },
	Run:       runTrials,
	PollEvery: 100 * time.Millisecond,
}

// lab is what all trials share.
type lab struct {
	program *rig.Program
	servers map[string]server // by engine
}

// parallel is how many trials run at a time.
const parallel = 5

func plan(o rig.Options) (selected []*trial) {
	sampled := o.Short && o.Only.String() == ""
	for _, k := range trials {
		for _, variant := range k.on {
			t := &trial{kind: k, variant: variant, number: len(selected)}
			t.name += "/" + variant
			if o.Only.MatchString("aggregating/"+t.name) && (!sampled || slices.Contains(k.short, variant)) {
				selected = append(selected, t)
			}
		}
	}
	return selected
}

func runTrials(ctx context.Context, r *rig.Rig) (err error) {
	l := &lab{servers: map[string]server{}}
	l.program, err = r.Clients.BuildWorker(ctx)
	if err != nil {
		return err
	}
	var scenarios []rig.Scenario
	for _, t := range plan(r.Options) {
		if engine := t.engine(); !t.ownServer && l.servers[engine] == nil {
			l.servers[engine], err = startServer[engine](ctx)
			if err != nil {
				return err
			}
			defer l.servers[engine].Close()
		}
		t.lab = l
		scenarios = append(scenarios, rig.Scenario{Name: "aggregating/" + t.name, OwnCluster: t.ownCluster, Run: t.run})
	}
	return r.RunTrials(ctx, parallel, scenarios)
}
