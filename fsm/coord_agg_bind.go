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
	// rival is the [aggregate.Binding.ID] of the aggregator that has counted the same source, if that is why the last
	// attempt was refused.
	rival string
	// An operator has resolved a mismatch for the generations below resolvedUntil, with or without a replay.
	resolvedUntil uint64
	replayed      bool
}

func (v *view) destination(r resource) destinationRecord {
	items := v.listPart(r, destinationPart, 5)
	until, _ := strconv.ParseUint(items[3], 10, 64)
	return destinationRecord{
		destination:   aggregate.Destination(items[0]),
		reached:       items[1] == "true",
		rival:         items[2],
		resolvedUntil: until,
		replayed:      items[4] == "true",
	}
}

func (t *txn) putDestination(r resource, d destinationRecord) {
	if d == t.destination(r) {
		return
	}
	list := aggregate.Join(string(d.destination), strconv.FormatBool(d.reached), d.rival,
		strconv.FormatUint(d.resolvedUntil, 10), strconv.FormatBool(d.replayed))
	t.setString(r.part(destinationPart), string(list), 0)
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
	if errReply := t.bind(a, destination); errReply.IsError() {
		return errReply
	}
	return resp.Int64(destination.Key(string(a.resource)))
}

// bind records a worker's destination, or refuses it.
func (t *txn) bind(a *aggregator, destination aggregate.Destination) (errReply resp.Value) {
	d := t.destination(a.resource)
	switch {
	case !destination.Valid() || len(destination) > 2*maxLabel:
		return errtext.Destination
	case d.destination != "" && !d.destination.Conflicts(destination):
		d.destination = d.destination.Refined(destination)
	case d.destination == "" || !d.reached && t.isGivenUp(a):
		d.destination = destination
		if t.refusal(a.resource).destination == destination {
			t.delete(a.part(refusalPart))
		}
	default:
		errReply = errtext.OtherDestination(a.shellWord(), d.destination, destination, a.shellWord())
		return t.recordRefusal(a.resource, refusal{reply: errReply, destination: destination})
	}
	d.reached = d.reached || destination == aggregate.Unguarded
	t.putDestination(a.resource, d)
	return errReply
}

// isGivenUp reports whether all workers have failed to store an aggregator, and left.
func (v *view) isGivenUp(a *aggregator) bool {
	c, _ := v.oldestCompletion(a.resource)
	return c.job.attempts > 0 && v.hash(a.nodelist()).Len() == 1 // only the aggregator's own reference is left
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
	if refused := t.refusal(a.resource).destination; refused != "" {
		d.destination, d.reached = refused, refused == aggregate.Unguarded
	}
	d.resolvedUntil, d.replayed = a.generation, replayed
	t.putDestination(a.resource, d)
	t.delete(a.part(refusalPart))
}
