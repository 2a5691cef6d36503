//go:build unix

// Package storing is the workload that follows numbered events from the workers' caches into a real PostgreSQL.
//
// A trial is one fault of the database, the workers or the cluster: see [trials]. Workers in Go, Python and
// asyncio insert one row per event, behind the guard of package sqlguard. An event is acknowledged once a
// merge-only flush has returned. A trial fails if
//
//   - an acknowledged event is neither in the database, nor in a dead letter, nor in the loss window that a
//     recovery reported;
//   - an event is stored twice or under another key;
//   - a record or dead letter remains at the end, after the operator's retry;
//   - a call does not return, a worker crashes, or a limit that the trial states is exceeded.
package storing

import (
	"context"
	"strings"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// Workload runs the selected trials side by side.
var Workload = rig.Workload{
	Selected:  func(o rig.Options) bool { return len(plan(o)) > 0 },
	Run:       run,
	PollEvery: 250 * time.Millisecond,
}

// lab is what all trials share.
type lab struct {
	program  *rig.Program
	postgres *proctest.Postgres
}

func plan(o rig.Options) (selected []*trial) {
	for i, k := range trials {
		if k.oldWorkers && o.Short && o.Only.String() == "" {
			continue
		}
		t := &trial{kind: k}
		for _, client := range rig.Clients {
			if o.Only.MatchString(client + "/storing/" + k.name) {
				t.clients = append(t.clients, client)
			}
		}
		if n := len(t.clients); n > 0 {
			if o.Short {
				t.clients = t.clients[i%n:][:1]
			}
			selected = append(selected, t)
		}
	}
	return selected
}

func run(ctx context.Context, r *rig.Rig) error {
	l, err := startLab(ctx, r)
	if err != nil {
		return err
	}
	defer l.postgres.Close()
	var scenarios []rig.Scenario
	for _, t := range plan(r.Options) {
		t.lab = l
		scenarios = append(scenarios, rig.Scenario{
			Name:       "storing/" + t.name + ", " + strings.Join(t.clients, " "),
			OwnCluster: t.ownCluster,
			Run:        t.run,
		})
	}
	return r.RunTrials(ctx, len(scenarios), scenarios)
}

func startLab(ctx context.Context, r *rig.Rig) (*lab, error) {
	program, err := r.Clients.BuildWorker(ctx)
	if err != nil {
		return nil, err
	}
	l := &lab{program: program}
	ctx, cancel := context.WithTimeout(ctx, proctest.Timeout)
	defer cancel()
	l.postgres, err = proctest.StartPostgres(ctx)
	return l, err
}
