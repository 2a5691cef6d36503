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

// measure collects the figures of a run.
type measure struct {
	mu       sync.Mutex
	fault    string // the current fault, to which pauses are attributed
	ops      int
	outcomes map[string]int // the outcomes of the judged clients' operations
	broken   int            // broken connections
	answer   time.Duration  // the longest time that a client waited for a node without a reason to be silent
	seats    map[seat]*availability
	faults   map[string]*faultFigures
	ends     map[string]int // processes that ended by themselves for a good reason, by that reason
	hangs    []time.Duration
	rescues  []time.Duration
	peak     map[string]footprint
	baseline map[string]footprint // each node's resources at the first comparison at rest
	latest   map[string]footprint // the same at the last one
	rests    int
	windows  int // judged histories
	totals   suite.Totals
	// localReads is a lower bound on the local reads in each region: a restart resets a node's counter.
	localReads   map[string]int64
	lastCounters map[string]int64 // the last sample of the nodes' counters
}

// availability has the figures of one seat.
type availability struct {
	last    time.Time // the time of the last write
	seconds int       // the seconds in which the seat had to be served
	served  int       // those seconds in which a write succeeded
}

// faultFigures has the figures of one kind of fault, or of a combination.
type faultFigures struct {
	count      int
	pause      time.Duration // the longest pause of a seat that had to be served
	at         seat          // that seat
	recovery   time.Duration // the longest time from the end of the fault until writes succeeded through all nodes
	recoveries []time.Duration
}

func newMeasure() *measure {
	return &measure{
		fault: "none", outcomes: map[string]int{}, seats: map[seat]*availability{}, faults: map[string]*faultFigures{},
		ends: map[string]int{}, localReads: map[string]int64{}, peak: map[string]footprint{}, baseline: map[string]footprint{}, latest: map[string]footprint{},
	}
}

func (m *measure) figures(fault string) *faultFigures {
	if m.faults[fault] == nil {
		m.faults[fault] = &faultFigures{}
	}
	return m.faults[fault]
}

// begin sets the fault to which later pauses are attributed.
func (m *measure) begin(fault string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.fault = fault
	m.figures(fault)
}

// injected counts a fault, alone or in a combination.
func (m *measure) injected(kind string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.figures(kind).count++
}

// injections returns how often each fault was injected.
func (m *measure) injections() map[string]int {
	m.mu.Lock()
	defer m.mu.Unlock()
	counts := map[string]int{}
	for name, f := range m.faults {
		counts[name] = f.count
	}
	return counts
}

func (m *measure) recovered(took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.figures(m.fault)
	f.recovery = max(f.recovery, took)
	f.recoveries = append(f.recoveries, took)
}

func (m *measure) countEnd(reason string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ends[reason]++
}

func (m *measure) hang(took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hangs = append(m.hangs, took)
}

// rescued records how long it took to recover the groups of a region.
func (m *measure) rescued(took time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rescues = append(m.rescues, took)
}

// countTurn counts a step of a judged client.
func (m *measure) countTurn(commands [][]string, replies []resp.Value, err error, took time.Duration, silent bool) {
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

// pause records how long no write succeeded for a seat.
func (m *measure) pause(s seat, d time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if f := m.figures(m.fault); d > f.pause {
		f.pause, f.at = d, s
	}
}

// wrote records a write.
func (m *measure) wrote(s seat) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.seat(s).last = time.Now()
}

func (m *measure) seat(s seat) *availability {
	if m.seats[s] == nil {
		m.seats[s] = &availability{}
	}
	return m.seats[s]
}

// judged counts a judged history.
func (m *measure) judged(t suite.Totals) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.windows++
	m.totals.Add(t)
}

// rested counts a comparison of all replicas.
func (m *measure) rested() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rests++
}

// first returns the node's resources at the first rest, false if this is the first one.
func (m *measure) first(node string) (footprint, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, ok := m.baseline[node]
	return f, ok
}

// atRest records the resources of a node at rest.
func (m *measure) atRest(node string, now footprint) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, ok := m.baseline[node]; !ok {
		m.baseline[node] = now
	}
	m.latest[node] = now
}

// lastWrite returns when a seat's last write was acknowledged.
func (m *measure) lastWrite(s seat) time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.seat(s).last
}

// count runs once a second. For each seat that had to be served during the whole second, it records
// whether a write was acknowledged.
func (m *measure) count(ctx context.Context, h *health) {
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

func (m *measure) second(now time.Time, since func(seat) (time.Time, bool)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	from := now.Add(-time.Second)
	for s, a := range m.seats {
		if t, ought := since(s); !ought || t.After(from) {
			continue
		}
		a.seconds++
		if a.last.After(from) {
			a.served++
		}
	}
}

// availability returns the seconds of all seats, and those with a write.
func (m *measure) availability() (served, seconds int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, a := range m.seats {
		served, seconds = served+a.served, seconds+a.seconds
	}
	return served, seconds
}

// sortedKeys returns the names in order.
func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// share returns a part of a whole in percent.
func share(part, whole int) string {
	if whole == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f%%", 100*float64(part)/float64(whole))
}
