package fsm

import (
	"strconv"
	"strings"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/object"
	"phonond/fsm/lineage"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// The clients' sqlguard keeps the last stored generation of each resource in a table of the application's database.
// Another cluster may have written that table, so the worker lets the cluster decide what becomes of each record. It
// asks after it has locked the resource's row, and before it writes the record:
//
//	REF.GUARD resource generation guard marks  ->  [store|stored, [name value ...]], or an error
//
// guard is the row's generation. One below the record's may be given as 0. marks are the table's rows with db = -1, as
// "name value name value ...", in any order: see [tableMarks]. The worker then does this:
//
//   - store: it writes the record, and sets the row to the record's generation, even if that lowers it.
//   - stored: it skips the record.
//   - With either, it inserts the returned marks, or raises them to the returned values, last in the transaction.
//   - MISMATCH: it rolls back, and passes the error to REF.FAIL with no limit on attempts. The record waits.
//   - UNCERTAIN: it rolls back, and passes the rest of the error, which starts with "possibly stored", to REF.FAIL with
//     MAXATTEMPTS 1. The record becomes a dead letter.
//
// An operator ends a mismatch:
//
//	REF.RESOLVE resource  ->  the generation of the accepted record, or nil
//
// It applies only to an oldest completion whose last attempt has failed with a MISMATCH. That record is then stored
// unless its own generation is in the guard, and the marks that are written with it admit the cluster for all resources.
var guardCommands = cmddef.Group("reference",
	write("ref.guard", 5, 1, refGuardCmd, "resource generation guard marks",
		"Compares a guard table with the cluster's state. Returns 'store' or 'stored', and the marks to write.").
		Flags(command.Lineage|command.NoScript|command.NoMulti).MoreKeys(refKeys).Precheck(refGuardNoOp).
		CallLevel(bindingsLevel).Complexity("O(C)"),
	write("ref.resolve", 2, 1, refResolveCmd, "resource",
		"Lets a record be stored although its guard table does not match. Returns its generation, or nil if none was refused.").
		Flags(command.NoScript).MoreKeys(refKeys).Audit(command.AuditAlways).ShowArgs().
		CallLevel(bindingsLevel).Complexity("O(C)"),
)

// acceptedField, in phonon_R.completions, holds the generation that REF.RESOLVE has accepted. Recoveries and backups
// remove it, because the record may be stored after the state that they go back to.
const acceptedField = "accepted"

func isMismatch(errorText string) bool { return strings.HasPrefix(errorText, "MISMATCH ") }

// recordCheck holds the arguments of REF.GUARD, and what the group knows about them.
type recordCheck struct {
	resource          resource
	generation, guard uint64
	marks             tableMarks
	lastToken         uint64
	accepted          bool
}

func parseRecordCheck(v *view, args [][]byte) (q recordCheck, errReply resp.Value) {
	cluster, ok := lineage.Parse(string(args[len(args)-1]))
	if !ok || len(args) != 6 {
		return q, errtext.Lineage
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
	accepted, _ := h.Get([]byte(acceptedField))
	q.accepted = accepted == string(args[2])
	q.lastToken = v.machine().LastToken()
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

// refusal returns the error for a record that can be neither stored nor skipped.
func (q *recordCheck) refusal(v *view) (errReply resp.Value, refused bool) {
	cluster := q.marks.cluster
	switch other, foreign := q.marks.foreignWriter(); {
	case q.accepted:
		return errReply, false
	case foreign && other.Lineage != cluster.Lineage:
		return errtext.TableForeign(other.ID, cluster.ID, q.resource.shellWord()), true
	case foreign:
		return errtext.TableTaken(other.ID, cluster.ID, q.resource.shellWord()), true
	case q.highest() > q.lastToken:
		return errtext.TableAhead(q.highest(), cluster.ID, q.lastToken, q.resource.shellWord()), true
	// Completions are stored in order. So a later one can be in the guard only if this one has left the queue, or if the
	// cluster has gone back to a state in which it had not.
	case q.guard > q.generation && v.findRecord(q.resource, q.generation).state != "":
		return errtext.PossiblyStored(q.guard), true
	}
	return errReply, false
}

func (q *recordCheck) verdict(v *view) resp.Value {
	if errReply, refused := q.refusal(v); refused {
		return errReply
	}
	verdict := verdictStore
	if q.guard == q.generation || q.guard > q.generation && !q.accepted {
		verdict = verdictStored
	}
	return resp.List(resp.Str(verdict), resp.List(q.marks.due(q.lastToken, v.wallNow(), q.accepted)...))
}

// raisesTokens reports whether the group must pass the table's tokens, or its other resources would still be refused.
// A number that no cluster can have issued must not use up the tokens.
func (q *recordCheck) raisesTokens() bool {
	return q.accepted && q.lastToken < q.highest() && q.highest() <= maxStartToken
}

func refGuardNoOp(v *view, args [][]byte) (resp.Value, bool) {
	q, errReply := parseRecordCheck(v, args)
	if errReply.IsError() {
		return errReply, true
	}
	return q.verdict(v), !q.raisesTokens()
}

// refGuardCmd implements REF.GUARD for an accepted record whose table is ahead of the group. The wall time covers the
// guards of the other resources, which the cluster has not seen.
func refGuardCmd(t *txn, args [][]byte) resp.Value {
	q, _ := parseRecordCheck(&t.view, args)
	q.lastToken = max(q.highest(), tokenAt(min(t.wallNow(), latestWall)))
	t.minToken = q.lastToken
	return q.verdict(&t.view)
}

// refResolveCmd implements REF.RESOLVE resource.
func refResolveCmd(t *txn, args [][]byte) resp.Value {
	r := resource(args[1])
	h, errReply := t.recordsOf(r)
	if errReply.IsError() {
		return errReply
	}
	c, _ := t.oldestCompletion(r)
	if !isMismatch(c.job.err) {
		return resp.Null
	}
	l := t.lockOfMode(r.completions(), completions)
	if l.executor() == nil {
		l = lock{mode: completions} // ends a backoff
	}
	c.job.attempts = 0 // an attempt that is under way may still fail, and must not cause a long backoff
	h = edit(t, h)
	h.Set(c.prefix+jobSuffix, c.job.encode())
	h.Set(acceptedField, strconv.FormatUint(c.generation, 10))
	t.putCompletions(r, h, l, "hset")
	return resp.Int64(int64(c.generation))
}

// revokeAcceptance undoes REF.RESOLVE.
func (t *txn) revokeAcceptance(r resource) {
	if h, _ := get[object.Hash](&t.view, r.completions()); h.Has([]byte(acceptedField)) && !t.legacyUnbound() {
		t.editCompletions(r, "hdel", func(h object.Hash) { h.Delete([]byte(acceptedField)) })
	}
}
