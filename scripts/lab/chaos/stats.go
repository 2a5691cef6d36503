package chaos

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history/suite"
)

// stats collects the statistics of a run.
type stats struct {
	mu               sync.Mutex
	fault            string // the current fault, to which pauses are attributed
	ops              int
	outcomes         map[string]int // the key-value clients' operations by outcome
	broken           int            // number of broken client connections
	answer           time.Duration  // the highest latency of a node that was required to reply
	paths            map[accessPath]*availability
	faults           map[string]*faultStats
	exits            map[string]int // expected process exits by reason
	hangs            []time.Duration
	regionRecoveries []time.Duration
	peak             map[string]footprint
	baseline         map[string]footprint // each node's resource usage at the first idle check
	latest           map[string]footprint // each node's resource usage at the last idle check
	idleChecks       int
	windows          int // number of histories checked, one per round
	totals           suite.Totals
	// localReads is a lower bound on the local reads in each region: a restart resets a node's counter.
	localReads   map[string]int64
	lastCounters map[string]int64 // the last sample of each node's counter of local reads
}

// availability holds the availability statistics of one group through one node.
type availability struct {
	last    time.Time // the time of the last write
	seconds int       // the number of seconds in which writes were required to succeed
	served  int       // how many of those required seconds had a successful write
}

// faultStats holds the statistics of one fault kind, or of combinations.
type faultStats struct {
	count      int
	pause      time.Duration // the longest gap between writes while availability was required
	at         accessPath    // the node and group with the longest gap between writes
	recovery   time.Duration // the longest time from the end of the fault until writes succeeded through all nodes
	recoveries []time.Duration
}

func newStats() *stats {
	return &stats{
		fault:      "none",
		outcomes:   map[string]int{},
		paths:      map[accessPath]*availability{},
		faults:     map[string]*faultStats{},
		exits:      map[string]int{},
		localReads: map[string]int64{},
		peak:       map[string]footprint{},
		baseline:   map[string]footprint{},
		latest:     map[string]footprint{},
	}
}

func (m *stats) figures(fault string) *faultStats {
	if m.faults[fault] == nil {
		m.faults[fault] = &faultStats{}
	}
	return m.faults[fault]
}

// begin sets the fault to which later pauses are attributed.
func (m *stats) begin(fault string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = fault
	m.figures(fault)
}

// injected counts a fault, alone or in a combination.
func (m *stats) injected(kind string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.figures(kind).count++
}

// injections returns how often each fault was injected.
func (m *stats) injections() map[string]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	counts := map[string]int{}
	for name, f := range m.faults {
		counts[name] = f.count
	}
	return counts
}

func (m *stats) recovered(took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.figures(m.fault)
	f.recovery = max(f.recovery, took)
	f.recoveries = append(f.recoveries, took)
}

func (m *stats) countExit(reason string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.exits[reason]++
}

func (m *stats) hang(took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hangs = append(m.hangs, took)
}

// regionRecovered records how long it took to recover the groups of a lost region.
func (m *stats) regionRecovered(took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.regionRecoveries = append(m.regionRecoveries, took)
}

// countStep counts one step of a key-value client.
func (m *stats) countStep(commands [][]string, replies []resp.Value, err error, took time.Duration, silent bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ops += len(commands)
	for i := range commands {
		if i < len(replies) {
			m.outcomes[outcomeOf(replies[i], nil)]++
		} else {
			m.outcomes[outcomeOf(resp.Value{}, err)]++
		}
	}
	if err != nil {
		m.broken++
	}
	if !silent {
		m.answer = max(m.answer, took)
	}
}

// pause records how long no write to a group succeeded through a node.
func (m *stats) pause(s accessPath, d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if f := m.figures(m.fault); d > f.pause {
		f.pause = d
		f.at = s
	}
}

// wrote records an acknowledged write to a group through a node.
func (m *stats) wrote(s accessPath) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.path(s).last = time.Now()
}

func (m *stats) path(s accessPath) *availability {
	if m.paths[s] == nil {
		m.paths[s] = &availability{}
	}
	return m.paths[s]
}

// checked counts a checked history.
func (m *stats) checked(t suite.Totals) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.windows++
	m.totals.Add(t)
}

// idleChecked counts a comparison of all replicas on the idle cluster.
func (m *stats) idleChecked() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.idleChecks++
}

// first returns the node's resource usage at the first idle check, or false if there has been none.
func (m *stats) first(node string) (footprint, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, ok := m.baseline[node]
	return f, ok
}

// recordIdle records the resource usage of an idle node.
func (m *stats) recordIdle(node string, now footprint) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.baseline[node]; !ok {
		m.baseline[node] = now
	}
	m.latest[node] = now
}

// lastWrite returns when the last write to a group through a node was acknowledged.
func (m *stats) lastWrite(s accessPath) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.path(s).last
}

// count samples availability once a second: for each node and group that had to be available for the whole
// second, it records whether a write was acknowledged.
func (m *stats) count(ctx context.Context, h *health) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case now := <-tick.C:
			m.second(now, h.since)
		}
	}
}

func (m *stats) second(now time.Time, since func(accessPath) (time.Time, bool)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	from := now.Add(-time.Second)
	for s, a := range m.paths {
		if t, required := since(s); !required || t.After(from) {
			continue
		}
		a.seconds++
		if a.last.After(from) {
			a.served++
		}
	}
}

// availability returns the seconds with a successful write, and all sampled seconds, over all nodes and groups.
func (m *stats) availability() (served, seconds int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, a := range m.paths {
		served += a.served
		seconds += a.seconds
	}
	return served, seconds
}

// sortedKeys returns the keys of m in order.
func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// share formats part as a percentage of whole.
func share(part, whole int) string {
	if whole == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f%%", 100*float64(part)/float64(whole))
}
