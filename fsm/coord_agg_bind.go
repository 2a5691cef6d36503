package fsm

import (
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/expiry"
	"phonond/redisproto/resp"
)

// The cluster records where an aggregator is stored, and refuses a worker that would store it elsewhere: see ADR 64.

// destinationRecord is the content of an aggregator's [destinationPart], as a list in the order of these fields.
type destinationRecord struct {
	destination aggregate.Destination // empty until a worker names one
	reached     bool                  // a worker has found the destination, so its name has no typing error
	exact       bool                  // destination is a table, as the database names it
	// rival is the [aggregate.Binding.ID] of the aggregator that has counted the same source, if that is why the last
	// attempt was refused.
	rival string
	// An operator has resolved a mismatch for the generations below resolvedUntil, with or without a replay.
	resolvedUntil uint64
	replayed      bool
	replaced      []string // the [aggregate.Binding.Version] of each aggregator whose positions this one has taken over
	// refused is the [bindingCheck.database] of the last attempt if that was refused, and accepted the one that an
	// operator has resolved a mismatch for. Without one, as for a rebuild, the resolution is for any database.
	refused, accepted string
}

func (v *view) destination(r resource) destinationRecord {
	items := v.listPart(r, destinationPart, 9)
	until, _ := strconv.ParseUint(items[4], 10, 64)
	return destinationRecord{
		destination:   aggregate.Destination(items[0]),
		reached:       items[1] == "true",
		exact:         items[2] == "true",
		rival:         items[3],
		resolvedUntil: until,
		replayed:      items[5] == "true",
		replaced:      aggregate.List(items[6]).Items(),
		refused:       items[7],
		accepted:      items[8],
	}
}

func (t *txn) putDestination(r resource, d destinationRecord) {
	list := string(aggregate.Join(string(d.destination), strconv.FormatBool(d.reached), strconv.FormatBool(d.exact), d.rival,
		strconv.FormatUint(d.resolvedUntil, 10), strconv.FormatBool(d.replayed), string(aggregate.Join(d.replaced...)),
		d.refused, d.accepted))
	if old := t.plainString(r.part(destinationPart)); old == nil || old.Str() != list {
		t.setString(r.part(destinationPart), list, 0)
	}
}

// isGuarded reports whether a worker has said that an aggregator has a guard.
func (v *view) isGuarded(r resource) bool {
	d := v.destination(r).destination
	return !v.legacyUnbound() && d != "" && d != aggregate.Unguarded
}

// boundAggregator is [view.aggregator] for the commands that need feature.Bindings.
func (v *view) boundAggregator(name []byte) (*aggregator, resp.Value) {
	if v.legacyUnbound() {
		return nil, errtext.LevelPending
	}
	return v.aggregator(name)
}

// aggBindCmd implements AGG.BIND aggregator destination.
func aggBindCmd(t *txn, args [][]byte) resp.Value {
	a, errReply := t.boundAggregator(args[1])
	if errReply.IsError() {
		return errReply
	}
	destination := aggregate.Destination(args[2])
	if errReply := t.bind(a, destination, false); errReply.IsError() {
		return errReply
	}
	return resp.Int64(destination.Key())
}

// bind records a worker's destination, or refuses it. reached says whether the worker has found it in the database.
func (t *txn) bind(a *aggregator, destination aggregate.Destination, reached bool) (errReply resp.Value) {
	if !destination.Valid() || len(destination) > 2*maxLabel {
		return errtext.Destination
	}
	d := t.destination(a.resource)
	exact := reached && destination.IsTable()
	conflicts := d.destination.SurelyConflicts(destination) || d.exact && exact && d.destination.Conflicts(destination)
	switch {
	case d.destination == "" || conflicts && !d.reached && t.isGivenUp(a):
		d.destination = destination
		if t.refusal(a.resource).destination == destination {
			t.delete(a.part(refusalPart))
		}
	case conflicts:
		errReply = errtext.OtherDestination(a.shellWord(), d.destination, destination, a.shellWord())
		return t.recordRefusal(a.resource, refusal{reply: errReply, destination: destination})
	case exact, !d.destination.IsTable(): // the worker's says more
		d.destination = destination
	}
	d.reached = d.reached || reached || destination == aggregate.Unguarded
	d.exact = d.exact || exact
	t.putDestination(a.resource, d)
	return errReply
}

// isGivenUp reports whether all workers have left an aggregator, and have either failed to store it or had nothing to.
func (v *view) isGivenUp(a *aggregator) bool {
	c, _ := v.oldestCompletion(a.resource)
	oldest, _ := v.unstored(a)
	return (oldest == 0 || c.job.attempts > 0) && v.hash(a.nodelist()).Len() == 1 // only its own reference is left
}

// refusal is a mismatch that no record's job shows, because it concerns a worker or a source. It is the content of an
// aggregator's [refusalPart], as a list in the order of these fields.
type refusal struct {
	reply       resp.Value
	destination aggregate.Destination
	source      string
}

// refusalTTL is how long, in ms, status shows a refusal that does not recur. A destination that was refused longer ago
// is not what an operator means to adopt.
const refusalTTL = 15 * 60 * 1000

func (v *view) refusal(r resource) refusal {
	items := v.listPart(r, refusalPart, 3)
	return refusal{reply: resp.Err(items[0]), destination: aggregate.Destination(items[1]), source: items[2]}
}

// recordRefusal returns the refusal's reply.
func (t *txn) recordRefusal(r resource, f refusal) resp.Value {
	list := aggregate.Join(f.reply.Str, string(f.destination), f.source)
	t.setString(r.part(refusalPart), string(list), expiry.At(t.now()+refusalTTL))
	t.commitsOnError = true
	return f.reply
}

// adopt is the part of AGG.RESOLVE that concerns the destination and the binding. It covers all queued generations,
// because the guard may have some of them, and then keeps its old binding.
func (t *txn) adopt(a *aggregator, replayed bool) {
	d := t.destination(a.resource)
	d.accepted = d.refused
	if refused := t.refusal(a.resource).destination; refused != "" {
		d.accepted = "" // that worker has not read a guard
		d.destination, d.reached, d.exact = refused, refused == aggregate.Unguarded, false
	}
	d.resolvedUntil, d.replayed = a.generation, replayed
	t.putDestination(a.resource, d)
	t.delete(a.part(refusalPart))
}
