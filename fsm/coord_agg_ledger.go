package fsm

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// The guard's positions cover the events of deferred rows, so no source brings those back after the cluster has lost
// them. The guard's binding therefore has a copy of each. The ledger lists them as they were deferred, until the
// generation that they have moved to is stored. A value with the operator last leaves the copy only once a newer one is
// stored, because that may be lost until then.
//
// The ledger is a hash from the [deferralName] of each to the list (to, row). Its field "" holds the size of those that
// the next binding has.
//
// After a recovery, the replicas that were given up may have stored the queued generations, and may go on storing, or
// deferring, the rows that the binding has. Only a binding of the new incarnation stops them. So until the unconfirmed
// generation is stored, rows from the binding and newly deferred ones stay apart in the [provisionalPart], which has the
// ledger's form.

// maxDeferredBytes keeps a binding below the size of a statement that MariaDB accepts by default, and of an argument.
const maxDeferredBytes = 8 << 20

func deferralName(d aggregate.Deferral) string { return strconv.FormatUint(d.From, 10) + ":" + d.Key }

func decodeDeferral(name, value string) aggregate.Deferral {
	fromText, key, _ := strings.Cut(name, ":")
	toText, rest := aggregate.List(value).Next()
	row, _ := rest.Next()
	from, _ := strconv.ParseUint(fromText, 10, 63)
	to, _ := strconv.ParseUint(toText, 10, 63)
	return aggregate.Deferral{From: from, To: to, Key: key, Row: aggregate.List(row)}
}

// deferralSize is about what a row adds to a binding, with its two generations.
func deferralSize(d aggregate.Deferral) int { return len(d.Key) + len(d.Row) + 40 }

// deferrals returns a part's rows that have moved to one of the selected generations, without the values that the given
// one supersedes when it is stored.
func (v *view) deferrals(a *aggregator, part string, stored uint64, selected func(to uint64) bool) (list []aggregate.Deferral) {
	newer := []completion{{generation: stored}}
	for name, value := range v.hash(a.part(part)).Each {
		if d := decodeDeferral(name, value); name != "" && selected(d.To) {
			if d.From < stored {
				d.Row = aggregate.Join(v.withoutSuperseded(a, newer, []byte(d.Key), d.Row)...)
			}
			list = append(list, d)
		}
	}
	return list
}

// deferredBytes returns the size of a part's rows that the next binding has.
func deferredBytes(part object.Hash) int {
	text, _ := part.Get(nil)
	size, _ := strconv.Atoi(text)
	return size
}

// recordDeferrals adds rows to a part, and returns the size of those that the next binding has.
func (t *txn) recordDeferrals(r resource, part string, list []aggregate.Deferral) (size int) {
	t.editHash(r.part(part), func(h object.Hash) {
		size = deferredBytes(h)
		for _, d := range list {
			h.Set(deferralName(d), string(aggregate.Join(strconv.FormatUint(d.To, 10), string(d.Row))))
			size += deferralSize(d)
		}
		h.Set("", strconv.Itoa(size))
	})
	return size
}

// pruneLedger removes the rows that had moved to a generation that is being removed. The rows that this still has count
// as stored.
func (t *txn) pruneLedger(a *aggregator, removed uint64) {
	if t.legacyUnbound() || !t.hasPart(a.resource, ledgerPart) {
		return
	}
	left := t.deferrals(a, ledgerPart, removed, func(to uint64) bool { return to != removed })
	t.delete(a.part(ledgerPart))
	if len(left) == 0 {
		return
	}
	size := t.recordDeferrals(a.resource, ledgerPart, left)
	next := a.generation
	t.eachGeneration(t.hash(a.completions()), func(generation uint64, _ string) bool {
		if generation != removed {
			next = min(next, generation)
		}
		return true
	})
	for _, d := range left {
		if d.To == next {
			size -= deferralSize(d)
		}
	}
	t.editHash(a.part(ledgerPart), func(h object.Hash) { h.Set("", strconv.Itoa(size)) })
}

// learnDeferred takes over the deferred rows of the database's binding.
func (t *txn) learnDeferred(q *bindingCheck) (errReply resp.Value) {
	a := q.aggregator
	lost, errReply := t.findDeferred(a, q.own, q.guard)
	if errReply.IsError() {
		return errReply
	}
	// The binding has the last word on the generations that its guard covers, unless it may be another database's.
	decides := q.own.Fence == q.guard && !q.resolved()
	listed := map[string]bool{}
	for _, d := range lost {
		listed[deferralName(d)] = true
	}
	rows := slices.DeleteFunc(t.provisionalRows(a, 0), func(d aggregate.Deferral) bool {
		return listed[deferralName(d)] || decides && d.From <= q.guard
	})
	t.settleProvisional(a, append(rows, lost...), q.guard)
	return errReply
}

// findDeferred returns those of a binding's deferred rows that neither the table nor the ledger has.
func (t *txn) findDeferred(a *aggregator, b *aggregate.Binding, guard uint64) (lost []aggregate.Deferral, errReply resp.Value) {
	for _, d := range b.Deferred {
		value, known := t.hash(a.part(ledgerPart)).Get([]byte(deferralName(d)))
		// The cluster skips its own copy if the guard covers that generation: see [guardCheck.hasClaimed].
		skipped := decodeDeferral("", value).To <= guard && guard < a.generation
		if d.To > guard && (!known || skipped) {
			lost = append(lost, d)
		}
	}
	if len(lost) == 0 {
		return nil, errReply
	}
	if errReply := (&declaration{fields: b.Fields}).extend(a); errReply.IsError() {
		t.commitsOnError = false
		return nil, errReply
	}

	columns := make([]int, len(b.Fields))
	for i, f := range b.Fields {
		columns[i] = a.fields.Index(f.Name)
	}
	for i, d := range lost {
		values := a.fields.Values("")
		for j, value := range b.Fields.Values(d.Row) {
			values[columns[j]] = value
		}
		lost[i].Row = aggregate.Join(values...)
	}
	t.putHead(a)
	return lost, errReply
}

// provisionalRows returns the rows of the [provisionalPart], without the values that a generation supersedes when it is
// stored, also by its rejected rows.
func (v *view) provisionalRows(a *aggregator, stored uint64) []aggregate.Deferral {
	list := v.deferrals(a, provisionalPart, stored, func(uint64) bool { return true })
	rejected := v.hash(a.part(rejectedPart))
	for i, d := range list {
		list[i].To = a.generation // no guard covers it
		if row, ok := rejected.Get([]byte(deferralName(aggregate.Deferral{From: stored, Key: d.Key}))); ok && d.From < stored {
			values := a.fields.Values(d.Row)
			a.clearSuperseded(values, aggregate.List(row))
			list[i].Row = aggregate.Join(values...)
		}
	}
	return list
}

// noteRejected keeps a row that leaves a generation as a dead letter until that is stored, because its values for the
// operator last supersede those of provisional rows. A binding may bring those back until then.
func (t *txn) noteRejected(a *aggregator, generation uint64, d deadRow) {
	if !t.legacyUnbound() && t.hasPart(a.resource, provisionalPart) {
		name := deferralName(aggregate.Deferral{From: generation, Key: d.key})
		t.editHash(a.part(rejectedPart), func(h object.Hash) { h.Set(name, string(d.row)) })
	}
}

// settleProvisional replaces the provisional rows by the given ones or, if no unconfirmed generation is queued, moves
// those to the open generation. The database has the generations up to guard.
func (t *txn) settleProvisional(a *aggregator, found []aggregate.Deferral, guard uint64) {
	t.delete(a.part(provisionalPart))
	if len(found) > 0 && !t.confirmed(a.resource) {
		t.recordDeferrals(a.resource, provisionalPart, found)
		return
	}
	// The newest go first, so that their values for the operator last supersede the others.
	slices.SortFunc(found, func(x, y aggregate.Deferral) int {
		return cmp.Or(cmp.Compare(y.From, x.From), cmp.Compare(x.Key, y.Key))
	})
	for len(found) > 0 {
		n := slices.IndexFunc(found, func(d aggregate.Deferral) bool { return d.From != found[0].From })
		if n < 0 {
			n = len(found)
		}
		unstored := slices.DeleteFunc(t.completions(a.resource), func(c completion) bool { return c.generation <= guard })
		t.moveToOpen(a, found[:n], unstored)
		found = found[n:]
	}
}

// moveToOpen adds deferred rows to the open generation. newer are the queued generations whose events are more recent.
// It returns an error if the rows exceed [maxDeferredBytes].
func (t *txn) moveToOpen(a *aggregator, list []aggregate.Deferral, newer []completion) (errReply resp.Value) {
	newer = append(newer, completion{generation: a.generation})
	values := make([][]string, len(list))
	for i, d := range list {
		values[i] = t.withoutSuperseded(a, newer, []byte(d.Key), d.Row)
		list[i].To = a.generation
	}
	rows := func(yield func([]byte, []string) bool) {
		for i, d := range list {
			if !yield([]byte(d.Key), values[i]) {
				return
			}
		}
	}
	a.deferral = t.newToken()
	t.putHead(a)
	t.noteTypes(a, rows)
	t.noteShapes(a, rows)
	t.addRows(a, rows, nil)
	if !t.legacyUnbound() && t.recordDeferrals(a.resource, ledgerPart, list) > maxDeferredBytes {
		return errtext.TooManyDeferred(maxDeferredBytes >> 20)
	}
	return errReply
}

// deferRows moves rows out of the oldest generation. It returns an error if they exceed [maxDeferredBytes].
func (t *txn) deferRows(a *aggregator, list []aggregate.Deferral) (errReply resp.Value) {
	if t.legacyUnbound() || t.confirmed(a.resource) {
		return t.moveToOpen(a, list, t.completions(a.resource)[1:])
	}
	if deferredBytes(t.hash(a.part(ledgerPart)))+t.recordDeferrals(a.resource, provisionalPart, list) > maxDeferredBytes {
		return errtext.TooManyDeferred(maxDeferredBytes >> 20)
	}
	return errReply
}
