package appendworkload

import (
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/serial"
)

// CheckOptions describe where the cluster guarantees less than strict serializability.
type CheckOptions struct {
	// Recoveries lists the forced recoveries during the run.
	Recoveries []history.Recovery
	// SkipReads reports whether to ignore the reads of a request sent through node at call and answered at ret,
	// for example because the node ran an old release. Its writes still count. If nil, all reads are checked.
	SkipReads func(node string, call, ret time.Duration) bool
}

// Report is the result of a check.
type Report struct {
	Transactions    int            // number of transactions that got a reply
	Writes          int            // number of answered transactions that append
	EverywhereReads int            // number of checked transactions that only read keys under [Everywhere]
	Notices         map[string]int // the number of notifications of writes, by channel
	Violations      []string
}

// maxUnexpected is the maximum number of unexpected replies reported.
const maxUnexpected = 3

// Check checks the history. Call it once, after Run.
func (w *Workload) Check(o CheckOptions) Report {
	report := Report{Notices: map[string]int{}, Violations: slices.Clone(w.unexpected[:min(maxUnexpected, len(w.unexpected))])}
	for _, r := range o.Recoveries {
		w.allowRecovery(r)
	}
	var txns []*serial.Txn
	for _, t := range w.txns {
		if t.Outcome == history.Answered && o.SkipReads != nil && o.SkipReads(t.Node, t.Call, t.Return) {
			t.dropReads(func(string) bool { return true })
		}
		report.count(t)
		txns = append(txns, &t.Txn)
	}
	for _, a := range serial.Check(txns) {
		report.Violations = append(report.Violations, a.String())
	}
	return report
}

func (r *Report) count(t *txn) {
	for _, n := range t.Notices {
		channel, _, _ := strings.Cut(n.How, " at ")
		r.Notices[channel]++
	}
	if t.Outcome != history.Answered || len(t.Ops) == 0 {
		return
	}
	r.Transactions++
	if t.written != nil {
		r.Writes++
	} else if !slices.ContainsFunc(t.Ops, func(op serial.Op) bool { return !strings.Contains(op.Key, "{"+Everywhere) }) {
		r.EverywhereReads++
	}
}

func (t *txn) dropReads(of func(key string) bool) {
	t.Ops = slices.DeleteFunc(t.Ops, func(op serial.Op) bool { return op.Value == 0 && of(op.Key) })
}

// allowRecovery relaxes the history for the writes that forced recovery r may have lost. Such a transaction
// counts only if a later read shows it, and then in full. One that certainly executed in the lost region must
// not be visible at all.
func (w *Workload) allowRecovery(r history.Recovery) {
	// A node may forward reads to a neighbour, so the lost region serves the old state until its last node has
	// rejoined.
	rejoined := r.Partitioned
	for _, at := range r.Rejoined {
		rejoined = max(rejoined, at)
	}
	r.Rejoined = maps.Clone(r.Rejoined)
	for node := range r.Rejoined {
		r.Rejoined[node] = rejoined
	}
	// mayBeLost reports whether the recovery may have discarded t, if t took effect at the given time.
	mayBeLost := func(t *txn, at time.Duration) bool {
		if t.cause != nil {
			t = t.cause
		}
		_, lost := r.Rejoined[t.Node]
		// A request sent over the partitioned link may reach the old leader after the partition heals.
		late := t.Outcome == history.Unknown && t.Call <= r.Healed && at >= r.Healed && at <= rejoined
		return late || at >= r.LossFrom && (t.Call <= r.Partitioned || lost && t.Call <= rejoined)
	}
	lostKeys := map[string]bool{}
	for _, t := range w.txns {
		t.Notices = slices.DeleteFunc(t.Notices, func(n serial.Notice) bool { return mayBeLost(t, n.At) })
		if t.cause != nil && mayBeLost(t, t.cause.Return) { // a missing key may have been lost rather than expired
			lostKeys[t.Ops[0].Key] = true
		}
	}
	for _, t := range w.txns {
		t.dropReads(func(key string) bool { return lostKeys[key] })
		if t.Outcome != history.Answered {
			continue
		}
		switch kept := r.Adjust([]history.Op{{Node: t.Node, Args: []string{"EXEC"}, Call: t.Call - t.Staleness, Return: t.Return}}); {
		case len(kept) == 0:
			t.Outcome, t.What = history.Rejected, t.What+" in the lost region"
		case kept[0].MaybeLost:
			if t.Outcome = history.Unknown; t.Return >= r.Partitioned { // a retry of the write may have reached the recovered group at any later time
				t.Return = history.Never
			}
		}
	}
}
