package appendworkload

import (
	"slices"
	"strings"

	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/serial"
)

// CheckOptions describe where the cluster guarantees less than strict serializability.
type CheckOptions struct {
	// Recoveries lists the forced recoveries during the run.
	Recoveries []history.Recovery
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
	report := Report{
		Notices:    map[string]int{},
		Violations: slices.Clone(w.unexpected[:min(maxUnexpected, len(w.unexpected))]),
	}
	for _, r := range o.Recoveries {
		w.allowRecovery(r)
	}
	var txns []*serial.Txn
	for _, t := range w.txns {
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
		r.Notices[n.How]++
	}
	if t.Outcome != history.Answered || len(t.Ops) == 0 {
		return
	}
	r.Transactions++
	if t.written != nil {
		r.Writes++
	} else if !slices.ContainsFunc(t.Ops, func(op serial.Op) bool {
		return !strings.Contains(op.Key, "{"+Everywhere)
	}) {
		r.EverywhereReads++
	}
}

func (t *txn) dropReads(of func(key string) bool) {
	t.Ops = slices.DeleteFunc(t.Ops, func(op serial.Op) bool { return op.Value == 0 && of(op.Key) })
}

// Keys returns the keys that transactions have read or written so far, with repetitions.
func (w *Workload) Keys() (keys []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, t := range w.txns {
		keys = append(keys, t.keys()...)
	}
	return keys
}

func (t *txn) keys() (keys []string) {
	for _, op := range t.Ops {
		keys = append(keys, op.Key)
	}
	return keys
}

// allowRecovery relaxes the history for the writes that forced recovery r may have lost. Such a transaction
// counts only if a later read or notice shows it, and then in full. One that certainly executed in the lost
// region must not be visible at all.
func (w *Workload) allowRecovery(r history.Recovery) {
	affected := slices.DeleteFunc(slices.Clone(w.txns), func(t *txn) bool { return r.Spares(t.keys()) })
	lostKeys := map[string]bool{}
	for _, t := range affected {
		t.Notices = slices.DeleteFunc(t.Notices, func(n serial.Notice) bool { return t.noticeMayBeLost(r, n) })
		if c := t.cause; c != nil && r.InLossWindow(c.Node, c.Call, c.Return) { // a missing key may have been lost rather than expired
			lostKeys[t.Ops[0].Key] = true
		}
	}
	for _, t := range affected {
		t.dropReads(func(key string) bool { return lostKeys[key] })
		switch call := t.Call - t.Staleness; {
		case t.Outcome != history.Answered:
		case r.OnlyInLostState(t.Node, call, t.Return):
			t.Outcome = history.Rejected
			t.What = t.What + " in the lost region"
		case r.InLossWindow(t.Node, call, t.Return):
			t.Outcome = history.Unknown
			if t.Return >= r.Partitioned { // a retry of the write may have reached the recovered group at any later time
				t.Return = history.Never
			}
		}
	}
}

// noticeMayBeLost reports whether n may report an execution of t that recovery r has discarded.
func (t *txn) noticeMayBeLost(r history.Recovery, n serial.Notice) bool {
	if t.cause != nil {
		t = t.cause
	}
	switch {
	case n.How == handOff:
		// Both sides can grant the lock, so the next grant does not prove that its side has seen the release.
		return r.InLossWindow(t.Node, t.Call, t.Return)
	case r.ServesOldState(n.Node, n.At):
		// A request of the recovered side that the partition has delayed can still reach the old leader.
		delayed := t.Outcome == history.Unknown && t.Call <= r.Healed && n.At >= r.Healed
		return delayed || r.InLossWindow(t.Node, t.Call, n.At)
	default:
		// Any other node can only report what reached it before the failure.
		return t.Call <= r.Partitioned && n.At >= r.LossFrom && n.At < r.Healed
	}
}
