package fsm

import (
	"cmp"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/object"
	"phonond/fsm/lineage"
	"phonond/redisproto/resp"
)

// Beside the guard, the database holds its binding, which names the cluster, the table and the sources: see ADR 64.

// bindingCheck holds the arguments of AGG.GUARD.
type bindingCheck struct {
	guardCheck
	cluster lineage.Cluster
	record  destinationRecord
	// next is the binding that the worker will write. own is the one in the database, or nil. others are those of the
	// aggregators that may be rivals, the latest writer first.
	next, own *aggregate.Binding
	others    []*aggregate.Binding
	counted   url.Values // the positions in the guard
}

// aggGuardCmd implements AGG.GUARD. With the verdict "store", the reply has what the worker must write with the rows:
//
//	verdict positions binding
func aggGuardCmd(t *txn, args [][]byte) resp.Value {
	q, errReply := parseBindingCheck(&t.view, args)
	if errReply.IsError() {
		return errReply
	}
	if errReply := t.bind(q.aggregator, q.next.Destination, true); errReply.IsError() {
		return errReply
	}
	q.record = t.destination(q.resource)
	q.unaccepted = q.waived && !q.isAccepted()

	// The binding may know more than a cluster that has gone back, or that has never stored the aggregator.
	learns := q.claimed != nil && (q.stored == 0 || !t.confirmed(q.resource))

	verdict := t.judgeBinding(&q)
	if verdict.IsError() {
		q.record.refused = q.database()
	} else if q.claimed != nil {
		q.record.refused = ""
	}
	t.putDestination(q.resource, q.record)
	t.commitsOnError = true
	if verdict.IsError() {
		if t.refusal(q.resource).destination != "" { // an operator who resolves this mismatch must not adopt that one
			t.delete(q.part(refusalPart))
		}
		return verdict
	}
	if learns && q.own != nil {
		if errReply := t.learnDeferred(&q); errReply.IsError() {
			return errReply
		}
	}
	if learns {
		t.learnFingerprints(&q)
	}
	if q.claimed == nil || verdict.Str != verdictStore {
		return resp.List(verdict, resp.Str(""), resp.Str(""))
	}
	return t.storeReply(&q)
}

// parseBindingCheck parses AGG.GUARD aggregator token destination guard positions [binding ...] cluster.
func parseBindingCheck(v *view, args [][]byte) (q bindingCheck, errReply resp.Value) {
	cluster, named := lineage.Parse(string(args[len(args)-1]))
	guard, isCount := cmdarg.ParseCount(args[4])
	q.aggregator, errReply = v.boundAggregator(args[1])
	switch {
	case errReply.IsError():
		return q, errReply
	case !named || len(args) < 7:
		return q, errtext.Lineage
	case !isCount:
		return q, resp.ErrNotInteger
	case aggregate.Destination(args[3]) == aggregate.Unguarded:
		return q, errtext.Destination
	}
	q.cluster, q.guard, q.required = cluster, uint64(guard), true

	var err error
	if q.counted, err = url.ParseQuery(string(args[5])); err != nil {
		return q, errtext.Positions
	}
	if string(args[2]) != "0" {
		_, c, errReply, ok := v.claimedRows(args)
		if !ok {
			return q, errReply
		}
		q.claimed = &c
		if q.guard < v.uncompared(q.aggregator) {
			q.positions = q.counted
		}
	}

	q.next = &aggregate.Binding{
		Writer:      lineage.Writer{ID: cluster.ID, Lineage: cluster.Lineage, Time: v.wallNow()},
		Incarnation: q.incarnation,
		DB:          v.db,
		Name:        string(q.resource),
		Destination: aggregate.Destination(args[3]),
		Fields:      q.fields,
	}
	return q, q.parseBindings(args[6 : len(args)-1])
}

func (q *bindingCheck) parseBindings(args [][]byte) (errReply resp.Value) {
	byID := map[string]*aggregate.Binding{}
	for _, text := range args {
		if b, ok := aggregate.DecodeBinding(string(text)); ok {
			byID[b.ID()] = b
		} else if b, ok = aggregate.DecodeGuard(string(text), q.next); !ok {
			return errtext.Binding
		} else if byID[b.ID()] == nil && b.ID() != q.next.ID() {
			byID[b.ID()] = b
		}
	}
	if own := byID[q.next.ID()]; own != nil && q.guard != 0 { // a binding without its guard was left by a rebuild
		q.own, q.next.Beside = own, own.Beside
	}
	for _, id := range slices.Sorted(maps.Keys(byID)) {
		if q.mayBeRival(byID[id]) {
			q.others = append(q.others, byID[id])
		}
	}
	// The latest writer has the positions of its predecessors too.
	slices.SortStableFunc(q.others, func(x, y *aggregate.Binding) int { return cmp.Compare(y.Writer.Time, x.Writer.Time) })
	return errReply
}

// database tells the worker's database from others, as far as its guard can: by the cluster that has written it.
func (q *bindingCheck) database() string {
	switch {
	case q.guard == 0:
		return "no guard"
	case q.own == nil:
		return "no binding"
	}
	return "cluster " + q.own.Writer.ID
}

// isAccepted reports whether the last resolution was for the worker's database. An operator may delete the guard before
// a replay, to rebuild the table.
func (q *bindingCheck) isAccepted() bool {
	return q.record.accepted == "" || q.record.accepted == q.database() || q.record.replayed && q.guard == 0
}

// resolved reports whether an operator has accepted the database for the claimed generation, whatever its binding says.
func (q *bindingCheck) resolved() bool {
	return q.claimed != nil && q.claimed.generation < q.record.resolvedUntil && !q.unaccepted
}

// judgeBinding returns the verdict on the guard and its binding, and fills in the sources of the next binding.
func (t *txn) judgeBinding(q *bindingCheck) resp.Value {
	verdict := q.ownerMismatch(&t.view)
	switch {
	case verdict.IsError() && q.claimed == nil:
		verdict = resp.Str(verdictSuspect)
	case verdict.IsError():
		q.record.rival = ""
		return verdict
	case q.resolved() && q.stored == 0 && q.own != nil && q.own.Fence == q.guard && q.own.Writer.Lineage != q.cluster.Lineage:
		verdict = resp.Str(verdictStore) // the guard has none of this cluster's generations, whatever its number
	case q.claimed == nil && q.own == nil && q.guard != 0:
		verdict = resp.Str(verdictSuspect) // an empty generation writes the binding, before another cluster does
	default:
		verdict = q.verdict(&t.view)
	}

	if q.claimed != nil {
		q.next.Sources = q.sourcesAfter(&t.view)
	}
	if q.claimed != nil && verdict.Str == verdictStore {
		if errReply := q.judgeRivals(); errReply.IsError() {
			return errReply
		}
	}
	t.actOnVerdict(&q.guardCheck, verdict)
	return verdict
}

// ownerMismatch returns an error if the binding names another cluster, a later incarnation or another table.
func (q *bindingCheck) ownerMismatch(v *view) (errReply resp.Value) {
	switch b := q.own; {
	case b == nil, q.resolved():
	case b.Fence != q.guard && q.guard == q.stored && v.confirmed(q.resource):
		// This cluster has written the guard since, through a worker that knows no bindings.
	case !q.cluster.Succeeds(b.Writer):
		written := time.UnixMilli(b.Writer.Time).UTC().Format(time.RFC3339)
		return errtext.OtherCluster(b.Writer.ID, written, q.cluster.ID, q.shellWord())
	case b.Incarnation > q.incarnation: // a recovery has given up these replicas
		return errtext.GuardForeign(q.guard, q.shellWord())
	case b.Destination.Conflicts(q.next.Destination):
		return errtext.OtherTable(b.Destination, q.next.Destination, q.shellWord())
	}
	return errReply
}

// sourcesAfter returns the sources as the guard will have them once the claimed generation is stored.
func (q *bindingCheck) sourcesAfter(v *view) map[string]aggregate.Source {
	sources := map[string]aggregate.Source{}
	if q.claimed.last != unconfirmedMark {
		note := noteOf(*q.claimed)
		positions, _ := url.ParseQuery(note.positions)
		fingerprints := map[string]aggregate.Fingerprint{}
		for pair := range slices.Chunk(note.fingerprints.Items(), 2) {
			fingerprints[pair[0]] = aggregate.DecodeFingerprint(pair[len(pair)-1])
		}
		for name := range positions {
			sources[name] = aggregate.Source{Position: positions.Get(name), Fingerprint: fingerprints[name]}
		}
		return sources
	}

	for name := range q.counted {
		s := aggregate.Source{Position: q.counted.Get(name), Fingerprint: v.fingerprint(q.resource, name)}
		if q.own != nil && (q.own.Fence == q.guard || s.Tail == "") {
			s.Fingerprint = q.own.Sources[name].Fingerprint
		}
		s.Fingerprint = s.At(s.Position)
		sources[name] = s
	}
	return sources
}

// learnFingerprints takes those of the sources whose positions the cluster takes from the guard.
func (t *txn) learnFingerprints(q *bindingCheck) {
	sources := q.next.Sources
	if q.claimed.last != unconfirmedMark { // see [txn.learnPositions]
		if q.own == nil || q.own.Fence != q.guard {
			return
		}
		sources = maps.Clone(q.own.Sources)
		maps.DeleteFunc(sources, func(name string, s aggregate.Source) bool { return t.position(q.resource, name) != s.Position })
	}
	t.editHash(q.part(fingerprintsPart), func(h object.Hash) {
		for _, name := range slices.Sorted(maps.Keys(sources)) {
			h.Set(name, sources[name].Encode())
		}
	})
}

// storeReply completes the next binding, and returns the reply that lets the worker store the claimed generation.
func (t *txn) storeReply(q *bindingCheck) resp.Value {
	b := q.next
	b.Fence = t.fence(q.aggregator)
	b.Fields = q.fields // recovered rows may have added some
	stored := q.claimed.generation
	b.Deferred = t.deferrals(q.aggregator, ledgerPart, stored, func(to uint64) bool { return to > stored })
	b.Deferred = append(b.Deferred, t.provisionalRows(q.aggregator, stored)...)
	slices.SortFunc(b.Deferred, func(x, y aggregate.Deferral) int { return strings.Compare(deferralName(x), deferralName(y)) })
	positions := url.Values{}
	for name, s := range b.Sources {
		positions.Set(name, s.Position)
	}
	return resp.List(resp.Str(verdictStore), resp.Str(positions.Encode()), resp.Str(b.Encode()))
}
