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

// deferrals returns the ledger's rows that have moved to one of the selected generations, without the values that the
// given one supersedes when it is stored.
func (v *view) deferrals(a *aggregator, stored uint64, selected func(to uint64) bool) (list []aggregate.Deferral) {
	newer := []completion{{generation: stored}}
	for name, value := range v.hash(a.part(ledgerPart)).Each {
		if d := decodeDeferral(name, value); name != "" && selected(d.To) {
			d.Row = aggregate.Join(v.withoutSuperseded(a, newer, []byte(d.Key), d.Row)...)
			list = append(list, d)
		}
	}
	return list
}

// recordDeferrals adds rows to the ledger, and returns the size of those that the next binding has.
func (t *txn) recordDeferrals(r resource, list []aggregate.Deferral) (size int) {
	t.editHash(r.part(ledgerPart), func(h object.Hash) {
		text, _ := h.Get(nil)
		size, _ = strconv.Atoi(text)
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
	left := t.deferrals(a, removed, func(to uint64) bool { return to != removed })
	t.delete(a.part(ledgerPart))
	if len(left) == 0 {
		return
	}
	size := t.recordDeferrals(a.resource, left)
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

// recoverDeferred adds those of a binding's deferred rows that neither the table nor the cluster has.
func (t *txn) recoverDeferred(a *aggregator, b *aggregate.Binding, guard uint64) (errReply resp.Value) {
	var lost []aggregate.Deferral
	for _, d := range b.Deferred {
		value, known := t.hash(a.part(ledgerPart)).Get([]byte(deferralName(d)))
		// The cluster skips its own copy if the guard covers that generation: see [guardCheck.hasClaimed].
		skipped := decodeDeferral("", value).To <= guard && guard < a.generation
		if d.To > guard && (!known || skipped) {
			lost = append(lost, d)
		}
	}
	if len(lost) == 0 {
		return errReply
	}
	if errReply := (&declaration{fields: b.Fields}).extend(a); errReply.IsError() {
		t.commitsOnError = false
		return errReply
	}

	columns := make([]int, len(b.Fields))
	for i, f := range b.Fields {
		columns[i] = a.fields.Index(f.Name)
	}

	// The newest go first, so that their values for the operator last supersede the others.
	slices.SortStableFunc(lost, func(x, y aggregate.Deferral) int { return cmp.Compare(y.From, x.From) })
	for len(lost) > 0 {
		n := slices.IndexFunc(lost, func(d aggregate.Deferral) bool { return d.From != lost[0].From })
		if n < 0 {
			n = len(lost)
		}
		for i, d := range lost[:n] {
			values := a.fields.Values("")
			for j, value := range b.Fields.Values(d.Row) {
				values[columns[j]] = value
			}
			lost[i].Row = aggregate.Join(values...)
		}
		unstored := slices.DeleteFunc(t.completions(a.resource), func(c completion) bool { return c.generation <= guard })
		t.moveToOpen(a, lost[:n], unstored)
		lost = lost[n:]
	}
	return errReply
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
	if !t.legacyUnbound() && t.recordDeferrals(a.resource, list) > maxDeferredBytes {
		return errtext.TooManyDeferred(maxDeferredBytes >> 20)
	}
	return errReply
}
