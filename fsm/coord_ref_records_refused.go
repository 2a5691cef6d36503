package fsm

import (
	"strings"

	"phonond/redisproto/resp"
)

// stateRefused makes REF.RECORDS list the aggregators' refusals, as rows of the generation 0. No other query has them,
// because workers take each row for a record that they must store or wait for.
const stateRefused = "refused"

// aggregatorOfRefusal returns the aggregator whose [refusalPart] a key is.
func aggregatorOfRefusal(key string) (name string, ok bool) {
	if !strings.Contains(key, partInfix+refusalPart) { // every write comes here
		return "", false
	}
	name, ok = AggregatorOf(key)
	return name, ok && string(resource(name).part(refusalPart)) == key
}

// listRefusals implements REF.RECORDS STATE refused.
func (v *view) listRefusals(q *recordQuery) resp.Value {
	list := []resp.Value{}
	if q.recordType != nil && *q.recordType != aggregatorType {
		return resp.List(list...)
	}
	v = v.current()
	for e := range v.machine().ks[v.db].rankings.records.refusals.Scan {
		if int64(len(list)) >= q.count {
			break
		}
		if !strings.HasPrefix(e.name, q.prefix) || !v.isListed(e.name) {
			continue
		}
		r := resource(e.name)
		row := recordRow{resource: r, state: stateRefused}
		if row.job.err = v.refusal(r).reply.Str; row.job.err != "" {
			row.recordType, row.job.attempts = aggregatorType, 1
			row.job.merged = v.wallNow() + v.deadline(v.find(r.part(refusalPart))) - refusalTTL - v.now()
			row.job.failed = row.job.merged
			list = v.appendElem(list, v.describeRecord(&row))
		}
	}
	return resp.List(list...)
}
