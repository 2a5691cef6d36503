package chaos

import (
	"fmt"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"phonond/scripts/lab/history/suite"
)

// progress summarizes the run so far in one line.
func (r *harness) progress() string {
	served, seconds := r.stats.availability()
	terms, compared := r.safety.Counts()
	m := r.stats
	m.mu.Lock()
	defer m.mu.Unlock()
	return fmt.Sprintf("%d operations, %d checked, availability %s, %d terms, %d digests compared",
		m.ops, m.totals.Ops, share(served, seconds), terms, compared)
}

// report returns the final report of the run.
func (r *harness) report() string {
	served, seconds := r.stats.availability()
	terms, compared := r.safety.Counts()
	coverage := describeCoverage(r.stats.injections())
	m := r.stats
	m.mu.Lock()
	defer m.mu.Unlock()
	var b strings.Builder
	took := time.Since(r.began)
	line := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	line("")
	line("seed %d, %s, goal %s, reads %s, log store %q, %v including startup and checking",
		r.o.seed, describeTopology(r.o), r.o.goal, r.o.reads, r.o.store, took.Round(time.Second))
	line("%d operations by %d key-value clients, %.0f/s; %d operations of all clients checked in %d histories; %d connections broke",
		m.ops, r.o.clients, float64(m.ops)/took.Seconds(), m.totals.Ops, m.windows, m.broken)
	line("%v", m.totals)
	line("local reads of everywhere keys in all workloads, at least: %s", suite.FormatCounts(m.localReads))
	line("faults injected: %s", coverage)
	line("slowest reply of a responsive node: %v", m.answer.Round(time.Millisecond))
	line("%d terms checked for a single leader; %d digests compared; %d idle checks of all replicas", terms, compared, m.idleChecks)
	line("availability on the quorum side: %s of %d seconds", share(served, seconds), seconds)
	line("  (a second counts for a node and group if the node was healthy throughout and reached every voter that could lead;")
	line("  it is available if a write to that group through that node was acknowledged in it)")
	if len(m.hangs) > 0 {
		line("a leader's disk hung %d times: a new leader accepted writes within %v",
			len(m.hangs), slices.Max(m.hangs).Round(time.Millisecond))
	}
	if len(m.regionRecoveries) > 0 {
		line("a lost region's groups were recovered %d times: they served again within %v of the first command",
			len(m.regionRecoveries), slices.Max(m.regionRecoveries).Round(time.Millisecond))
	}
	line("")
	table := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	row := func(cells ...any) { fmt.Fprintln(table, tabbed(cells)) }
	row("FAULT", "TIMES", "WORST PAUSE", "PATH", "WORST RECOVERY", "MEDIAN")
	for _, name := range sortedKeys(m.faults) {
		f := m.faults[name]
		row(name, f.times(), f.pause.Round(10*time.Millisecond), f.at, f.recovery.Round(10*time.Millisecond),
			median(f.recoveries).Round(10*time.Millisecond))
	}
	table.Flush()
	line("  (pause: the longest time without a successful write on the quorum side, from the fault to the recovery;")
	line("  recovery: from the fault's end until every node is ready and accepts writes to every group)")
	line("")
	row("OUTCOME", "OPERATIONS")
	for _, name := range sortedKeys(m.outcomes) {
		row(name, m.outcomes[name])
	}
	table.Flush()
	line("")
	row("NODE", "PEAK MEMORY", "FIRST IDLE", "LAST", "PEAK DESCRIPTORS", "FIRST", "LAST", "PEAK DISK", "FIRST", "LAST")
	for _, k := range r.supervisors {
		id := k.node.ID
		most := m.peak[id]
		first := m.baseline[id]
		last := m.latest[id]
		row(id, mib(most.rss), mib(first.rss), mib(last.rss), most.files, first.files, last.files, mib(most.disk),
			mib(first.disk), mib(last.disk))
	}
	table.Flush()
	if len(m.exits) > 0 {
		line("")
		line("expected process exits:")
		for _, reason := range sortedKeys(m.exits) {
			line("  %d times: %.200s", m.exits[reason], reason)
		}
	}
	line("")
	violations, dropped := r.violations.List()
	if len(violations) == 0 {
		line("no violation")
	}
	for i, v := range violations {
		line("VIOLATION %d: %s", i+1, v)
	}
	if dropped > 0 {
		line("and %d more", dropped)
	}
	return b.String()
}

func tabbed(cells []any) string {
	var b strings.Builder
	for _, c := range cells {
		fmt.Fprintf(&b, "%v\t", c)
	}
	return b.String()
}

// times returns how often a fault was injected, alone or in a combination.
func (f *faultStats) times() any {
	if f.count == 0 {
		return len(f.recoveries)
	}
	return f.count
}

func (s accessPath) String() string {
	if s == (accessPath{}) {
		return "-"
	}
	return s.group + " through " + s.node
}

func mib(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }

func median(list []time.Duration) time.Duration {
	if len(list) == 0 {
		return 0
	}
	list = slices.Sorted(slices.Values(list))
	return list[len(list)/2]
}

func describeTopology(o options) string {
	var parts []string
	for _, r := range o.topology {
		parts = append(parts, fmt.Sprintf("%s=%d", r.Name, r.Nodes))
	}
	return strings.Join(parts, ",")
}
