package defects

// released lists bugs of release 0.3.0. Each reverts every layer of its fix, and keeps its original trigger.
var released = []Defect{
	{
		Name: "fork-token", What: "a lock command beside a slow script replies with the fork's token, which the log does not validate",
		File: "fsm/machine_readset.go",
		Edits: []Edit{
			{`return spec.Flags&(command.NoScript|command.Internal) != 0 && spec.Group != "scripting"`, "return false"},
			{"r.exclusive = true\n\t\tr.everyKey = true", ""},
		},
	},
	{
		Name: "log-matching", What: "a deposed leader sends its successor's entries, and a follower merges them without comparing terms",
		File: "cluster/internal/group/raftshim/inbox_append.go", Sign: `Log Matching|not from that term's leader`,
		Edits: []Edit{
			{"previous == entryAfter(merged, len(merged.Entries))", "previous.index == lastIndexOf(merged)"},
			{"if req.LastLogTerm > req.Term {", "if false {"},
			{"if err := checkTerms(req); err != nil {", "if err := checkTerms(req); false {"},
			{"; last.index > 0 {", "; false {"},
		},
		Also: map[string][]Edit{
			"cluster/internal/group/raftshim/transport.go": {{"if term != t.store.term.Load() && !SkipTermCheck {", "if false {"}},
			// The release did check the term of a backlog. Without that, the defect would be easier to trigger.
			"cluster/internal/group/raftshim/pipeline.go": {{
				"request.Entries = entries\n\trequest.LeaderCommitIndex = p.store.raft.Load().CommitIndex()",
				`r := p.store.raft.Load()
	if commit := r.CommitIndex(); r.CurrentTerm() == request.Term {
		request.Entries, request.LeaderCommitIndex = entries, commit
	}`,
			}},
		},
	},
	{
		Name: "retry-in-batch", What: "a retried script runs beside its first attempt, and conflicts with it",
		File: "cluster/internal/group/scripts/evaluate.go",
		Edits: []Edit{
			{"if t.replayed {\n\t\treturn false", "if t.replayed || t.watched {\n\t\treturn false"},
		},
		Also: map[string][]Edit{
			"cluster/internal/group/scripts/scripts.go": {{"if r.join(id, done) {", "if false {"}},
			"cluster/internal/group/scripts/batch.go":   {{"e.Request.Seq); ok {", "e.Request.Seq); ok && e.Retry {"}},
		},
		Faults: "reset", Workload: "commands",
	},
	{
		Name: "dirty-read", What: "a slow script commits what it read from a rejected script, whose version another write has reused",
		File: "fsm/machine_readset.go",
		Edits: []Edit{
			{"(r.stateVersion != r.loggedVersion || r.stateVersion == 0)", "r.stateVersion == 0"},
			{" && !r.unlogged", ""},
		},
		Faults: "withdrawn-script", Workload: "commands",
	},
	{
		Name: "stale-timeout", What: "a leader reports timeouts, and WATCH conflicts of scripts, without a ReadIndex round",
		File:  "cluster/internal/group/waiters/table.go",
		Edits: []Edit{{"case !w.wait.confirmation.Decided():", "case false:"}},
		Also: map[string][]Edit{
			"cluster/internal/group/waiters/serve.go": {{"next.cancelled.confirmation.Blocked()", "answer.Confirm(nil).Blocked()"}},
			"cluster/internal/group/scripts/evaluate.go": {{
				"case t.needsEntry():",
				"case t.watched && t.after == nil && t.pristine:\nt.Done(answer.Confirm(nil).Conflict())\ncase t.needsEntry():",
			}},
		},
	},
	{
		Name: "withheld-configuration", What: "a restarted leader withholds a committed configuration from a voter that its quorum needs",
		File: "cluster/internal/group/raftshim/transport.go", Sign: `no progress with a quorum`,
		Edits: []Edit{{"(l.Term == args.Term || !isVoter(t.members(), id))", "true"}},
	},
}
