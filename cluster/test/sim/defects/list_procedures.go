package defects

var (
	exhaustiveSearch  = []string{"fsm", "-run", "InEveryInterleaving"}
	searchOfTwoFaults = []string{"fsm", "-run", "InEveryInterleaving", "-timeout", "4h", "-search.faults", "2"}
	mixedReleases     = []string{"cluster/test/sim/mixedreleases"}
)

// doubtMissed matches what the exhaustive search reports if a recovered target opens doubtful keys as they are.
const doubtMissed = `the database has only|the lock confirms`

// procedures lists bugs, most of them of release 0.4.0, which lie where two procedures meet or take minutes to show.
var procedures = []Defect{
	{
		Name: "stale-table", What: "a group applies SWAPDB or a flush from a node that has not learned of a migration",
		File: "fsm/machine_migration.go", Sign: `partly applied|wrong handoff|` + Anomaly,
		Edits:  []Edit{{"ok && known < s.number {", "ok && known < s.number && false {"}},
		Faults: "place", Workload: "commands",
	},
	{
		Name: "earlier-attempt-kept", What: "a target opens keys that the lost replicas of a recovered source have sent",
		File: "fsm/machine_migration_recovery.go", Sign: `the string is|stored twice`, Test: exhaustiveSearch,
		Edits: []Edit{{"&& earlier.source < a.Source {", "&& false {"}},
	},
	{
		Name: "doubtful-keys-opened", What: "a recovered target opens generations and grants that its lost replicas have ended",
		File: "fsm/machine_migration_commands.go", Sign: doubtMissed, Test: exhaustiveSearch,
		Edits: []Edit{{"start < doubtful {", "start < doubtful && false {"}},
	},
	{
		Name: "too-few-slots-doubted", What: "a recovered target doubts only the slots that the source has released",
		File: "fsm/machine_migration_recovery.go", Sign: doubtMissed, Test: searchOfTwoFaults,
		Edits: []Edit{{"max(next.doubtful, closed)", "max(next.doubtful, min(released, closed))"}},
	},
	{
		Name: "watch-survives-migration", What: "a watched key's registration survives its migration away and back",
		File: "fsm/machine_migration_recovery.go", Sign: `not linearizable: .*WATCH \[\{`,
		Edits: []Edit{{"\tt.unwatched = func(key []byte) bool { return !next.has(group, key) }\n", ""}},
	},
	{
		Name: "candidate-keeps-leader", What: "a candidate that has installed a snapshot rejects all others for a lost leader's sake",
		File: "cluster/internal/group/raftshim/inbox.go", Sign: `no progress with a quorum`,
		Edits:  []Edit{{"b.deliver(heartbeatFor(req), nil) // raft would stay", "// raft would stay"}, {"b.forgetLeaderIfCandidate()\n", "\n"}},
		Faults: "snapshot-cut",
	},
	{
		Name: "waiter-outlives-proposer", What: "the proposer id of a blocked call expires, and the call is resent",
		File: "cluster/internal/route/request.go", Sign: `not in FIFO order|` + Anomaly,
		Edits:  []Edit{{"if q.mayRepeatEffect() && !q.ids.deduplicates(", "if false && !q.ids.deduplicates("}},
		Also:   map[string][]Edit{"cluster/internal/route/wait.go": {{"ids.everRegistered() {", "ids.everRegistered() && false {"}}},
		Faults: "long-cut", Workload: "commands",
	},
	{
		Name: "field-enables-jobs", What: "a hash field that a client can write switches on the behaviour of a later release",
		File: "fsm/coord_ref_compat.go", Sign: `the digests differ`, Test: mixedReleases,
		Edits: []Edit{{"{ return !v.hasLevel(oldlevel.Jobs) }", "{ return false }"}},
	},
	{
		Name: "timer-in-transit", What: "a timer changes the version of a key that is being sent in parts",
		File: "fsm/machine_apply_clock.go", Sign: `does not get on`, Test: exhaustiveSearch,
		Edits: []Edit{{"t.keepVersions = !m.", "t.keepVersions = false && !m."}},
	},
	{
		Name: "positions-not-confirmed", What: "after a recovery or restore, an aggregator's sources resume at the cluster's older positions",
		File: "fsm/coord_agg.go", Workload: "aggregates", Faults: "recover,restore", Sign: `is counted \d+ times`,
		Edits: []Edit{{"\t}\n\tt.reincarnate(a)\n\tt.endRows(a, false)\n", "\t}\n\tt.reincarnate(a)\n"}},
	},
	{
		Name: "second-recovery-confirms", What: "a second recovery confirms an aggregator's unconfirmed positions",
		File: "fsm/coord_agg.go", Sign: `is counted \d+ times`,
		Edits:  []Edit{{"t.endRows(a, t.confirmed(r))", "t.endRows(a, true)"}},
		Faults: "routine", Workload: "aggregates",
	},
	{
		Name: "guard-may-be-behind", What: "a generation is stored in a database that has lost earlier ones",
		File: "fsm/coord_agg_guard.go", Workload: "aggregates", Sign: `is counted \d+ times`,
		Edits: []Edit{{"q.stored <= q.guard && q.guard < next", "q.guard < next"}},
	},
	{
		Name: "lost-part-unnoticed", What: "an aggregator goes on without one of its keys",
		File: "fsm/coord_agg_parts.go", Workload: "aggregates", Faults: "restore", Sign: `is counted \d+ times`,
		Edits: []Edit{{"parts := a.parts; parts != \"\";", "parts := a.parts; parts != parts;"}},
	},
	{
		Name: "get-misses-queued", What: "a live total lacks the generations that wait to be stored",
		File: "fsm/coord_agg_get.go", Workload: "aggregates", Sign: `the live total of`,
		Edits: []Edit{{"range v.completions(a.resource) {", "range v.completions(a.resource)[:0] {"}},
	},
	{
		Name: "deferred-row-lost", What: "a recovery, restore or replay loses the deferred rows that the guard has",
		File: "fsm/coord_agg_ledger.go", Workload: "aggregates", Sign: `is counted 0 times`,
		Edits: []Edit{{"if len(lost) == 0 {", "if true {"}},
	},
	{
		Name: "foreign-guard-taken", What: "a cluster writes an aggregator's guard that belongs to another",
		File: "fsm/coord_agg_binding.go", Workload: "aggregates", Sign: `another cluster's guard`,
		Edits: []Edit{{"case !q.cluster.Succeeds(b.Writer):", "case false:"}},
	},
	{
		Name: "stale-deferred-row", What: "a deferred row overwrites a later value of a field with the operator last",
		File: "fsm/coord_agg_defer.go", Workload: "aggregates", Sign: `the row .* is`,
		Edits: []Edit{{"range later {", "range later[:0] {"}},
	},
	{
		Name: "stale-dead-row", What: "a retried dead letter overwrites a later value of a field with the operator last",
		File: "fsm/coord_agg_dead.go", Workload: "aggregates", Sign: `the row .* is`,
		Edits: []Edit{{"ok && d.fields.HasLastAmong(values) {", "ok && false {"}},
	},
	{
		Name: "message-not-resent", What: "a new leader does not send the messages that its predecessor has left",
		File: "cluster/internal/commands/pubsub/outbox.go", Workload: "locks", Faults: "crash,transfer", Sign: `message lost`,
		Edits: []Edit{{"\to.term = t\n", "\to.term, o.backlog = t, backlog{floor: o.backlog.floor}\n"}},
	},
	{
		Name: "message-doubled", What: "a node delivers a message again that two leaders send, or one leader twice",
		File: "cluster/internal/commands/pubsub/stream.go", Workload: "locks", Sign: `message doubled`,
		Edits: []Edit{{"if p.after(at.position) {", "if true {"}},
	},
	{
		Name: "resent-behind-pipeline", What: "a command whose session must be reopened runs after the rest of its pipeline",
		File: "cluster/internal/route/pipeline.go",
		Edits: []Edit{
			{"case overtaken:", "case overtaken && false:"},
			// A prepared sub-session is rarely lost, so the first attempt goes without one.
			{"if c.Spec.Has(command.SessionAware) {", "if c.Spec.Has(command.SessionAware) && slices.Contains(p.reopened, i) {"},
		},
		Workload: "commands",
	},
	{
		Name: "stale-pattern", What: "a node that has missed a migration sends SORT to a group that the keys of its pattern have left",
		File:  "cluster/internal/route/migration.go",
		Edits: []Edit{{"return c.Spec.Patterns != nil && len(c.Spec.Patterns(c.Args)) > 0", "return false"}},
	},
}
