package fsm

import (
	"maps"
	"slices"
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/aggregate"
	"phonond/redisproto/resp"
)

// A rival is another aggregator that has counted one of the claimed generation's sources into the same columns. It is
// usually the same program under its former name or database number.

// judgeRivals returns an error if the claimed generation has a rival that no operator has decided on.
func (q *bindingCheck) judgeRivals() (errReply resp.Value) {
	decided := q.resolved() && q.record.rival != ""
	if decided && q.record.replayed {
		q.replaceRival()
	}
	if !decided {
		q.record.rival = ""
	}
	if q.claimed.last == unconfirmedMark { // it has no events of sources
		return errReply
	}

	advanced := q.advancedSources()
	for _, other := range q.others {
		source, overlaps := q.overlap(advanced, other)
		switch name := resource(other.Name).shellWord(); {
		case !overlaps:
		case decided && !q.record.replayed:
			q.next.Beside = append(q.next.Beside, other.ID())
		case len(other.Deferred) > 0: // its positions cover rows that only its own workers can store
			q.record.rival = ""
			return errtext.DeferredByOther(strconv.Quote(source), other.Destination, name, other.DB, len(other.Deferred))
		default:
			q.record.rival, q.record.resolvedUntil = other.ID(), 0
			return errtext.CountedByOther(strconv.Quote(source), other.Destination, name, other.DB, q.shellWord(),
				q.next.DB, q.shellWord())
		}
	}
	return errReply
}

// mayBeRival reports whether a binding is that of another aggregator whose sources this one must not count again.
func (q *bindingCheck) mayBeRival(b *aggregate.Binding) bool {
	accepted := slices.Contains(q.next.Beside, b.ID()) || slices.Contains(b.Beside, q.next.ID())
	return b.ID() != q.next.ID() && b.SharesColumns(q.next) && !accepted
}

// advancedSources returns the names of the sources that have events in the claimed generation, by their names and also
// by their [aggregate.Source.Content].
func (q *bindingCheck) advancedSources() map[string]string {
	advanced := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(q.next.Sources)) {
		if s := q.next.Sources[name]; s.Position != q.counted.Get(name) && !s.IsBlank(name) {
			advanced[name], advanced[s.Content(name)] = name, name
		}
	}
	return advanced
}

// overlap returns one of the advanced sources whose new events the other aggregator has stored, at least in part.
func (q *bindingCheck) overlap(advanced map[string]string, other *aggregate.Binding) (source string, found bool) {
	if len(advanced) == 0 || slices.Contains(q.record.replaced, other.Version()) {
		return "", false
	}
	for _, name := range slices.Sorted(maps.Keys(other.Sources)) {
		theirs := other.Sources[name]
		if theirs.IsBlank(name) {
			continue
		}
		for _, key := range [...]string{theirs.Content(name), name} {
			source, advances := advanced[key]
			counted := q.counted.Get(source)
			overlaps := counted == "" || aggregate.Before(counted, theirs.Position)
			if advances && overlaps && q.next.Repeats(q.next.Sources[source], other, name) {
				return source, true
			}
		}
	}
	return "", false
}

// replaceRival continues from the rival's positions. As long as the rival does not store again, neither it nor its own
// predecessors then keep this aggregator from rebuilding its table.
func (q *bindingCheck) replaceRival() {
	i := slices.IndexFunc(q.others, func(b *aggregate.Binding) bool { return b.ID() == q.record.rival })
	if i < 0 {
		return
	}
	rival := q.others[i]
	for name, theirs := range rival.Sources {
		if ours, known := q.next.Sources[name]; !known || aggregate.Before(ours.Position, theirs.Position) {
			q.next.Sources[name] = theirs
		}
	}
	q.record.replaced = nil
	for _, other := range q.others {
		if rival.Covers(other) {
			q.record.replaced = append(q.record.replaced, other.Version())
		}
	}
}

// forgetRival follows the removal of a stored generation, which has carried out any decision on a rival.
func (t *txn) forgetRival(r resource) {
	if d := t.destination(r); d.rival != "" && !t.legacyUnbound() {
		d.rival = ""
		t.putDestination(r, d)
	}
}
