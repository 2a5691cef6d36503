package fsm

import (
	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The AGG.* commands. The first argument is the name of an [aggregator].
var aggregatorCommands = aggregatorGroup(
	write("agg.declare", -4, 1, listingParts(aggDeclareCmd), "aggregator field operator [field operator ...] [CONFIRM]",
		"Creates an aggregator, or adds fields to it. Fails if a field has another operator.").
		Grows(aggDeclareGrows).Precheck(aggDeclareNoOp).Complexity("O(F^2)"),
	write("agg.add", -5, 1, listingParts(aggAddCmd),
		"aggregator [SOURCE source previous position [SAMPLES head tail]|WRITER writer previous position] [TYPES] FIELDS numfields field [field ...] [row value [value ...] ...]",
		"Merges rows into the open generation, unless the source or writer is not at the previous position. Returns whether it did, and the position.").
		Flags(command.DenyOOM).CallLevel(aggAddLevel).Rewrite(aggAddRewrite).Complexity("O(R*log(N))"),
	write(aggSampled, -5, 1, listingParts(aggAddCmd), "aggregator option [option ...]",
		"Replaces AGG.ADD with SAMPLES in the log.").
		Flags(command.Internal|command.DenyOOM).CallLevel(bindingsLevel),
	write("agg.bind", 3, 1, aggBindCmd, "aggregator target",
		"Records where a worker stores the aggregator: 'table:NAME', 'store' or 'unguarded'. Returns the number that marks the bindings of that table.").
		CallLevel(bindingsLevel).Complexity("O(1)"),
	read("agg.sources", -2, 1, aggSourcesCmd, "aggregator [source]",
		"Returns the name, the position and the samples of one source, or of all.").
		CallLevel(bindingsLevel).Complexity("O(S*log(S))"),
	write("agg.begin", 4, 1, aggBeginCmd, "aggregator source position",
		"Records where a reader begins. Fails if it skips events of the source.").
		CallLevel(bindingsLevel).Complexity("O(1)"),
	write("agg.differs", 4, 1, aggDiffersCmd, "aggregator source position",
		"Records that a reader has found other events in a source than its samples. Always returns the error for that.").
		Flags(command.NoMulti).CallLevel(bindingsLevel).Complexity("O(1)"),
	write("agg.sample", 6, 1, listingParts(aggSampleCmd), "aggregator source position head tail",
		"Adds the samples that a source lacks, from a reader that has read it again up to a counted position. Returns 1, or 0 if nothing has changed.").
		Flags(command.DenyOOM).CallLevel(bindingsLevel).Complexity("O(1)"),
	read("agg.get", -6, 1, aggGetCmd, "aggregator row FIELDS numfields field [field ...]",
		"Returns the bounds of the guard, the fields' type tags, and the unstored rows and dead letters with a key or a similar one.").
		Complexity("O(log(N))"),
	write("agg.index", 3, 1, aggIndexCmd, "aggregator fold",
		"Sets which keys AGG.GET takes for similar, and indexes a page of them. Returns 1 if all were indexed, or else 0.").
		Flags(command.DenyOOM).CallLevel(bindingsLevel).Complexity("O(R*log(N))"),
	read("agg.position", 3, 1, aggPositionCmd, "aggregator source",
		"Returns the position of a source, or nil if it is new.").
		Complexity("O(1)"),
	read("agg.incarnation", 2, 1, aggIncarnationCmd, "aggregator",
		"Returns a number that changes whenever the positions of the sources may have gone back.").
		Complexity("O(1)"),
	write("agg.claim", -10, 1, listingParts(aggClaimCmd),
		"aggregator process SESSION id EVERY milliseconds [LEAVE] [TYPES] FIELDS numfields field [field ...]",
		"Registers a worker that stores the aggregator, and claims a generation that is due. Returns 'claimed' or 'wait'.").
		Flags(command.SessionAware).Session(aggClaimSession).Precheck(aggClaimNoOp).Signed(alwaysLogsClient).
		TooLong(processTooLong).Complexity("O(S)"),
	read("agg.read", -7, 1, aggReadCmd, "aggregator token cursor FIELDS numfields field [field ...]",
		"Returns the next cursor, and a page of the claimed generation's rows.").
		Flags(command.NoMulti).Complexity("O(R)"),
	write("agg.check", -3, 1, listingParts(aggCheckCmd), "aggregator guard|NONE [token [positions]]",
		"Compares the guard in the database with the cluster's record. Returns 'store', 'stored', 'missing' or 'suspect'.").
		Precheck(aggCheckNoOp).Complexity("O(1)"),
	write("agg.guard", -6, 1, listingParts(aggGuardCmd), "aggregator token target guard positions [binding ...]",
		"Like AGG.CHECK, but also compares the guard's cluster, table and sources. Returns the verdict, and the positions and the binding to write.").
		Flags(command.Lineage|command.NoMulti).CallLevel(bindingsLevel).Complexity("O(S*log(S))"),
	read("agg.peek", -5, 1, aggPeekCmd, "aggregator FIELDS numfields field [field ...]",
		"Returns a page of the open generation's rows, which differs after each failed attempt.").
		Flags(command.NoMulti).Complexity("O(R)"),
	write("agg.reject", 5, 1, listingParts(aggRejectCmd), "aggregator token row error",
		"Makes a row of the claimed generation a dead letter. Returns 1, or 0 if there is no such row.").
		Complexity("O(log(N))"),
	write("agg.defer", -5, 1, listingParts(aggDeferCmd), "aggregator token error row [row ...]",
		"Moves rows of the claimed generation to a later one. Returns how many it has found.").
		Complexity("O(R*log(N))"),
	write("agg.split", -3, 1, aggSplitCmd, "aggregator token [path]",
		"Records that a worker without a guard has halved some rows of the claimed generation, or else returns the recorded paths.").
		CallLevel(bindingsLevel).Precheck(aggSplitNoOp).Complexity("O(R*log(R))"),
	write("agg.done", -3, 1, listingParts(aggDoneCmd), "aggregator token [positions]",
		"Deletes the claimed generation, which is stored.").
		Complexity("O(S)"),
	read("agg.info", 2, 1, aggInfoCmd, "aggregator",
		"Returns an aggregator's fields, unstored rows, dead letters, workers and sources.").
		Flags(command.NoMulti).Complexity("O(S*log(S))"),
	write("agg.forget", -2, 1, listingParts(aggForgetCmd), "aggregator [source]",
		"Deletes the position of a source, or else an aggregator that has no records and no workers. Returns 1, or 0 if there is none.").
		Audit(command.AuditAlways).ShowArgs().Complexity("O(1)"),
	write("agg.resolve", 3, 1, listingParts(aggResolveCmd), "aggregator REPLAY|ACCEPT",
		"Goes on from a database whose guard does not match. REPLAY drops the unstored rows, and takes the guard's positions.").
		Audit(command.AuditAlways).ShowArgs().Complexity("O(1)"),
)

func aggregatorGroup(rows ...*commandRow) []commandDef {
	for _, r := range rows {
		r.Flags(command.NoScript).MoreKeys(refKeys)
	}
	return cmddef.Group("aggregator", rows...)
}

// aggInfoCmd implements AGG.INFO aggregator.
func aggInfoCmd(v *view, args [][]byte) resp.Value {
	a, errReply := v.aggregator(args[1])
	if errReply.IsError() {
		return errReply
	}
	var fields, sources []resp.Value
	for _, f := range a.fields {
		fields = append(fields, resp.Str(f.Name), resp.Str(string(f.Operator)))
	}
	for _, source := range v.hash(a.part(sourcesPart)).Listed(object.ByName) {
		sources = v.appendElem(v.appendElem(sources, resp.Str(source.Name)), resp.Str(source.Value))
	}
	rows, age := 0, int64(-1)
	v.eachRecord(a.resource, func(state string) bool { return state != stateDead }, func(row recordRow) bool {
		rows, age = rows+v.hash(a.rows(row.generation)).Len(), max(age, v.current().ageOf(&row))
		return true
	})
	info := resp.Fields(
		"fields", resp.Pairs(fields...),
		"rows", rows,
		"age-ms", age,
		"dead-letters", deadLetters(v.hash(a.completions())),
		"workers", v.hash(a.nodelist()).Len()-1, // without the aggregator's own reference
		"confirmed", v.confirmed(a.resource),
		"sources", resp.Pairs(sources...),
	)
	if v.legacyUnbound() {
		return info
	}
	refused := v.refusal(a.resource)
	bound := resp.Fields(
		"destination", string(v.destination(a.resource).destination),
		"refusal", refused.reply.Str,
		"refused-destination", string(refused.destination),
		"refused-source", refused.source,
	)
	return resp.Pairs(append(info.Elems, bound.Elems...)...)
}

// aggIncarnationCmd implements AGG.INCARNATION aggregator.
func aggIncarnationCmd(v *view, args [][]byte) resp.Value {
	a, errReply := v.aggregator(args[1])
	if errReply.IsError() {
		return errReply
	}
	return resp.Int64(int64(a.incarnation))
}

// aggForgetCmd implements AGG.FORGET aggregator [source].
func aggForgetCmd(t *txn, args [][]byte) resp.Value {
	a, errReply := t.aggregator(args[1])
	switch {
	case len(args) > 3:
		return resp.ErrSyntax
	case errReply.IsError():
		return errReply
	case len(args) == 3 && !t.confirmed(a.resource): // the database's position would come back
		return errtext.Unconfirmed
	case len(args) == 3:
		found := t.hash(a.part(sourcesPart)).Has(args[2])
		if found {
			t.editHash(a.part(sourcesPart), func(h object.Hash) { h.Delete(args[2]) })
			t.begin(a) // the database must forget it too, or a recovery would bring it back
		}
		return resp.Flag(t.forgetFingerprint(a.resource, string(args[2])) || found)
	}

	oldest, _ := t.unstored(a)
	hasRecords := oldest != 0 || deadLetters(t.hash(a.completions())) > 0
	if hasRecords || t.hash(a.nodelist()).Len() > 1 {
		return errtext.AggregatorInUse
	}
	t.deleteParts(a.resource)
	t.delete(a.nodelist())
	t.delete(a.refcount())
	return resp.Int(1)
}
