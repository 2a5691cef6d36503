package chaos

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/appends"
)

// scenarioInterval is the mean time between two scenarios of the list-append workload.
const scenarioInterval = 100 * time.Millisecond

// startAppends runs the list-append workload of a window through all nodes. stop waits for the requests in flight.
func (r *rig) startAppends(ctx context.Context, w *window) (stop func()) {
	var nodes []string
	for _, k := range r.keepers {
		nodes = append(nodes, k.node.ID)
	}
	w.appends = appends.New(appends.Options{
		Name: fmt.Sprint("w", w.number), Seed: r.o.seed + uint64(w.number), Now: w.now, Nodes: nodes,
		Dial:     func(node string) (appends.Conn, error) { return r.keeper(node).node.Dial() },
		Interval: scenarioInterval, Staleness: maxStaleness,
	})
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { w.appends.Run(ctx) })
	return func() {
		cancel()
		running.Wait()
	}
}

// checkAppends checks the list-append history of a finished window for strict serializability.
func (r *rig) checkAppends(w *window) {
	var o appends.CheckOptions
	if w.split != nil {
		o.Recoveries = []history.Recovery{*w.split}
	}
	report := w.appends.Check(o)
	r.serializable.add(report)
	for _, v := range report.Violations {
		r.faults.add("round %d: %s", w.number, v)
	}
}

// serializable sums up what the check for strict serializability has covered.
type serializable struct {
	mu                                    sync.Mutex
	transactions, writes, everywhereReads int
	notices                               int
	// localReads is a lower bound on the reads that replicas have answered, by region: a restart resets a node's counter.
	localReads map[string]int64
	counters   map[string]int64 // the last sample of the nodes' counters
}

func newSerializable() *serializable { return &serializable{localReads: map[string]int64{}} }

func (s *serializable) add(report appends.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.transactions += report.Transactions
	s.writes += report.Writes
	s.everywhereReads += report.EverywhereReads
	for _, n := range report.Notices {
		s.notices += n
	}
}

// sample takes the result of [proctest.Node.LocalReads] while all nodes are up.
func (s *serializable) sample(counters map[string]int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for region, n := range counters {
		s.localReads[region] += max(n-s.counters[region], 0)
	}
	s.counters = counters
}

// vacuous returns an error if the check has passed only because it had nothing to check.
func (s *serializable) vacuous(regions []proctest.Region) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	var errs []error
	if s.writes == 0 || s.everywhereReads == 0 {
		errs = append(errs, fmt.Errorf("the check for strict serializability saw %d writes and %d reads of everywhere keys", s.writes, s.everywhereReads))
	}
	for _, region := range regions {
		if s.localReads[region.Name] == 0 {
			errs = append(errs, fmt.Errorf("no replica in region %s answered a read of an everywhere key", region.Name))
		}
	}
	return errors.Join(errs...)
}

func (s *serializable) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var local []string
	for _, region := range sortedKeys(s.localReads) {
		local = append(local, fmt.Sprintf("%d in %s", s.localReads[region], region))
	}
	return fmt.Sprintf("%d transactions checked for strict serializability: %d writes, %d reads of everywhere keys; %d notifications\n"+
		"reads of everywhere keys that replicas answered locally, for all workloads, at least: %s",
		s.transactions, s.writes, s.everywhereReads, s.notices, strings.Join(local, ", "))
}
