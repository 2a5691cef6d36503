package fsm

import (
	"slices"
	"strings"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// How stored entries replay on aggregators. "Up to" names the last release whose entries need each piece.

// A stored AGG.DEFER or AGG.RESOLVE may precede the entry that logs its level. It then replies errtext.LevelPending.

// Up to 0.4.0: no resource is an aggregator, whatever keys it has.
func (v *view) legacyNoAggregators() bool { return !v.hasLevel(oldlevel.Attempts) }

// Up to 0.5.0: a head ends after its fields, so it has no incarnation, parts, guard record or key shapes.
func (v *view) legacyShortHead() bool { return !v.hasLevel(oldlevel.Owners) }

// Up to 0.5.0: the head does not list the parts, and an aggregator that has lost one goes on without it.
func (v *view) legacyUncheckedParts() bool { return !v.hasLevel(oldlevel.Owners) }

// Up to 0.5.0: there is no [guardRecord] and no [storedPart], and a new guard does not get the positions at once.
func (v *view) legacyNoGuardRecord() bool { return !v.hasLevel(oldlevel.Owners) }

// Up to 0.5.0: cells have no recorded types or shapes, and the option TYPES is a syntax error.
func (v *view) legacyUntyped() bool { return !v.hasLevel(oldlevel.Owners) }

// Up to 0.5.0: AGG.ADD numbers its dead letters in the order of the call, and records no key shapes.
func (v *view) legacyCallOrder() bool { return !v.hasLevel(oldlevel.Owners) }

// Up to 0.6.0: rows cannot be deferred, and a restored head loses its deferral and its refused guard.
func (v *view) legacyNoDeferrals() bool { return !v.hasLevel(feature.Deferrals) }

// Up to 0.6.0: [guardRecord.refused] is never set.
func (v *view) legacyNoRefusalRecord() bool { return !v.hasLevel(feature.Deferrals) }

// Up to 0.7.0: an aggregator has no destination, fingerprints, ledger of deferred rows or indexes, and AGG.GET lacks
// the dead letters.
func (v *view) legacyUnbound() bool { return !v.hasLevel(feature.Bindings) }

// legacyRefusal reports whether the last attempt failed because its guard was refused.
//
// Up to 0.6.0: the text of that error is the only record of a refusal.
// TestMismatchOutlastsAFailedConnectionAfterARecovery ties these words to the reply. errtext.OtherCluster must not
// begin with them, because its guard may have the claimed generation.
func (q *guardCheck) legacyRefusal(v *view) bool {
	refusal := "MISMATCH "
	if v.hasLevel(feature.Deferrals) {
		refusal = "MISMATCH the database was written by another cluster:"
	}
	return strings.Contains(q.claimed.job.err, refusal)
}

// Up to 0.6.0: AGG.PEEK returns the same page in each attempt, that of legacyPeek.
func (v *view) legacyPeeksAtStart() bool { return !v.hasLevel(feature.Deferrals) }

func (v *view) legacyPeek(a *aggregator, columns []int) resp.Value {
	const peekRows = 100
	_, cells := v.page(a, a.generation, columns, 0, peekRows)
	return cells
}

// Up to 0.7.0: nodes lack the commands for bound guards.
func bindingsLevel([][]byte) int { return feature.Bindings }

// Up to 0.7.0: nodes reject the option SAMPLES of AGG.ADD, so such calls are logged under this name.
const aggSampled = "agg.sampled"

// aggAddLevel returns the feature level that a call of AGG.ADD needs. Its options end at FIELDS.
func aggAddLevel(args [][]byte) int {
	hasSource := !cmdarg.Is(args[2], "FIELDS") && !cmdarg.Is(args[2], "TYPES")
	if hasSource && cmdarg.Is(args[min(6, len(args)-1)], "SAMPLES") {
		return feature.Bindings
	}
	return 0
}

func aggAddRewrite(args [][]byte) [][]byte {
	if aggAddLevel(args) == 0 {
		return args
	}
	return slices.Concat([][]byte{[]byte(aggSampled)}, args[1:])
}
