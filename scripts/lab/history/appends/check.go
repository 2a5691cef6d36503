package appends

import (
	"maps"
	"slices"
	"strings"
	"time"

	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/serial"
)

// CheckOptions say where the cluster promises less than strict serializability.
type CheckOptions struct {
	// Recoveries has the recoveries of groups during the run.
	Recoveries []history.Recovery
	// Unjudged reports whether the reads of a request through a node, sent at call and answered at ret, are left out: for example because
	// the node ran an old release then. Its writes still count. If nil, all reads are judged.
	Unjudged func(node string, call, ret time.Duration) bool
}

// Report is the result of a check.
type Report struct {
	Transactions    int            // how many were answered
	Writes          int            // how many of these append
	EverywhereReads int            // how many of these only read keys below [Everywhere], and were judged
	Notices         map[string]int // how often clients were told of a write, by the means
	Violations      []string
}

// maxUnexpected is how many unexpected replies are reported.
const maxUnexpected = 3

// Check checks the history. Call it once, after Run.
func (w *Workload) Check(o CheckOptions) Report {
	report := Report{Notices: map[string]int{}, Violations: slices.Clone(w.unexpected[:min(maxUnexpected, len(w.unexpected))])}
	for _, r := range o.Recoveries {
		w.forgive(r)
	}
	var txns []*serial.Txn
	for _, t := range w.txns {
		if t.Outcome == history.Answered && o.Unjudged != nil && o.Unjudged(t.Node, t.Call, t.Return) {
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
		means, _, _ := strings.Cut(n.How, " at ")
		r.Notices[means]++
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

// forgive weakens the history as far as a recovery allows. A transaction that may have been lost counts only if a later read shows
// it, and then as a whole. One that was certainly executed in the region apart must not show at all.
func (w *Workload) forgive(r history.Recovery) {
	// A node may have its reads answered by a neighbour, so the region apart serves the old state until its last node is whole.
	whole := r.Cut
	for _, at := range r.Whole {
		whole = max(whole, at)
	}
	r.Whole = maps.Clone(r.Whole)
	for node := range r.Whole {
		r.Whole[node] = whole
	}
	// mayBeLost reports whether a transaction may have been executed in the lost state, if it had taken effect at a time.
	mayBeLost := func(t *txn, at time.Duration) bool {
		if t.cause != nil {
			t = t.cause
		}
		_, apart := r.Whole[t.Node]
		// A request that was sent over the broken link may reach the old leader when the link is back.
		late := t.Outcome == history.Unknown && t.Call <= r.Back && at >= r.Back && at <= whole
		return late || at >= r.Lost && (t.Call <= r.Cut || apart && t.Call <= whole)
	}
	lostKeys := map[string]bool{}
	for _, t := range w.txns {
		t.Notices = slices.DeleteFunc(t.Notices, func(n serial.Notice) bool { return mayBeLost(t, n.At) })
		if t.cause != nil && mayBeLost(t, t.cause.Return) { // a missing key may be lost, not expired
			lostKeys[t.Ops[0].Key] = true
		}
	}
	for _, t := range w.txns {
		t.dropReads(func(key string) bool { return lostKeys[key] })
		if t.Outcome != history.Answered {
			continue
		}
		switch kept := r.Explainable([]history.Op{{Node: t.Node, Args: []string{"EXEC"}, Call: t.Call - t.Staleness, Return: t.Return}}); {
		case len(kept) == 0:
			t.Outcome, t.What = history.Refused, t.What+" in the region apart"
		case kept[0].Forgiven:
			if t.Outcome = history.Unknown; t.Return >= r.Cut { // a retry may have reached the recovered group later
				t.Return = history.Never
			}
		}
	}
}
