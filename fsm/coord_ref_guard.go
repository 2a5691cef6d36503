package fsm

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
	"phonond/fsm/lineage"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The clients' sqlguard keeps the last stored generation of each resource in a table of the application's database.
// Another cluster may have written that table, so the worker lets the cluster decide what becomes of each record. It
// asks after it has locked the resource's row, and before it writes the record:
//
//	REF.GUARD resource generation guard marks [token]  ->  [store|stored, [name value ...]], or an error
//
// guard is the row's generation. marks are the table's rows with db = -1, as
// "name value name value ...", in any order: see [tableMarks]. token is that of the worker's claim, which is otherwise
// taken to be the current one. The worker then does this:
//
//   - store: it writes the record, and sets the row to the record's generation, even if that lowers it.
//   - stored: it skips the record.
//   - With either, it inserts the returned marks, or raises them to the returned values, last in the transaction.
//   - MISMATCH: it rolls back, and passes the error to REF.FAIL with no limit on attempts. The record waits.
//   - UNCERTAIN: it rolls back, and passes the rest of the error, which starts with "possibly stored", to REF.FAIL with
//     MAXATTEMPTS 1. The record becomes a dead letter.
//   - NOCLAIM: it rolls back. Its claim has ended, and the next one judges the table.
//
// An operator ends a mismatch:
//
//	REF.RESOLVE resource  ->  the generation of the accepted record, or nil
//
// It applies only to an oldest completion whose last attempt has failed with a MISMATCH, and only to the table that this
// error is about. The marks that are written at the next attempt there take the table over for all resources. If the
// record is possibly stored, an error would roll them back. So it gets "stored", and REF.DONE makes it a dead letter.
var guardCommands = cmddef.Group("reference",
	write("ref.guard", -5, 1, refGuardCmd, "resource generation guard marks [token]",
		"Compares a guard table with the cluster's state. Returns 'store' or 'stored', and the marks to write.").
		Flags(command.Lineage|command.NoScript|command.NoMulti).MoreKeys(refKeys).Precheck(refGuardNoOp).
		CallLevel(bindingsLevel).Complexity("O(C)"),
	write("ref.resolve", 2, 1, refResolveCmd, "resource",
		"Lets a record be stored although its guard table does not match. Returns its generation, or nil if none was refused.").
		Flags(command.NoScript).MoreKeys(refKeys).Audit(command.AuditAlways).ShowArgs().
		CallLevel(bindingsLevel).Complexity("O(C)"),
)

// These fields of phonon_R.completions each start with the generation that they are about. Recoveries and backups
// remove them, because the record may be stored after the state that they go back to.
const (
	// acceptedField holds "GENERATION FINGERPRINT": the record and the table that REF.RESOLVE has accepted.
	acceptedField = "accepted"
	// checkedField holds "GENERATION DOUBTED": REF.GUARD has let this cluster commit the generation, and with it marks
	// that give this [tableMarks.doubted]. While they still do, an equal guard is the cluster's own. The field is written
	// only if that matters, or if REF.DONE must add to the [guardedTypes].
	checkedField = "checked"
	// uncertainField holds "GENERATION GUARD" for an accepted record that is possibly stored.
	uncertainField = "uncertain"
)

var guardFields = []string{acceptedField, checkedField, uncertainField}

// guardField returns the number that one of the [guardFields] has for a generation, and whether it is about that one.
func guardField(h object.Hash, field, generation string) (n uint64, ok bool) {
	text, found := h.Get([]byte(field))
	about, number, _ := strings.Cut(text, " ")
	if found {
		n, _ = strconv.ParseUint(number, 10, 64)
	}
	return n, about == generation
}

func isMismatch(errorText string) bool { return strings.HasPrefix(errorText, "MISMATCH ") }

// recordCheck holds the arguments of REF.GUARD, and what the group knows about them.
type recordCheck struct {
	resource          resource
	generation, guard uint64
	marks             tableMarks
	seen              seenTable
	lastToken         uint64
	claim             uint64 // the token of the worker's claim, or 0 if that has ended
	ended             bool   // the worker has named a claim that has ended
	record            recordRow
	queued            bool   // the record is a completion or a dead letter, and so has not been reported as stored
	checked           bool   // see [checkedField]
	accepted          bool   // and the table does not show that yet
	repeated          bool   // the record has been stored under a former generation
	committed         string // see [committedLetter]; "" if that is noted already
}

func parseRecordCheck(v *view, args [][]byte) (q recordCheck, errReply resp.Value) {
	cluster, ok := lineage.Parse(string(args[len(args)-1]))
	if !ok || len(args) < 6 {
		return q, errtext.Lineage
	}
	var token uint64
	switch {
	case len(args) > 7:
		return q, resp.ErrSyntax
	case len(args) == 7:
		if token, errReply = parseToken(args[5]); errReply.IsError() {
			return q, errReply
		}
	}
	q.resource = resource(args[1])
	if q.generation, errReply = parseGeneration(args[2]); errReply.IsError() {
		return q, errReply
	}
	if q.guard, errReply = parseGeneration(args[3]); errReply.IsError() {
		return q, errReply
	}
	if q.marks, ok = parseMarks(string(args[4]), cluster, v.machine().cfg.Group, v.machine().epoch); !ok {
		return q, errtext.Marks
	}
	h, errReply := v.recordsOf(q.resource)
	if errReply.IsError() {
		return q, errReply
	}
	q.seen = v.machine().seenTables.find(q.marks.id())
	q.lastToken = v.machine().LastToken()
	q.record = v.findRecord(q.resource, q.generation)
	q.queued = q.record.state != "" && q.record.state != stateOpen
	if x := q.record.holder; q.record.state == stateExecuting && (token == 0 || token == x.Token) {
		q.claim = x.Token
	}
	q.ended = token != 0 && q.claim == 0
	letter := committedLetter(h, q.guard)
	if letter != "" && !h.Has([]byte(letter+committedSuffix)) {
		q.committed = letter
	}
	if q.queued {
		doubted, checked := guardField(h, checkedField, q.record.prefix)
		table, accepted := guardField(h, acceptedField, q.record.prefix)
		noted := h.Has([]byte(q.record.prefix + committedSuffix))
		q.repeated = q.guard < q.generation && (noted || letter == q.record.prefix)
		q.checked = checked && doubted == q.marks.doubted
		q.accepted = accepted && !q.checked && table == q.fingerprint()
	}
	return q, errReply
}

// recordsOf returns the hash phonon_R.completions of a resource that is not an aggregator.
func (v *view) recordsOf(r resource) (h object.Hash, errReply resp.Value) {
	h, ok := get[object.Hash](v, r.completions())
	switch {
	case v.legacyUnbound():
		return h, errtext.LevelPending
	case !ok:
		return h, resp.ErrWrongType
	case v.isAggregator(r):
		return h, errtext.IsAggregator
	}
	return h, errReply
}

// highest returns the highest token that the table attributes to the group.
func (q *recordCheck) highest() uint64 { return max(q.guard, q.marks.token) }

// behind reports whether the table lacks a mark that it has had. The worker may have read it before that.
func (q *recordCheck) behind() bool { return q.marks.progress < q.seen.progress }

// claimedAfter reports whether the worker has begun its transaction after the group had reached a token.
func (q *recordCheck) claimedAfter(token uint64) bool { return q.claim > token }

// fingerprint tells the table from others while it is refused. A refusal writes nothing, so it cannot give it an id.
func (q *recordCheck) fingerprint() uint64 {
	marks := maps.Clone(q.marks.values)
	for name := range marks {
		if kind, _, _ := strings.Cut(name, "/"); kind == writeMark || kind == progressMark { // other writers go on
			marks[name] = 0
		}
	}
	if q.behind() { // only this tells older copies apart
		marks[progressMark] = q.marks.progress
	}
	return xxhash.Sum64String(fmt.Sprint(marks)) >> 32
}

// fingerprintInError finds the fingerprint in an error of [recordCheck.mismatch].
var fingerprintInError = regexp.MustCompile(`The table's fingerprint is ([0-9a-f]{8})\.`)

// advice returns the end of a mismatch's error.
func (q *recordCheck) advice() string {
	return fmt.Sprintf(errtext.AcceptAdvice, q.fingerprint(), q.resource.shellWord())
}

// mismatch returns the error for a table that this cluster must not write.
func (q *recordCheck) mismatch(v *view) (errReply resp.Value) {
	cluster := q.marks.cluster
	switch other, foreign := q.marks.foreignWriter(); {
	case q.accepted:
	case foreign && other.Lineage != cluster.Lineage:
		if q.marks.displacedBy(other) {
			return errtext.TableDisplaced(other.ID, cluster.ID, q.advice())
		}
		return errtext.TableForeign(other.ID, cluster.ID, q.advice())
	case foreign:
		return errtext.TableTaken(other.ID, cluster.ID, q.advice())
	case q.highest() > q.lastToken:
		return errtext.TableAhead(q.highest(), cluster.ID, q.lastToken, q.advice())
	// A worker whose claim has ended may have read the table at any time, so that is no cause for alarm. But it must not
	// write there: it may claim the record again, and report it as stored without another attempt.
	case q.ended && (q.behind() || q.marks.empty()):
		return errtext.ClaimEnded
	case q.behind() && q.claimedAfter(q.seen.since):
		return errtext.TableBehind(utc(q.marks.progress), utc(q.seen.progress), q.advice())
	case q.queued:
		g, known := v.machine().guardedTypes.find(v.db, q.record.recordType)
		isNew := q.marks.empty() || q.marks.bornAfter(g.time)
		if known && isNew && q.ended {
			return errtext.ClaimEnded
		}
		if known && isNew && q.claimedAfter(g.since) {
			return errtext.TableEmpty(cluster.ID, q.advice())
		}
		if cluster.Restored != 0 && q.marks.empty() { // the backup does not say which types had a table
			return errtext.TableEmptyAfterRestore(cluster.ID, q.advice())
		}
	}
	return errReply
}

func utc(unixMs int64) string { return time.UnixMilli(unixMs).UTC().Format(time.RFC3339) }

// overridesGuard reports whether an accepted record is stored although its guard is higher. That is so if the guard
// cannot be about the same records.
func (q *recordCheck) overridesGuard() bool {
	return q.accepted && q.guard > q.generation && (!q.marks.writtenByLineage() || plausible(q.guard) == 0)
}

// uncertain reports whether the guard leaves open if the database has all of the record.
func (q *recordCheck) uncertain() bool {
	switch {
	case q.repeated:
		return true
	case q.record.state == "", q.guard < q.generation, q.overridesGuard():
		return false
	// Completions are stored in order. So a later one can be in the guard only if this one has left the queue, or if the
	// cluster has gone back to a state in which it had not.
	case q.guard > q.generation:
		return true
	}
	// Another cluster may have stored the generation from a backup, while this one went on merging into it.
	return q.accepted || q.generation <= q.marks.doubted && !q.checked
}

// ruling is the outcome of REF.GUARD.
type ruling struct {
	reply      resp.Value
	lastToken  uint64 // the group's tokens must be raised to this
	field      string // the one of the [guardFields] that must be set, or ""
	number     uint64 // for that field
	progressed bool   // the table has a higher progress mark than the group has seen
}

func (q *recordCheck) rule(v *view) ruling {
	if errReply := q.mismatch(v); errReply.IsError() {
		return ruling{reply: errReply}
	}
	uncertain := q.uncertain()
	if q.repeated && !q.accepted {
		return ruling{reply: errtext.PossiblyRepeated}
	}
	if uncertain && !q.accepted {
		return ruling{reply: errtext.PossiblyStored(q.guard)}
	}
	verdict := verdictStored
	if q.guard < q.generation && !q.repeated || q.overridesGuard() {
		verdict = verdictStore
	}

	var due dueMarks
	doubted := q.marks.doubted
	if q.accepted {
		// The wall time covers the other groups' generations, and the guards that the cluster has not seen.
		now := tokenAt(min(v.wallNow(), latestWall))
		doubted = max(doubted+1, now, q.lastToken, plausible(q.guard), q.marks.anyToken)
		due = q.marks.takeOver(doubted)
	}
	copied := plausible(uint64(q.marks.values[q.marks.copyName()]))
	restored := tokenAt(min(q.marks.cluster.Restored, latestWall))
	if verdict == verdictStore && q.generation <= restored && copied < restored {
		copied = restored
		due.add(q.marks.copyName(), int64(copied))
	}
	// The present time might be too late: another transaction may have filled the table since this one found it empty.
	if q.marks.empty() && q.queued && !q.accepted {
		due.add(q.marks.birthName, q.record.job.ended)
	}

	// The group passes both bounds, so that its later generations are beyond doubt.
	r := ruling{lastToken: max(q.lastToken, doubted, copied)}
	if q.accepted || !q.marks.has(q.marks.tokenName) {
		r.lastToken++ // so that no other table gets the same id
		due.add(q.marks.tokenName, int64(r.lastToken))
	}
	// A claim that is too early to be refused must not hide the loss from later ones. Nor must a mark from a clock
	// that was ahead.
	if age := v.wallNow() - q.marks.progress; q.queued && !q.behind() && max(age, -age) >= markRefresh {
		due.add(markName(progressMark, q.marks.cluster.ID, v.machine().cfg.Group), max(v.wallNow(), q.marks.progress+1))
	}
	r.progressed = q.marks.token != 0 && q.marks.progress > q.seen.progress
	due = append(due, q.marks.routine(v.wallNow(), q.accepted)...)
	r.reply = resp.List(resp.Str(verdict), resp.List(due...))
	_, known := v.machine().guardedTypes.find(v.db, q.record.recordType)
	// A clock that is behind must not date a type before its own table.
	learns := !known && !q.marks.bornAfter(q.record.job.ended)
	switch {
	case uncertain:
		r.field, r.number = uncertainField, q.guard
	case q.queued && !q.checked && (q.generation <= doubted || learns) && verdict == verdictStore:
		r.field, r.number = checkedField, doubted
	}
	return r
}

func refGuardNoOp(v *view, args [][]byte) (resp.Value, bool) {
	q, errReply := parseRecordCheck(v, args)
	if errReply.IsError() {
		return errReply, true
	}
	r := q.rule(v)
	return r.reply, r.reply.IsError() || r.lastToken <= q.lastToken && r.field == "" && !r.progressed && q.committed == ""
}

// refGuardCmd implements REF.GUARD for the calls that change the state: about one a second for each table.
func refGuardCmd(t *txn, args [][]byte) resp.Value {
	q, _ := parseRecordCheck(&t.view, args)
	r := q.rule(&t.view)
	t.minToken = r.lastToken
	if r.progressed {
		seen := seenTable{id: q.marks.id(), progress: q.marks.progress, since: r.lastToken}
		t.seenTables = t.machine().seenTables.with(seen)
	}
	if q.committed != "" {
		t.editCompletions(q.resource, "hset", func(h object.Hash) { h.Set(q.committed+committedSuffix, "1") })
	}
	if r.field != "" {
		t.editCompletions(q.resource, "hset", func(h object.Hash) {
			h.Delete([]byte(uncertainField)) // it may be from another table
			h.Set(r.field, q.record.prefix+" "+strconv.FormatUint(r.number, 10))
		})
	}
	return r.reply
}

// settleGuarded does what REF.GUARD has left for the REF.DONE of c, which shows that the worker has committed. It
// reports whether c has become a dead letter.
func (t *txn) settleGuarded(r resource, c completion, executor *holder.Holder) (dead bool) {
	if t.legacyUnbound() {
		return false
	}
	h, _ := get[object.Hash](&t.view, r.completions())
	if guard, uncertain := guardField(h, uncertainField, c.prefix); uncertain {
		_, text, _ := strings.Cut(errtext.PossiblyStored(guard).Str, " ")
		t.fail(r, attempt{executor: executor, err: text, maxAttempts: 1})
		return true
	}
	if _, checked := guardField(h, checkedField, c.prefix); checked {
		t.rememberGuarded(c.recordType, max(t.wallNow(), c.job.ended))
	}
	return false
}

// refResolveCmd implements REF.RESOLVE resource.
func refResolveCmd(t *txn, args [][]byte) resp.Value {
	r := resource(args[1])
	h, errReply := t.recordsOf(r)
	if errReply.IsError() {
		return errReply
	}
	c, _ := t.oldestCompletion(r)
	found := fingerprintInError.FindStringSubmatch(c.job.err)
	if !isMismatch(c.job.err) || found == nil {
		return resp.Null
	}
	table, _ := strconv.ParseUint(found[1], 16, 64)
	l := t.lockOfMode(r.completions(), completions)
	if l.executor() == nil {
		l = lock{mode: completions} // ends a backoff
	}
	c.job.attempts = 0 // an attempt that is under way may still fail, and must not cause a long backoff
	h = edit(t, h)
	h.Set(c.prefix+jobSuffix, c.job.encode())
	h.Set(acceptedField, fmt.Sprint(c.generation, " ", table))
	h.Delete([]byte(checkedField))
	t.putCompletions(r, h, l, "hset")
	return resp.Int64(int64(c.generation))
}

func hasGuardFields(h object.Hash) bool {
	return slices.ContainsFunc(guardFields, func(field string) bool { return h.Has([]byte(field)) })
}

// dropGuardFields deletes a resource's [guardFields].
func (t *txn) dropGuardFields(r resource) {
	if h, _ := get[object.Hash](&t.view, r.completions()); hasGuardFields(h) && !t.legacyUnbound() {
		t.editCompletions(r, "hdel", func(h object.Hash) {
			for _, field := range guardFields {
				h.Delete([]byte(field))
			}
		})
	}
}
