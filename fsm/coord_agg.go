package fsm

import (
	"bytes"
	"cmp"
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// aggregator is a [resource] whose records are tables that the state machine merges: see ADR 55.
//
// Clients merge rows into the open generation. A worker periodically ends that generation, and stores it in the
// application's database. A source is an input from which clients read events, and its position says how far they have
// read. With each generation, the worker updates the guard: a database row that holds the last generation stored and
// the sources' positions. The guard makes workers skip any generation that is not newer.
//
// An aggregator holds a permanent reference to itself, so no release ends a generation. Its other references belong to
// its workers. The timer of its node list, a pseudo-holder, marks it as an aggregator, and records when the open
// generation began. An ended generation is a [completion], and so is each dead letter, which holds one row.
//
// The rest of its state is in the keys that [resource.part] names. It does not use the key R.
type aggregator struct {
	resource
	generation uint64 // the id of the open generation
	fields     aggregate.Fields
	used       fieldSet // the fields that have values in the open generation
	begun      bool     // the open generation has something to store: rows, or a changed position
	checked    bool     // [txn.checkPositions] has run, which happens for the first worker

	incarnation uint64         // changes whenever the sources' positions may have gone back
	parts       aggregate.List // the names of the parts that must exist: see [txn.listParts]
	guardRecord
	keyShapes

	// deferral is a token from the last time that rows were deferred. It is above generation while the open one has
	// them.
	deferral uint64
}

const (
	// aggregatorOwner names an aggregator's own reference and its timer.
	aggregatorOwner = "(aggregator)"
	// aggregatorType is the type of an aggregator's records.
	aggregatorType = "aggregator"
	// unconfirmedMark is the field "last" of a completion whose executor must confirm the sources' positions.
	unconfirmedMark = "(unconfirmed)"
	// unconfirmedNote explains such a completion to operators, in place of an error.
	unconfirmedNote = "the sources wait until a worker has read their positions from the database"
)

// fieldSet has one byte for each field: 1 if it is in the set, and otherwise 0.
type fieldSet string

// typedField is no field. It is in a generation's set if a key or value has one of the types of [aggregate.Tag].
const typedField = maxFields

func (s fieldSet) has(i int) bool { return i < len(s) && s[i] == 1 }

func (s fieldSet) with(i int) fieldSet {
	b := append([]byte(s), make([]byte, max(i+1-len(s), 0))...)
	b[i] = 1
	return fieldSet(b)
}

// encode returns the aggregator's head, the string that holds the fields of this struct as an [aggregate.List]:
//
//	generation used begun checked [field operator ...] ["" incarnation stored offered waived parts tags
//	latest-shape other-shape other-until [refused deferral]]
//
// The last items are absent while they are all zero. No field has an empty name.
func (a *aggregator) encode() string {
	items := []string{
		strconv.FormatUint(a.generation, 10),
		string(a.used),
		strconv.FormatBool(a.begun),
		strconv.FormatBool(a.checked),
	}
	var tags []byte
	for _, f := range a.fields {
		items = append(items, f.Name, string(f.Operator))
		tags = append(tags, f.Tag)
	}
	tags = bytes.TrimRight(tags, "\x00")
	longest := a.refused != 0 || a.deferral != 0
	if longest || a.incarnation != 0 || a.parts != "" || a.guardRecord != (guardRecord{}) || len(tags) > 0 || a.latest != "" {
		items = append(items, "",
			strconv.FormatUint(a.incarnation, 10),
			strconv.FormatUint(a.stored, 10),
			strconv.FormatUint(a.offered, 10),
			strconv.FormatBool(a.waived),
			string(a.parts),
			string(tags),
			a.latest,
			a.other,
			strconv.FormatUint(a.otherUntil, 10),
		)
	}
	if longest {
		items = append(items, strconv.FormatUint(a.refused, 10), strconv.FormatUint(a.deferral, 10))
	}
	return string(aggregate.Join(items...))
}

// head reads an aggregator's head. The result has no fields if that key is missing.
func (v *view) head(r resource) *aggregator {
	e := v.plainString(r.part(headPart))
	if e == nil {
		return &aggregator{resource: r}
	}
	a := decodeHead(aggregate.List(e.Str()), !v.legacyShortHead())
	a.resource = r
	if v.legacyNoDeferrals() {
		a.refused, a.deferral = 0, 0
	}
	return a
}

// decodeHead is the inverse of [aggregator.encode]. It looks for the items after the fields only if mayBeLong is set.
func decodeHead(list aggregate.List, mayBeLong bool) *aggregator {
	next := func() (item string) {
		item, list = list.Next()
		return item
	}
	number := func() uint64 {
		n, _ := strconv.ParseUint(next(), 10, 64)
		return n
	}
	a := &aggregator{generation: number(), used: fieldSet(next()), begun: next() == "true", checked: next() == "true"}
	for list != "" {
		name := next()
		if name == "" && mayBeLong {
			a.incarnation = number()
			a.guardRecord = guardRecord{stored: number(), offered: number(), waived: next() == "true"}
			a.parts = aggregate.List(next())
			tags := next()
			for i := range min(len(tags), len(a.fields)) {
				a.fields[i].Tag = tags[i]
			}
			a.keyShapes = keyShapes{latest: next(), other: next(), otherUntil: number()}
			if list != "" {
				a.refused, a.deferral = number(), number()
			}
			return a
		}
		if len(a.fields) == maxFields {
			break
		}
		a.fields = append(a.fields, aggregate.Field{Name: name, Operator: aggregate.Operator(next())})
	}
	return a
}

func (t *txn) putHead(a *aggregator) { t.setString(a.part(headPart), a.encode(), 0) }

// isAggregator reports whether a resource is an aggregator, even if its node list was deleted, or imported without the
// timer.
func (v *view) isAggregator(r resource) bool {
	if v.legacyNoAggregators() {
		return false
	}
	if timer := v.timerOf(r); timer != nil {
		return v.marksAggregator(timer)
	}
	return v.find(r.part(headPart)) != nil
}

// hasOwnReference reports whether an aggregator's node list is intact.
func (v *view) hasOwnReference(r resource) bool { return v.marksAggregator(v.timerOf(r)) }

func (v *view) marksAggregator(timer *holder.Holder) bool {
	return timer != nil && timer.Owner == aggregatorOwner && !v.legacyNoAggregators()
}

// aggregator returns the aggregator with a name, or the error for a command that needs it.
func (v *view) aggregator(name []byte) (*aggregator, resp.Value) {
	r := resource(name)
	if _, ok := get[object.Hash](v, r.completions()); !ok {
		return nil, resp.ErrWrongType
	}
	if a := v.head(r); len(a.fields) > 0 && v.hasOwnReference(r) && !v.lacksPart(a) {
		return a, resp.Value{}
	}
	return nil, errtext.NoAggregator
}

// putOwnReference gives an aggregator a node list without workers.
func (t *txn) putOwnReference(r resource) {
	t.delete(r.nodelist())
	t.delete(r.refcount())
	h := edit(t, object.Hash{})
	h.Set(aggregatorOwner, "")
	timer := &holder.Holder{Owner: aggregatorOwner, Token: t.newToken(), Holds: 1, Until: t.now() + longestMaxAge}
	t.putLockedHash(r.nodelist(), h, lock{mode: references, holders: holder.SetOf(timer)}, "hset")
	t.addToCounter(r.refcount(), 1)
}

// begin records that the open generation has something to store. Its interval starts then.
func (t *txn) begin(a *aggregator) {
	if !a.begun {
		a.begun = true
		t.putHead(a)
		t.setTimer(a.resource, cmp.Or(t.now(), -1), t.now()+longestMaxAge) // a start of 0 would mean "not begun"
	}
}

// openGeneration gives an aggregator its next generation.
func (t *txn) openGeneration(a *aggregator) {
	a.generation = t.newToken()
	a.used = ""
	a.begun = false
	t.putHead(a)
	t.setTimer(a.resource, 0, t.now()+longestMaxAge)
}

// generationNote is the payload of an aggregator's completion.
type generationNote struct {
	used      fieldSet
	positions string // those of all sources when the generation ended, as a URL query; empty if they are unconfirmed
	// fingerprints goes with positions: see [view.fingerprints]. It is absent if no source has one.
	fingerprints aggregate.List
}

func noteOf(c completion) generationNote {
	used, list := aggregate.List(c.payload.Str).Next()
	positions, fingerprints := list.Next()
	return generationNote{used: fieldSet(used), positions: positions, fingerprints: fingerprints}
}

// endRows queues the open generation of an aggregator, even if it is empty. If confirmed is not set, the generation's
// executor must replace the sources' positions with those in its database.
func (t *txn) endRows(a *aggregator, confirmed bool) {
	c := completion{
		generation: a.generation,
		last:       unconfirmedMark,
		recordType: aggregatorType,
		typed:      true,
		tracked:    true,
	}
	c.job = job{merged: cmp.Or(t.firstMerge(t.timerOf(a.resource)), t.wallNow()), ended: t.wallNow()}
	c.job.err = unconfirmedNote
	positions, fingerprints := "", aggregate.List("")
	if confirmed {
		c.last = ""
		c.job.err = ""
		positions, fingerprints = t.positions(a.resource), t.fingerprints(a.resource)
	}
	c.payload = resp.Str(string(aggregate.Join(string(a.used), positions) + fingerprints))
	t.editCompletions(a.resource, "hset", func(h object.Hash) { t.addCompletion(h, c) })
	t.openGeneration(a)
}

// confirmed reports whether the positions of an aggregator's sources are valid. They are not while any queued
// generation has the [unconfirmedMark]: see [txn.recoverAggregator].
func (v *view) confirmed(r resource) bool {
	h, confirmed := v.hash(r.completions()), true
	v.eachGeneration(h, func(_ uint64, prefix string) bool {
		last, _ := h.Get([]byte(prefix + ".last"))
		confirmed = last != unconfirmedMark
		return confirmed
	})
	return confirmed
}

// recoverAggregator handles an aggregator whose state may be older than its database, as after a recovery or restore.
//
// The database may already have the open generation, and later ones that the cluster has lost. So the open generation
// ends under its old id, which lets the guard skip it in that case.
//
// The sources' positions may be behind the database too, and readers that resumed at them would count events twice. So
// an empty, unconfirmed generation follows. No source advances until its worker has reported the database's positions.
// Its id is new, so once it is stored, the guard also stops workers that still hold a lost generation.
func (t *txn) recoverAggregator(r resource) {
	defer t.listParts(r)
	t.relistLetters(r) // a restore may have kept the letters, and replaced their lists
	a := t.head(r)
	_, newest := t.unstored(a)
	switch {
	// A generation's positions cover the events of the earlier ones, so none can be kept if any rows are lost. They are
	// if the queue is newer than the head, as after a restore that has kept it for its dead letters.
	case t.lacksPart(a), newest > a.generation && !t.legacyUncheckedParts():
		t.dropUnstored(a)
		t.restartSources(a, t.storedPositions(r))
		return
	case a.begun:
		t.endRows(a, t.confirmed(r))
	default:
		t.openGeneration(a)
	}
	t.reincarnate(a)
	t.endRows(a, false)
}

// reincarnate tells the readers of an aggregator that their sources may have gone back. Its generation must be new.
func (t *txn) reincarnate(a *aggregator) {
	if t.legacyShortHead() {
		return
	}
	a.incarnation = a.generation
	t.putHead(a)
}

// checkPositions is called for each worker that stores an aggregator. A new aggregator may replace one that the cluster
// has lost, so the first such worker has to supply the database's positions, unless a source has advanced without them.
func (t *txn) checkPositions(a *aggregator) {
	if a.checked {
		return
	}
	a.checked = true
	t.putHead(a)
	if t.hash(a.part(sourcesPart)).Len() == 0 && t.confirmed(a.resource) {
		t.endRows(a, false)
	}
}

// openRows describes the open generation of an aggregator, if it has begun.
func (v *view) openRows(r resource) (row recordRow, ok bool) {
	a := v.head(r)
	c := completion{generation: a.generation, recordType: aggregatorType, payload: resp.Null}
	c.job.merged = v.firstMerge(v.timerOf(r))
	return recordRow{completion: c, resource: r, state: stateOpen}, a.begun
}

// dropRows deletes what an aggregator keeps for a record outside its completion.
//
// Dropping an unconfirmed generation must not make the positions count as confirmed. So one with rows is replaced by an
// empty one, and an empty one cannot be dropped.
func (t *txn) dropRows(row *recordRow) (errReply resp.Value) {
	r := row.resource
	if a := t.head(r); a.offered != 0 && (row.state == stateReady || row.state == stateBackoff) {
		a.offered = 0 // it was that of this generation
		t.putHead(a)
	}
	hadRows := t.deleteKeyed(r, rowsPart(row.generation))
	t.pruneLedger(t.head(r), row.generation)
	switch {
	case row.state == stateOpen:
		t.openGeneration(t.head(r))
	case row.state == stateDead:
		t.unindexDeadRow(r, row.completion)
	case row.last != unconfirmedMark:
	case !hadRows:
		return errtext.Unconfirmed
	default: // the positions still have to be confirmed
		t.endRows(t.head(r), false)
	}
	return errReply
}
