package fsm

import (
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// The database may not be the one that an aggregator has last written: it may have been restored, replaced, or written
// by another cluster. So workers have the cluster compare the guard with its own record: see ADR 57.

// guardRecord is what the cluster knows about an aggregator's guard.
type guardRecord struct {
	// stored is the lowest value that the guard can have, or 0 if that is unknown. The guard is at exactly this value,
	// unless generations were dropped or the cluster has gone back.
	stored uint64
	// offered is the fence in the first claim of the oldest generation, or 0. A later claim has a higher one if
	// the next generation is dropped meanwhile.
	offered uint64
	// waived lets the next generation be stored although the guard does not match: see [aggResolveCmd].
	waived bool
	// refused is the lowest guard that was refused as another cluster's, or 0.
	refused uint64
}

// The verdicts of AGG.CHECK, besides the error MISMATCH.
const (
	verdictStore   = "store"
	verdictStored  = "stored"  // the database has the claimed generation
	verdictMissing = "missing" // there is no guard, although generations were stored
	verdictSuspect = "suspect" // without a claim: the guard does not seem to match, so a generation is queued
)

// guardCheck holds the arguments of AGG.CHECK.
type guardCheck struct {
	*aggregator
	guard     uint64
	required  bool        // NONE in place of the guard 0: a missing guard is a mismatch
	claimed   *completion // nil without a token
	positions url.Values  // those in the guard
	// unaccepted says that [guardRecord.waived] is for another database. Only AGG.GUARD can tell.
	unaccepted bool
}

// parseGuardCheck parses AGG.CHECK aggregator guard|NONE [token [positions]].
func parseGuardCheck(v *view, args [][]byte) (q guardCheck, errReply resp.Value) {
	guard, ok := cmdarg.ParseCount(args[2])
	if q.required = cmdarg.Is(args[2], "NONE"); q.required {
		guard, ok = 0, true
	}
	switch {
	case len(args) > 5:
		return q, resp.ErrSyntax
	case !ok:
		return q, resp.ErrNotInteger
	}
	q.guard = uint64(guard)
	q.required = q.required || v.isGuarded(resource(args[1]))
	if len(args) == 3 {
		q.aggregator, errReply = v.aggregator(args[1])
		return q, errReply
	}

	a, c, errReply, ok := v.claimedRows([][]byte{args[0], args[1], args[3]})
	if !ok {
		return q, errReply
	}
	q.aggregator = a
	q.claimed = &c
	if len(args) == 5 && q.guard < v.uncompared(a) {
		var err error
		if q.positions, err = url.ParseQuery(string(args[4])); err != nil {
			return q, errtext.Positions
		}
	}
	return q, errReply
}

// uncompared returns 0, unless an aggregator's sources have advanced before any worker has seen the guard. It then
// returns the aggregator's first generation. A guard below that is an earlier aggregator's, whose events may have been
// counted again.
func (v *view) uncompared(a *aggregator) uint64 {
	if a.stored == 0 && v.hasPart(a.resource, sourcesPart) && v.confirmed(a.resource) {
		return a.incarnation
	}
	return 0
}

// verdict judges the guard.
func (q *guardCheck) verdict(v *view) resp.Value {
	next := q.generation // the next generation to store
	if q.claimed != nil {
		next = q.claimed.generation
	}
	source, recounted := q.recountedSource(v)
	switch {
	case q.claimed != nil && q.hasClaimed(v):
		return resp.Str(verdictStored)
	case q.waived && !q.unaccepted, q.stored <= q.guard && q.guard < next && !recounted:
		return resp.Str(verdictStore)
	case q.guard == 0 && !q.required:
		return resp.Str(verdictMissing)
	case q.claimed == nil:
		return resp.Str(verdictSuspect)
	case q.guard == 0:
		return errtext.GuardMissing(q.stored, q.shellWord())
	case recounted:
		return errtext.GuardHasSource(strconv.Quote(source), q.shellWord())
	case q.guard < q.stored:
		return errtext.GuardBehind(q.guard, q.stored, q.shellWord())
	}
	return errtext.GuardForeign(q.guard, q.shellWord())
}

// hasClaimed reports whether the guard shows that the claimed generation is stored.
func (q *guardCheck) hasClaimed(v *view) bool {
	// After a recovery or restore, the database may have generations that the cluster has lost. Their ids are below the
	// open one. So are those of another cluster, so a guard that was refused before is not taken for ours.
	if !v.confirmed(q.resource) && !q.wasRefused(v) {
		return q.claimed.generation <= q.guard && q.guard < q.generation
	}
	return q.guard != 0 && (q.guard == q.offered || q.guard == v.fence(q.aggregator))
}

// wasRefused reports whether the guard is one that was refused as another cluster's, which may have advanced it since.
func (q *guardCheck) wasRefused(v *view) bool {
	if q.refused == 0 && q.legacyRefusal(v) {
		return true
	}
	return q.refused != 0 && q.guard >= q.refused
}

// recordsRefusal reports whether a verdict lowers [guardRecord.refused].
func (q *guardCheck) recordsRefusal(v *view, verdict resp.Value) bool {
	foreign := verdict.IsError() && q.guard >= q.claimed.generation
	return foreign && (q.refused == 0 || q.guard < q.refused) && !v.legacyNoRefusalRecord()
}

var plainWord = regexp.MustCompile(`^[\w.:/@%+=,-]+$`)

// shellWord returns a resource's name as an operator would type it.
func (r resource) shellWord() string {
	if plainWord.MatchString(string(r)) {
		return string(r)
	}
	return "'" + strings.ReplaceAll(string(r), "'", `'\''`) + "'"
}

// recountedSource returns a source that the aggregator has counted from its start, although the database has it.
func (q *guardCheck) recountedSource(v *view) (source string, found bool) {
	known := v.hash(q.part(sourcesPart))
	for _, source := range slices.Sorted(maps.Keys(q.positions)) {
		if known.Has([]byte(source)) {
			return source, true
		}
	}
	return "", false
}

// replacesPositions reports whether the cluster's positions must give way to the guard's, including those that the
// guard lacks. A guard that an attempt at this generation has written proves nothing: that may have created it.
func (q *guardCheck) replacesPositions(v *view, verdict string) bool {
	return verdict == verdictStore && q.guard != 0 && q.claimed != nil && q.claimed.last == unconfirmedMark &&
		v.hash(q.part(sourcesPart)).Len() > 0
}

func aggCheckNoOp(v *view, args [][]byte) (resp.Value, bool) {
	q, errReply := parseGuardCheck(v, args)
	if errReply.IsError() {
		return errReply, true
	}
	verdict := q.verdict(v)
	queues := verdict.Str == verdictSuspect && !v.hasCompletion(q.resource)
	learns := verdict.Str == verdictStore && len(q.positions) > 0
	return verdict, !queues && !learns && !q.replacesPositions(v, verdict.Str) && !q.recordsRefusal(v, verdict)
}

// aggCheckCmd implements AGG.CHECK aggregator guard|NONE [token [positions]].
func aggCheckCmd(t *txn, args [][]byte) resp.Value {
	q, _ := parseGuardCheck(&t.view, args)
	verdict := q.verdict(&t.view)
	t.actOnVerdict(&q, verdict)
	return verdict
}

func (t *txn) actOnVerdict(q *guardCheck, verdict resp.Value) {
	switch {
	case q.recordsRefusal(&t.view, verdict):
		q.refused = q.guard
		t.putHead(q.aggregator)
		t.commitsOnError = true
	case verdict.Str == verdictSuspect && !t.hasCompletion(q.resource):
		t.endRows(q.aggregator, true) // the attempt to store it fails, which status and the alerts report
	case q.replacesPositions(&t.view, verdict.Str):
		t.delete(q.part(sourcesPart))
	case verdict.Str == verdictStore && len(q.positions) > 0:
		t.learnPositions(q)
	}
}

// learnPositions takes the positions of the sources that only the guard knows. The claimed generation overwrites them
// there, so the next one has to put them back.
func (t *txn) learnPositions(q *guardCheck) {
	t.editHash(q.part(sourcesPart), func(h object.Hash) {
		for _, source := range slices.Sorted(maps.Keys(q.positions)) {
			if !h.Has([]byte(source)) {
				h.Set(source, q.positions.Get(source))
			}
		}
	})
	q.stored = q.guard // a repeated call must not take these sources for recounted ones
	t.putHead(q.aggregator)
	t.begin(q.aggregator)
}

// noteStored records that the database has the oldest generation, which is still queued.
func (t *txn) noteStored(a *aggregator, c completion) {
	positions := noteOf(c).positions
	if c.last == unconfirmedMark {
		positions = t.positions(a.resource)
	}
	if positions == "" {
		t.delete(a.part(storedPart))
	} else {
		t.setString(a.part(storedPart), positions, 0)
	}

	next := guardRecord{stored: c.generation}
	if t.confirmed(a.resource) { // otherwise lost replicas may have stored it, with another fence
		next.stored = max(next.stored, a.offered)
	} else if a.refused > c.generation { // it could still be taken for the guard of a further queued generation
		next.refused = a.refused
	}
	a.guardRecord = next
	t.putHead(a)
}

// aggResolveCmd implements AGG.RESOLVE aggregator REPLAY|ACCEPT.
func aggResolveCmd(t *txn, args [][]byte) resp.Value {
	a, errReply := t.aggregator(args[1])
	replay := cmdarg.Is(args[2], "REPLAY")
	switch {
	case !replay && !cmdarg.Is(args[2], "ACCEPT"):
		return resp.ErrSyntax
	case errReply.IsError():
		return errReply
	case t.legacyNoGuardRecord():
		return errtext.LevelPending
	}

	a.waived = true
	t.putHead(a)
	r := a.resource
	switch executing := t.lockOfMode(r.completions(), completions); {
	case replay: // a dead letter's events may be read again, and would then count twice
		t.dropUnstored(a)
		t.delete(r.completions())
		t.deleteLetterLists(r)
		t.delete(r.part(storedPart))
		t.restartSources(a, nil)
	case !t.hasCompletion(r): // the waiver must not wait for a later mismatch
		t.endRows(a, true)
	case executing.executor() == nil:
		t.putCompletions(r, t.hash(r.completions()), lock{mode: completions}, "hset") // ends a backoff
	}
	if !t.legacyUnbound() {
		t.adopt(a, replay)
	}
	return resp.OK
}
