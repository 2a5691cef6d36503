package fsm

import (
	"slices"

	"phonond/redisproto/command"
	"phonond/redisproto/feature"
)

// What old nodes need of the command table. A replica halts on a command that it does not know, so a call is rejected
// until the cluster has reached its feature level.
//
// The senders of these internal commands check the level themselves:
//
//   - Up to 0.1.0: nodes lack the commands of migrations, [RaiseTokens], [LoadBackup] and [SetTime].
//   - Up to 0.2.1: [SessionStop], [SessionDrain], [GuardEverywhere], [MoveHalt], [MoveReceipts], the commands of an
//     in-place restore, and the variants of [command.Spec.Strict].
//   - Up to 0.3.0: [MovePart] and [SetLevel].
//
// Up to 0.2.0: nodes also halt on a request of the kind oplog.Chunk.

// legacyCommands are the internal commands that exist only for old nodes and stored data.
var legacyCommands = slices.Concat(
	legacyRefCommands, legacySessionCommands, legacyTokenCommands, legacyWatchCommands, legacyEverywhereCommands,
)

// Up to 0.1.0: nodes lack all commands of these groups.
var gatedGroups = []string{"geo", "hyperloglog", "stream"}

// commandLevels lists the commands that each feature level adds.
var commandLevels = map[int][]string{
	// Up to 0.2.0: nodes lack these.
	feature.Chunks: {"ref.list"},
	// Up to 0.3.0: nodes lack these.
	feature.Jobs: {"ref.claim", "ref.fail", "ref.retry", "ref.drop", "ref.inspect", refRecords, EvalAs, EvalSHAAs},
	// Up to 0.4.0: nodes lack these.
	feature.Attempts: {
		"agg.declare", "agg.position", "agg.read", "agg.reject", "agg.done", "agg.info", "agg.forget",
		refCoalesce, SessionRetire, SessionBound, MoveAttempt, MoveConfirm, MoveWatches, Watch,
	},
	// Up to 0.5.0: nodes lack these.
	feature.Owners: {
		"agg.get", "agg.incarnation", "agg.check", "agg.peek", "agg.resolve",
		SessionCreate, SessionHead, SessionRenew, SessionRebind, TrimWatches,
	},
	// Up to 0.6.0: nodes lack these.
	feature.Trusted: {"agg.defer", Publish, RestoreLastFlush, RestoreKeys, RestoreNodelists, RestoreFlush},
}

// optionLevels lists the commands whose level depends on their arguments: see [command.Spec.CallLevel] and
// [command.Spec.Rewrite].
var optionLevels = map[string]struct {
	level   func(args [][]byte) int
	rewrite func(args [][]byte) [][]byte
}{
	"restore":     {level: restoreLevel},
	"ref.release": {level: refReleaseLevel},
	"ref.merge":   {level: refMergeLevel, rewrite: refMergeRewrite},
	"agg.add":     {level: typesLevel(2, 6)},
	"agg.claim":   {level: typesLevel(7, 8)},
}

// legacyGates adds the levels and rewrites to the specs. It panics if the table lacks a listed command.
func (t *table) legacyGates() {
	for _, c := range t.byName {
		if slices.Contains(gatedGroups, c.Group) {
			c.Flags |= command.VersionGated
		}
	}
	for level, names := range commandLevels {
		for _, name := range names {
			t.byName[name].CallLevel = func([][]byte) int { return level }
		}
	}
	for name, o := range optionLevels {
		c := t.byName[name]
		c.CallLevel = o.level
		if o.rewrite != nil {
			c.Rewrite = o.rewrite
		}
	}
}
