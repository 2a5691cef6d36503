package fsm

import (
	"slices"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
)

// What old nodes and stored data (their logs) need of references.

// The aliases of REF.MERGE.
const (
	refTrack    = "ref.track"
	refCoalesce = "ref.coalesce"
)

// legacyRefCommands are the aliases under which calls with later options are logged: see [command.Spec.Rewrite]. An old
// node forwards an option that it does not know, so under any other name the option must stay a syntax error.
//
// Up to 0.3.0: nodes lack MAXAGE, NOCLAIM and SPLIT. Up to 0.4.0: COALESCE and [anyDigest].
var legacyRefCommands = cmddef.Group("reference",
	write(refTrack, -5, 1, refMergeCmd, "resource process digest payload [option ...]",
		"Replaces REF.MERGE with MAXAGE, NOCLAIM or SPLIT in the log.").
		Flags(command.Internal|command.DenyOOM).MoreKeys(refKeys).NoOp(refMergeNoOp).Signed(alwaysLogsClient),
	write(refCoalesce, -5, 1, refMergeCmd, "resource process digest payload [option ...]",
		"Replaces REF.MERGE with COALESCE or the digest * in the log.").
		Flags(command.Internal|command.DenyOOM).MoreKeys(refKeys).NoOp(refMergeNoOp).Signed(alwaysLogsClient),
)

// Up to 0.2.1: nodes lack DEFER.
func refReleaseLevel(args [][]byte) int {
	if hasDefer(args) {
		return feature.Merge
	}
	return 0
}

// refMergeLevel returns the feature level that REF.MERGE resource process digest payload [option ...] needs.
func refMergeLevel(args [][]byte) int {
	level := feature.Merge
	for i := 5; i < len(args); i++ {
		switch {
		case cmdarg.Is(args[i], "TYPE"):
			i++
		case cmdarg.Is(args[i], "COALESCE"), cmdarg.Is(args[i], "SPLIT") && string(args[3]) == anyDigest:
			return feature.Attempts
		case cmdarg.Is(args[i], "MAXAGE"), cmdarg.Is(args[i], "NOCLAIM"), cmdarg.Is(args[i], "SPLIT"):
			level = feature.Jobs
		}
	}
	return level
}

func refMergeRewrite(args [][]byte) [][]byte {
	switch refMergeLevel(args) {
	case feature.Jobs:
		return slices.Concat([][]byte{[]byte(refTrack)}, args[1:])
	case feature.Attempts:
		return slices.Concat([][]byte{[]byte(refCoalesce)}, args[1:])
	}
	return args
}

// legacyTrackingAlias reports whether a merge that is logged under this name is tracked, whatever its options.
func legacyTrackingAlias(name []byte) bool {
	return cmdarg.Is(name, "REF.COALESCE") || cmdarg.Is(name, "REF.TRACK")
}

// legacyLacksCoalescing reports whether COALESCE and [anyDigest] are invalid in a merge that is logged under this name.
func legacyLacksCoalescing(name []byte) bool { return !cmdarg.Is(name, "REF.COALESCE") }

// legacyLacksOption reports whether an option of REF.MERGE needs another alias than name.
func legacyLacksOption(name, option []byte) bool {
	if cmdarg.Is(option, "MAXAGE") || cmdarg.Is(option, "NOCLAIM") || cmdarg.Is(option, "SPLIT") {
		return !legacyTrackingAlias(name)
	}
	return cmdarg.Is(option, "COALESCE") && legacyLacksCoalescing(name)
}

// Up to 0.3.0: the fields of jobs have no meaning, and a client may have written fields with their names.
func (v *view) legacyNoJobs() bool { return !v.hasLevel(feature.Jobs) }

// Up to 0.4.0: hash commands may change the fields of jobs.
func (v *view) legacyWritableJobFields() bool { return !v.hasLevel(feature.Attempts) }

// Up to 0.4.0: an executor's SESSION.CLOSE does not count as a failed attempt.
func (v *view) legacyCloseIsNoAttempt() bool { return !v.hasLevel(feature.Attempts) }

// Up to 0.4.0: a merge adds no timer to a node list that was full before it released its reference.
func (v *view) legacySkipsTimer() bool { return !v.hasLevel(feature.Attempts) }

// Up to 0.4.0: [coalescingField] has no meaning.
func (v *view) legacyNoCoalescing() bool { return !v.hasLevel(feature.Attempts) }

// Up to 0.5.0: REF.RETRY of an open generation panics if the node list is missing, and all replicas must give that
// reply.
func (v *view) legacyRetryPanics(r resource) bool { return v.find(r.nodelist()) == nil }
