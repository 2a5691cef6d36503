package defects

// blind lists bugs that were written without knowledge of the simulation's workloads and checkers, to measure how
// well it detects what it was not designed for. Those with Faults do not count: the fault is tailored to them.
var blind = []Defect{
	{
		Name: "keep-alive-while-expiring", What: "a keep-alive is acknowledged while the session's expiry is in flight",
		File:  "cluster/internal/group/sessions/expirer.go",
		Edits: []Edit{{"if s.ending {", "if false {"}},
	},
	{
		Name: "late-keep-alive-succeeds", What: "a keep-alive revives a session in the leader's memory, although its expiry is in flight",
		File: "cluster/internal/group/sessions/expirer.go", Sign: `session expired early`,
		Edits: []Edit{{"if s.ending {\n\t\treturn false", "if s.ending {\n\t\ts.ending = false"}},
	},
	{
		Name: "receipt-ignores-database", What: "the receipt of a merge answers for the same owner in every database",
		File: "fsm/coord_ref_receipts.go", Sign: mergeAnomaly + "|" + Anomaly,
		Edits: []Edit{{"cmp.Compare(a.db, b.db),", ""}},
	},
	{
		Name: "recovery-drops-log-end", What: "a recovery omits the entries that the survivor has stored, but not applied",
		File: "cluster/internal/group/recovery.go", Sign: `recovery dropped an entry`,
		Edits: []Edit{{"g.applyLogUpTo(end.Index)", "g.applyLogUpTo(g.raft.AppliedIndex())"}},
	},
	{
		Name: "script-reads-uncommitted", What: "a script that writes nothing replies before the entries that it saw are committed",
		File:  "cluster/internal/group/scripts/evaluate.go",
		Edits: []Edit{{"if t.after == nil || err != nil {", "if true {"}},
	},
	{
		Name: "timeout-in-flight", What: "a blocking call times out although an entry in flight serves it",
		File:   "cluster/internal/group/waiters/table.go",
		Edits:  []Edit{{"case w.state == stateInFlight:", "case w.state == stateInFlight && is == servable:"}},
		Faults: "late-commit", Workload: "commands",
	},
	{
		Name: "effects-without-watch", What: "a transaction with a slow script checks its watched keys only before the script runs",
		File:  "cluster/internal/group/scripts/speculate.go",
		Edits: []Edit{{"of.Reads,", "nil,"}},
	},
	{
		Name: "read-overtakes-write", What: "a pipelined read joins the leading reads, ahead of a write between them",
		File:  "cluster/internal/route/pipeline.go",
		Edits: []Edit{{"\t\tq.full = true\n", ""}},
	},
	{
		Name: "last-attempt-decides", What: "a rejected retry makes a node forget that an earlier attempt may have been applied",
		File: "cluster/internal/route/request.go",
		Edits: []Edit{{
			"case q.mayHaveApplied(result):\n\t\tq.maybeApplied = true",
			"default:\n\t\tq.maybeApplied = q.mayHaveApplied(result)",
		}},
	},
	{
		Name: "wrong-wait-acknowledged", What: "a finished blocking call acknowledges the node's newest one, whose retry then runs again",
		File:   "cluster/internal/route/wait.go",
		Edits:  []Edit{{"append(b.done, w.Seq)", "append(b.done, firstWaitSeq+ws.next-1)"}},
		Faults: "lost-reply", Workload: "commands",
	},
	{
		Name: "missing-key-not-validated", What: "a script's read set omits the keys that did not exist",
		File:  "fsm/machine_readset.go",
		Edits: []Edit{{"if r == nil || r.everyKey {", "if r == nil || n == nil || r.everyKey {"}},
	},
	{
		Name: "served-inside-transaction", What: "waiters are served between the commands of a transaction",
		File:  "fsm/machine_apply.go",
		Edits: []Edit{{"if r.Kind == oplog.Run {\n\t\t\ta.serve()", "if r.Kind != oplog.Effects {\n\t\t\ta.serve()"}},
	},
	{
		Name: "first-expiry-frees-all", What: "a shared lock or semaphore expires with its first grant instead of its last",
		File:  "fsm/coord_lock.go",
		Edits: []Edit{{"x.Last+min(l.delay, math.MaxInt64-x.Last)", "x.First+min(l.delay, math.MaxInt64-x.First)"}},
	},
	{
		Name: "read-index-short", What: "a ReadIndex round in a group of five voters needs one too few",
		File: "cluster/internal/group/reads/readindex.go", Sign: `stale read: `,
		Edits: []Edit{{"rd.need = (len(rd.voters) + 1) / 2", "rd.need = min(1, len(rd.voters))"}},
	},
	{
		Name: "lease-from-response", What: "a leader measures a lease grant from the response, so the lease outlasts the grant",
		File: "cluster/internal/group/reads/lease.go", Sign: `stale read: `,
		Edits: []Edit{{"max(asked+p.LeaseGrant-", "max(l.cfg.Uptime()+p.LeaseGrant-"}},
	},
	{
		Name: "dead-letter-overtakes", What: "a retried dead letter gets a later generation than the open one, which is stored after it",
		File: "fsm/coord_ref_job.go", Sign: `was overtaken by`, Workload: "merges",
		Edits: []Edit{{"\tt.renumber(r)\n", ""}},
	},
}
