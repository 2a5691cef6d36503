package fsm

import (
	"strings"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// A table may refuse some rows for a fault of its own, such as a missing partition. A worker defers those to the open
// generation, so that they count in live totals and are tried again, but hold up no other row: see ADR 60.

// aggDeferCmd implements AGG.DEFER aggregator token error row [row ...].
func aggDeferCmd(t *txn, args [][]byte) resp.Value {
	a, c, reply, ok := t.claimedRows(args)
	keys := args[4:]
	switch {
	case !ok:
		return reply
	case len(keys) > maxAddedRows:
		return errtext.TooManyRows(maxAddedRows)
	case t.legacyNoDeferrals():
		return errtext.LevelPending
	}

	var found []aggregate.Deferral
	for _, key := range keys {
		if row, ok := t.hash(a.rows(c.generation)).Get(key); ok {
			found = append(found, aggregate.Deferral{From: c.generation, Key: string(key), Row: aggregate.List(strings.Clone(row))})
			t.removeKey(a.resource, rowsPart(c.generation), key)
		}
	}
	if len(found) == 0 {
		return resp.Int(0)
	}
	if errReply := t.deferRows(a, found); errReply.IsError() {
		return errReply
	}
	t.setError(&c.job, string(args[3]), "")
	t.editCompletions(a.resource, "hset", func(h object.Hash) { h.Set(c.prefix+jobSuffix, c.job.encode()) })
	return resp.Int(len(found))
}

// withoutSuperseded returns the values of a row, except those with the operator last that a later generation has too.
func (v *view) withoutSuperseded(a *aggregator, later []completion, key []byte, row aggregate.List) []string {
	values := a.fields.Values(row)
	for _, c := range later {
		newer, _ := v.hash(a.rows(c.generation)).Get(key)
		a.clearSuperseded(values, aggregate.List(newer))
	}
	return values
}

// clearSuperseded clears those values of the operator last that a newer row has too.
func (a *aggregator) clearSuperseded(values []string, newer aggregate.List) {
	for i, value := range a.fields.Values(newer) {
		if value != aggregate.Absent && a.fields[i].Operator == aggregate.Last {
			values[i] = aggregate.Absent
		}
	}
}

// requeueDeferred follows the removal of a stored generation. If the open one has deferred rows, it ends, and inherits
// the other's job as a failed one. So status and the alerts show the rows' age and error for as long as they wait.
func (t *txn) requeueDeferred(a *aggregator, stored job) {
	r := a.resource
	if a.deferral <= a.generation || t.hasCompletion(r) {
		return
	}
	t.endRows(a, true)
	c, _ := t.oldestCompletion(r)
	stored.attempts++
	h := edit(t, t.hash(r.completions()))
	h.Set(c.prefix+jobSuffix, stored.encode())
	t.putCompletions(r, h, t.backoffLock(maxBackoff), "hset")
}
