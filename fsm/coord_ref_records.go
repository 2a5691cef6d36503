package fsm

import (
	"iter"
	"slices"
	"strings"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// The states of a record: a resource's payload that is not stored yet.
const (
	stateOpen      = "open"      // still under the resource's key, where updates are merged into it
	stateQueued    = "queued"    // a completion behind an older one
	stateReady     = "ready"     // the oldest completion, unclaimed
	stateExecuting = "executing" // the oldest completion, claimed
	stateBackoff   = "backoff"   // the oldest completion, after a failed attempt
	stateDead      = "dead"
)

var recordStates = []string{stateOpen, stateQueued, stateReady, stateExecuting, stateBackoff, stateDead}

// defaultRecordCount is the default COUNT of REF.RECORDS and REF.INSPECT.
const defaultRecordCount = 1000

// recordRow is a record as REF.RECORDS shows it.
type recordRow struct {
	completion
	resource resource
	state    string
	holder   *holder.Holder // the executor or the backoff, in those states
}

// headRow describes c, the oldest completion of a resource.
//
// A worker that dies before it has merged leaves a completion without a payload or type. Workers that ask only for
// their own types would never claim it, and it would block the records behind it. So it is listed under the type of the
// next record that has a payload.
func (v *view) headRow(r resource, c completion) recordRow {
	l := v.lockOfMode(r.completions(), completions)
	row := recordRow{completion: c, resource: r, state: stateReady, holder: l.holders.First()}
	if l.executor() != nil {
		row.state = stateExecuting
	} else if row.holder != nil {
		row.state = stateBackoff
	}
	if c.hasPayload() {
		return row
	}
	later := v.completions(r)
	if i := slices.IndexFunc(later, func(c completion) bool { return c.hasPayload() }); i >= 0 {
		row.recordType = later[i].recordType
	} else if open, ok := v.openRow(r); ok {
		row.recordType = open.recordType
	}
	return row
}

// openRow describes the open record of a resource, if it has one.
func (v *view) openRow(r resource) (row recordRow, ok bool) {
	if v.isAggregator(r) {
		return v.openRows(r)
	}
	payload := v.openPayload(r)
	if payload == nil {
		return row, false
	}
	h, _ := get[object.Hash](v, r.completions())
	c := completion{
		generation:    v.find(r.nodelist()).token,
		modifications: v.counter(r.timesModified()),
		payload:       resp.Str(payload.Str()),
	}
	c.recordType, _ = h.Get([]byte(typeField))
	c.job.merged = v.firstMerge(v.timerOf(r))
	return recordRow{completion: c, resource: r, state: stateOpen}, true
}

// findRecord returns the record of a generation. Its state is "" if there is none.
func (v *view) findRecord(r resource, generation uint64) recordRow {
	h, _ := get[object.Hash](v, r.completions())
	if c, ok := v.deadLetter(h, generation); ok {
		return recordRow{completion: c, resource: r, state: stateDead}
	}
	var found recordRow
	older := false
	v.eachGeneration(h, func(n uint64, prefix string) bool {
		older = older || n < generation
		if n == generation {
			found = recordRow{completion: v.readCompletion(h, n, prefix), resource: r, state: stateQueued}
		}
		return true
	})
	switch {
	case found.state != "" && older:
		return found
	case found.state != "":
		oldest, _ := v.oldestCompletion(r)
		return v.headRow(r, oldest)
	}
	if open, ok := v.openRow(r); ok && open.generation == generation {
		return open
	}
	return recordRow{}
}

// eachRecord calls f for the records of a resource whose states are wanted, until f returns false: the completions
// in order, the open record, and the dead letters in order. It returns false if f did.
func (v *view) eachRecord(r resource, wanted func(state string) bool, f func(recordRow) bool) bool {
	if c, ok := v.oldestCompletion(r); ok {
		if row := v.headRow(r, c); wanted(row.state) && !f(row) {
			return false
		}
		if wanted(stateQueued) {
			for _, c := range v.completions(r)[1:] {
				if !f(recordRow{completion: c, resource: r, state: stateQueued}) {
					return false
				}
			}
		}
	}
	if wanted(stateOpen) {
		if row, ok := v.openRow(r); ok && !f(row) {
			return false
		}
	}
	h, _ := get[object.Hash](v, r.completions())
	if !wanted(stateDead) || deadLetters(h) == 0 {
		return true
	}
	for n := range v.letters(r, h).Scan {
		if c, ok := v.deadLetter(h, n); ok && !f(recordRow{completion: c, resource: r, state: stateDead}) {
			return false
		}
	}
	return true
}

// retryIn returns the time in ms until a record's backoff is over, or 0.
func (v *view) retryIn(row *recordRow) int64 {
	if row.state != stateBackoff {
		return 0
	}
	return max(row.holder.Until-v.now(), 1)
}

// ageOf returns the time in ms since a record's first merge, or -1 if that is unknown.
func (v *view) ageOf(row *recordRow) int64 {
	if row.job.merged == 0 {
		return -1
	}
	return max(v.wallNow()+v.elapsed-row.job.merged, 0)
}

// describeRecord returns a row of REF.RECORDS. Its times are those of the call, not of the last entry.
func (v *view) describeRecord(row *recordRow) resp.Value {
	v = v.current()
	age, executor := v.ageOf(row), ""
	if row.state == stateExecuting {
		executor = row.holder.Owner
	}
	bytes := int64(len(row.payload.Str))
	details := resp.Value{}
	if v.isAggregator(row.resource) {
		bytes, details = v.describeRows(row)
	}
	common := resp.Fields(
		"resource", string(row.resource),
		"generation", int64(row.generation),
		"state", row.state,
		"type", row.recordType,
		"age-ms", age,
		"attempts", row.job.attempts,
		"crashes", row.job.crashes,
		"error", row.job.err,
		"retry-ms", v.retryIn(row),
		"executor", executor,
		"bytes", bytes,
		"times-modified", row.modifications,
	)
	fields := append(common.Elems, details.Elems...)
	if row.job.failed != 0 {
		fields = append(fields, resp.Str("error-time-ms"), resp.Int64(row.job.failed))
	}
	if worker := v.workerOf(row); worker != "" {
		fields = append(fields, resp.Str("worker"), resp.Str(worker))
	}
	return resp.Pairs(fields...)
}

// workerOf returns "running" if a worker for a record is known to run, "none" if not, and "" if the record needs none
// yet. Only the workers of an aggregator register. Any other is known from its attempt on the record.
func (v *view) workerOf(row *recordRow) string {
	var running bool
	switch {
	case v.legacyUndatedErrors():
		return ""
	case v.isAggregator(row.resource):
		running = v.hash(row.resource.nodelist()).Len() > 1 // one reference is its own
	case row.state == stateOpen, row.state == stateQueued:
		return ""
	default:
		running = row.state == stateExecuting || v.session(row.job.session) != nil
	}
	if running {
		return "running"
	}
	return "none"
}

// refInspectCmd implements REF.INSPECT resource [GENERATION generation] [COUNT count].
func refInspectCmd(v *view, args [][]byte) resp.Value {
	r := resource(args[1])
	count := int64(defaultRecordCount)
	generation := []byte(nil)
	for i := 2; i < len(args); i += 2 {
		ok := true
		switch {
		case i+1 < len(args) && cmdarg.Is(args[i], "GENERATION"):
			generation = append([]byte{}, args[i+1]...)
		case i+1 < len(args) && cmdarg.Is(args[i], "COUNT"):
			count, ok = cmdarg.ParseCount(args[i+1])
		default:
			return resp.ErrSyntax
		}
		if !ok {
			return resp.ErrNotInteger
		}
	}
	list := []resp.Value{}
	switch n, errReply := parseGeneration(generation); {
	case generation != nil && errReply.IsError():
		return errReply
	case count == 0:
	case generation == nil:
		v.eachRecord(r, func(string) bool { return true }, func(row recordRow) bool {
			list = v.appendElem(list, v.describeRecord(&row))
			return int64(len(list)) < count
		})
	default:
		if row := v.findRecord(r, n); row.state != "" {
			payload := row.payload
			if v.isAggregator(r) {
				payload = v.showRows(&row)
			}
			list = append(list, resp.Pairs(append(v.describeRecord(&row).Elems, resp.Str("payload"), payload)...))
		}
	}
	return resp.List(list...)
}

// recordQuery holds the arguments of REF.RECORDS.
type recordQuery struct {
	state, prefix string
	recordType    *string // nil for all types
	count         int64
}

// parseRecordQuery parses REF.RECORDS [STATE state] [TYPE name] [PREFIX prefix] [COUNT count].
func parseRecordQuery(args [][]byte, states []string) (q recordQuery, errReply resp.Value) {
	q.count = defaultRecordCount
	for i := 1; i < len(args); i += 2 {
		if i+1 == len(args) {
			return q, resp.ErrSyntax
		}
		ok := true
		switch value := string(args[i+1]); {
		case cmdarg.Is(args[i], "STATE"):
			q.state = strings.ToLower(value)
			if !slices.Contains(states, q.state) {
				return q, errtext.RecordState(strings.Join(states, ", "))
			}
		case cmdarg.Is(args[i], "TYPE"):
			q.recordType = &value
		case cmdarg.Is(args[i], "PREFIX"):
			q.prefix = value
		case cmdarg.Is(args[i], "COUNT"):
			q.count, ok = cmdarg.ParseCount(args[i+1])
		default:
			return q, resp.ErrSyntax
		}
		if !ok {
			return q, resp.ErrNotInteger
		}
	}
	return q, errReply
}

func (q *recordQuery) wants(state string) bool { return q.state == "" || q.state == state }

// refRecordsCmd implements REF.RECORDS. It lists the completions first, then the open records, then the dead letters.
// It finds each kind through a ranking, which is a sorted index of the resources that have such records.
//
// Workers poll with STATE ready. Those records have indexes of their own, so that a poll need not skip all the records
// that back off while the workers' database is down.
func refRecordsCmd(v *view, args [][]byte) resp.Value {
	states := recordStates
	if !v.legacyUnbound() {
		states = append(slices.Clip(states), stateRefused)
	}
	q, errReply := parseRecordQuery(args, states)
	if errReply.IsError() {
		return errReply
	}
	if q.state == stateRefused {
		return v.listRefusals(&q)
	}
	rankings := &v.machine().ks[v.db].rankings.records
	list := []resp.Value{}
	add := func(row recordRow) bool {
		if q.recordType == nil || *q.recordType == row.recordType {
			list = v.appendElem(list, v.describeRecord(&row))
		}
		return int64(len(list)) < q.count
	}
	scan := func(ranking iter.Seq[ranked], states ...string) {
		wanted := func(state string) bool { return q.wants(state) && slices.Contains(states, state) }
		if !slices.ContainsFunc(states, q.wants) || int64(len(list)) >= q.count {
			return
		}
		for e := range ranking {
			if strings.HasPrefix(e.name, q.prefix) && v.isListed(e.name) && !v.eachRecord(resource(e.name), wanted, add) {
				return
			}
		}
	}
	if q.state != stateReady {
		scan(rankings.pending.Scan, stateQueued, stateReady, stateExecuting, stateBackoff)
	} else if few, ok := rankings.readyIndex.candidates(&q, max(q.count, defaultRecordCount)); ok {
		scan(slices.Values(few), stateReady)
	} else { // the oldest of many matches are found faster by age
		scan(rankings.ready.Scan, stateReady)
	}
	scan(rankings.timers.Scan, stateOpen)
	scan(rankings.dead.Scan, stateDead)
	return resp.List(list...)
}
