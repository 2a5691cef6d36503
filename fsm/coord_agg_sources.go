package fsm

import (
	"slices"
	"strconv"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// A source is known from its first event on, and by its fingerprint. So a reader that skips events, or brings others
// under the same name, is refused: see ADR 64.

// fingerprint returns what is recorded of a source. That can be ahead of its position: see [aggregate.Fingerprint.At].
func (v *view) fingerprint(r resource, source string) aggregate.Fingerprint {
	text, _ := v.hash(r.part(fingerprintsPart)).Get([]byte(source))
	return aggregate.DecodeFingerprint(text)
}

func (t *txn) putFingerprint(r resource, source string, f aggregate.Fingerprint) {
	t.editHash(r.part(fingerprintsPart), func(h object.Hash) { h.Set(source, f.Encode()) })
}

// fingerprints returns the list (source fingerprint ...) for a generation that ends.
func (v *view) fingerprints(r resource) aggregate.List {
	if v.legacyUnbound() {
		return ""
	}
	var items []string
	for _, f := range v.hash(r.part(fingerprintsPart)).Listed(object.ByName) {
		items = append(items, f.Name, f.Value)
	}
	return aggregate.Join(items...)
}

// position returns that of a source, or "" if none of its events is counted.
func (v *view) position(r resource, source string) string {
	position, _ := v.hash(r.part(sourcesPart)).Get([]byte(source))
	return position
}

// readableAggregator returns an aggregator whose sources' positions are valid.
func (v *view) readableAggregator(name []byte) (*aggregator, resp.Value) {
	a, errReply := v.boundAggregator(name)
	if !errReply.IsError() && !v.confirmed(a.resource) {
		return nil, errtext.Unconfirmed
	}
	return a, errReply
}

// aggSourcesCmd implements AGG.SOURCES aggregator [source]. The reply has a list for each source:
//
//	name position head tail
func aggSourcesCmd(v *view, args [][]byte) resp.Value {
	a, errReply := v.readableAggregator(args[1])
	var names []string
	switch {
	case len(args) > 3:
		return resp.ErrSyntax
	case errReply.IsError():
		return errReply
	case len(args) == 3:
		names = []string{string(args[2])}
	default:
		for _, part := range [...]string{sourcesPart, fingerprintsPart} {
			for name := range v.hash(a.part(part)).Each {
				names = append(names, name)
			}
		}
		slices.Sort(names)
	}

	list := []resp.Value{}
	for _, name := range slices.Compact(names) {
		position := v.position(a.resource, name)
		if f := v.fingerprint(a.resource, name).At(position); position != "" || f.Start != "" {
			source := resp.List(resp.Str(name), positionReply(position), resp.Str(f.HeadText()), resp.Str(string(f.Tail)))
			list = v.appendElem(list, source)
		}
	}
	return resp.List(list...)
}

// parseReader parses the arguments "aggregator source position".
func parseReader(v *view, args [][]byte) (a *aggregator, source, position string, errReply resp.Value) {
	if !isLabel(args[2]) || !isLabel(args[3]) {
		return nil, "", "", errtext.Label(maxLabel)
	}
	a, errReply = v.readableAggregator(args[1])
	return a, string(args[2]), string(args[3]), errReply
}

// aggBeginCmd implements AGG.BEGIN aggregator source position.
func aggBeginCmd(t *txn, args [][]byte) resp.Value {
	a, source, first, errReply := parseReader(&t.view, args)
	if errReply.IsError() {
		return errReply
	}
	r := a.resource
	counted, start := t.position(r, source), t.fingerprint(r, source).Start
	switch known := max(t.hash(r.part(sourcesPart)).Len(), t.hash(r.part(fingerprintsPart)).Len()); {
	case aggregate.Skips(counted, first):
		errReply = errtext.SkipsEvents(strconv.Quote(source), counted, first, r.shellWord(), resource(source).shellWord())
	case aggregate.Before(counted, first):
		f := t.fingerprint(r, source)
		f.Start = first
		t.putFingerprint(r, source, f)
		return resp.OK
	case counted != "":
		return resp.OK
	case aggregate.Before(start, first):
		errReply = errtext.SkipsStart(strconv.Quote(source), start, first, r.shellWord(), resource(source).shellWord())
	case start == "" && known >= maxSources:
		return errtext.TooManySources(maxSources)
	default:
		t.putFingerprint(r, source, aggregate.Fingerprint{Start: first})
		return resp.OK
	}
	return t.recordRefusal(r, refusal{reply: errReply, source: source})
}

// refuseGap returns an error for a batch that skips the event at which another reader has begun. That reader may have
// died before it sent any, while this one was given the source back without asking for its position.
func (t *txn) refuseGap(q *addition) (errReply resp.Value) {
	if len(q.samples.Head) == 0 {
		return errReply
	}
	r := q.aggregator.resource
	f := t.fingerprint(r, q.source)
	if first := q.samples.Head[0].Position(); aggregate.Before(f.At(q.previous).Start, first) {
		errReply = errtext.SkipsReader(strconv.Quote(q.source), f.Start, first, r.shellWord(),
			resource(q.source).shellWord())
		return t.recordRefusal(r, refusal{reply: errReply, source: q.source})
	}
	return errReply
}

// aggDiffersCmd implements AGG.DIFFERS aggregator source position.
func aggDiffersCmd(t *txn, args [][]byte) resp.Value {
	a, source, position, errReply := parseReader(&t.view, args)
	if errReply.IsError() {
		return errReply
	}
	errReply = errtext.OtherEvents(strconv.Quote(source), t.position(a.resource, source), position,
		a.shellWord(), resource(source).shellWord())
	return t.recordRefusal(a.resource, refusal{reply: errReply, source: source})
}

// aggSampleCmd implements AGG.SAMPLE aggregator source position head tail. It serves the sources that were begun without
// samples.
func aggSampleCmd(t *txn, args [][]byte) resp.Value {
	a, source, position, errReply := parseReader(&t.view, args)
	if errReply.IsError() {
		return errReply
	}
	tail := string(args[5])
	if tail != "" {
		tail = position + ":" + tail
	}
	reread, ok := aggregate.ParseSamples(string(args[4]), tail)
	if !ok {
		return errtext.Samples(aggregate.HeadSamples)
	}

	counted := t.position(a.resource, source)
	known := t.fingerprint(a.resource, source).At(counted)
	next := known.Supplemented(reread.At(position))
	isCounted := position == counted || aggregate.Before(position, counted)
	if !isCounted || known.Contradicts(reread) || next.Encode() == known.Encode() {
		return resp.Int(0)
	}
	t.putFingerprint(a.resource, source, next)
	t.begin(a) // the binding must get them too, or a recovery would lose them
	return resp.Int(1)
}

// noteSamples records a batch that has advanced its source.
func (t *txn) noteSamples(q *addition) {
	switch r := q.aggregator.resource; {
	case q.samples.Tail != "":
		t.putFingerprint(r, q.source, t.fingerprint(r, q.source).Extended(q.previous, q.samples))
		if t.refusal(r).source == q.source { // a right reader has taken over
			t.delete(r.part(refusalPart))
		}
	case q.previous == "":
		t.forgetFingerprint(r, q.source)
	}
}

// forgetFingerprint deletes what is known of a source besides its position, and reports whether there was anything.
func (t *txn) forgetFingerprint(r resource, source string) (found bool) {
	if t.legacyUnbound() {
		return false
	}
	if t.refusal(r).source == source {
		t.delete(r.part(refusalPart))
	}
	if found = t.hash(r.part(fingerprintsPart)).Has([]byte(source)); found {
		t.editHash(r.part(fingerprintsPart), func(h object.Hash) { h.Delete([]byte(source)) })
	}
	return found
}
