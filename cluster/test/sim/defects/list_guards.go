package defects

// Guards switches off each check that ties an aggregator or sqlguard to its database and its sources. The test of
// package mixing must find them, so they are not part of [All]. Sign matches the steps in which it may do so.
var Guards = []Defect{
	{
		Name: "aggregator-lineage", What: "an aggregator takes over the guard of an unrelated cluster",
		File: "fsm/coord_agg_binding.go", Sign: "other cluster's aggregator|rebuild",
		Edits: []Edit{{"!q.cluster.Succeeds(b.Writer)", "b.Writer.Lineage == q.cluster.Lineage && !q.cluster.Succeeds(b.Writer)"}},
	},
	{
		Name: "aggregator-practice", What: "a practice restore takes over an aggregator's guard",
		File: "fsm/coord_agg_binding.go", Sign: "practice restore",
		Edits: []Edit{{"!q.cluster.Succeeds(b.Writer)", "b.Writer.Lineage != q.cluster.Lineage"}},
	},
	{
		Name: "aggregator-ahead", What: "an aggregator overwrites a guard that is ahead of its cluster",
		File: "fsm/coord_agg_guard.go", Sign: "recovery",
		Edits: []Edit{{"q.guard < next &&", "next > 0 &&"}},
	},
	{
		Name: "aggregator-behind", What: "an aggregator stores in a database that has gone back",
		File: "fsm/coord_agg_guard.go", Sign: "old database",
		Edits: []Edit{{"q.stored <= q.guard &&", "(q.stored == 0 || q.guard != 0) &&"}},
	},
	{
		Name: "guard-table", What: "the table that a guard names is not compared",
		File: "fsm/coord_agg_binding.go", Sign: "renamed table",
		Edits: []Edit{{"b.Destination.Conflicts(q.next.Destination)", "false"}},
	},
	{
		Name: "second-aggregator", What: "a second aggregator counts a source into the same table",
		File: "fsm/coord_agg_rivals.go", Sign: "other name",
		Edits: []Edit{{"advances && overlaps", "false && advances && overlaps"}},
	},
	{
		Name: "recorded-table", What: "the cluster lets an aggregator's workers name different tables",
		File: "fsm/coord_agg_bind.go", Sign: "other table",
		Edits: []Edit{{"case conflicts:", "case false:"}},
	},
	{
		Name: "recorded-guard", What: "a function of the application stores in a database that lacks its guard",
		File: "fsm/coord_agg_guard.go", Sign: "test database",
		Edits: []Edit{{"!q.unaccepted,", "!q.unaccepted, q.guard == 0 && v.destination(q.resource).destination == \"store\","}},
	},
	{
		Name: "source-head", What: "readers get no samples of a source's first events",
		File: "fsm/coord_agg_sources.go", Sign: "other file",
		Edits: []Edit{{"source := resp.List(", "if name[0] == 'f' { f.Head = nil }; source := resp.List("}}, // not a log's
	},
	{
		Name: "source-tail", What: "readers get no sample of a source's last event",
		File: "fsm/coord_agg_sources.go", Sign: "same header",
		Edits: []Edit{{"resp.Str(string(f.Tail))", `resp.Str("")`}},
	},
	{
		Name: "source-start", What: "a reader may start beyond where a source began",
		File: "fsm/coord_agg_sources.go", Sign: "late start",
		Edits: []Edit{{"aggregate.Before(start, first)", "false"}},
	},
	{
		Name: "source-skip", What: "a reader may start beyond a source's position",
		File: "fsm/coord_agg_sources.go", Sign: "skip ahead",
		Edits: []Edit{{"aggregate.Skips(counted, first)", "false"}},
	},
	{
		Name: "deferred-rows", What: "a restored cluster ignores the deferred rows in the guard",
		File: "fsm/coord_agg_ledger.go", Sign: "deferred rows",
		Edits: []Edit{{"if len(lost) == 0 {", "if true {"}},
	},
	{
		Name: "sqlguard-lineage", What: "sqlguard writes the table of an unrelated cluster",
		File: "fsm/coord_ref_guard.go", Sign: "other cluster's records|rebuild",
		Edits: []Edit{
			{"case foreign && other.Lineage != cluster.Lineage:", "case false:"},
			{"case foreign:", "case foreign && other.Lineage == cluster.Lineage:"},
		},
	},
	{
		Name: "sqlguard-practice", What: "sqlguard lets a practice restore write the table",
		File: "fsm/coord_ref_guard.go", Sign: "practice restore",
		Edits: []Edit{{"case foreign:", "case false:"}},
	},
	{
		Name: "sqlguard-ahead", What: "sqlguard trusts a table that is ahead of its cluster",
		File: "fsm/coord_ref_guard.go", Sign: "recovery",
		Edits: []Edit{{"case q.highest() > q.lastToken:", "case false:"}},
	},
	{
		Name: "possibly-stored", What: "sqlguard silently skips a restored record that is below its guard",
		File: "fsm/coord_ref_guard.go", Sign: "restored record",
		Edits: []Edit{{`case q.record.state == "", q.guard < q.generation,`, "case q.guard != q.generation,"}},
	},
}
