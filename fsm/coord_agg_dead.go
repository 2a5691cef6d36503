package fsm

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// An aggregator's dead letter holds one row. Further rows with its key join it if they are rejected too, so a key that
// the database never accepts costs one dead letter, not one per interval.

// deadRow is a row that cannot be stored.
type deadRow struct {
	key string
	row aggregate.List
	err string
}

// deadRowOf decodes a dead letter, whose payload lists the row's key and then its values.
func deadRowOf(c completion) deadRow {
	key, row := aggregate.List(c.payload.Str).Next()
	return deadRow{key: key, row: row, err: c.job.err}
}

// deadRows edits the dead letters of an aggregator.
type deadRows struct {
	t      *txn
	fields aggregate.Fields
	// letters is the hash phonon_R.completions, in which the names of a dead letter's fields start with its generation
	// (the prefix). index maps a row's key to the prefix of its newest dead letter.
	letters, index object.Hash
	added          []string    // the keys of the rows that were set aside
	older          [][2]string // new entries for the [olderPart]
}

func (t *txn) editDeadRows(a *aggregator, change func(*deadRows)) {
	d := deadRows{t: t, fields: a.fields}
	t.editCompletions(a.resource, "hset", func(letters object.Hash) {
		t.editHash(a.part(deadPart), func(index object.Hash) {
			d.letters, d.index = letters, index
			change(&d)
		})
	})
	if len(d.added) > 0 {
		t.linkLetters(a.resource, d.older)
		t.indexKeys(a.resource, deadPart, slices.Values(d.added))
		t.noteMove(a.resource)
	}
}

// find returns the newest dead letter with a key, as the prefix of its fields and its row.
func (d *deadRows) find(key []byte) (prefix string, row aggregate.List, ok bool) {
	if prefix, ok = d.index.Get(key); ok {
		row, ok = letterRow(d.letters, prefix)
	}
	return prefix, row, ok
}

// letterRow returns the row of a dead letter in the hash phonon_R.completions, and whether that has it.
func letterRow(letters object.Hash, prefix string) (row aggregate.List, ok bool) {
	if !letters.Has([]byte(prefix + deadSuffix)) {
		return "", false
	}
	payload, _ := letters.Get([]byte(prefix + ".payload"))
	_, row = aggregate.List(payload).Next()
	return row, true
}

func (d *deadRows) put(prefix, key string, row aggregate.List) {
	d.letters.Set(prefix+".payload", string(aggregate.Join(key)+row))
}

// update adds rows that cannot be stored, and then gives the letters the newer values of the fields with the operator
// last. Otherwise a retry of a letter would overwrite those in the database.
//
// Only a key's newest letter has such values, because no older one is kept up to date.
func (d *deadRows) update(dead []deadRow, newer rowSeq) {
	last := aggregate.LastValues{}
	strip := func(key string) {
		if prefix, old, ok := d.find([]byte(key)); ok && last[key] == nil {
			d.put(prefix, key, last.Strip(d.fields, key, old))
		}
	}
	for _, row := range dead {
		strip(row.key)
		row.row = last.Strip(d.fields, row.key, row.row)
		d.add(row)
	}
	for key, values := range newer {
		if _, _, ok := d.find(key); ok && d.fields.HasLastAmong(values) {
			strip(string(key))
			last.Note(d.fields, string(key), values)
		}
	}
	for key := range last { // the order does not matter, because the hash has these fields
		prefix, row, _ := d.find([]byte(key))
		d.put(prefix, key, last.Restore(d.fields, key, row))
	}
}

// add merges a row into the newest dead letter of its key. It starts a letter if there is none, or if the two cannot
// be merged.
func (d *deadRows) add(dead deadRow) {
	d.added = append(d.added, dead.key)
	values := d.fields.Values(dead.row)
	prefix, old, joins := d.find([]byte(dead.key))
	merged, conflict := d.fields.Merge(nil, old, values)
	if conflict != "" {
		merged, _ = d.fields.Merge(nil, "", values)
	}
	if !joins || conflict != "" {
		previous := strings.Clone(prefix)
		prefix = strconv.FormatUint(d.t.newToken(), 10)
		if joins {
			d.older = append(d.older, [2]string{prefix, previous})
		}
		d.index.Set(dead.key, prefix)
		countDeadLetters(d.letters, 1)
		d.letters.Set(prefix+deadSuffix, "0")
		d.letters.Set(prefix+".type", aggregatorType)
	}
	j := d.t.trackedJob(d.letters, prefix)
	j.attempts = j.attempts + 1
	d.t.setError(&j, dead.err, "")
	d.letters.Set(prefix+jobSuffix, j.encode())
	d.put(prefix, dead.key, aggregate.List(merged))
}

// retryRow adds a dead letter's row to the open generation, and returns that generation.
func (t *txn) retryRow(r resource, letter completion) uint64 {
	a, d := t.head(r), deadRowOf(letter)
	t.unindexDeadRow(r, letter)
	t.noteMove(r)
	t.editCompletions(r, "hdel", func(h object.Hash) { t.removeDeadLetter(h, letter.prefix) })
	row := func(yield func([]byte, []string) bool) { yield([]byte(d.key), a.fields.Values(d.row)) }
	if !t.legacyUntyped() {
		t.noteTypes(a, row)
		t.noteShapes(a, row)
	}
	t.addRows(a, row, nil)
	return a.generation
}

// describeRows adds an aggregator's details to a row of REF.RECORDS: the number of rows, and a dead letter's key.
func (v *view) describeRows(row *recordRow) (bytes int64, details resp.Value) {
	if row.state == stateDead {
		return int64(len(row.payload.Str)), resp.Fields("rows", 1, "key", v.cellText(deadRowOf(row.completion).key))
	}
	h := v.hash(row.resource.rows(row.generation))
	if h.Len() > 0 {
		bytes = h.Bytes()
	}
	return bytes, resp.Fields("rows", h.Len())
}

// showRows returns the payload of an aggregator's record for REF.INSPECT: a dead letter's row as JSON, or else nil.
func (v *view) showRows(row *recordRow) resp.Value {
	if row.state != stateDead {
		return resp.Null
	}
	d := deadRowOf(row.completion)
	fields := v.head(row.resource).fields
	object := map[string]any{}
	for i, value := range fields.Values(d.row) {
		switch f := fields[i]; {
		case value == aggregate.Absent:
		case f.Operator != aggregate.Last && json.Valid([]byte(value)):
			object[f.Name] = json.RawMessage(value)
		default:
			object[f.Name] = v.cellText(value)
		}
	}
	text, _ := json.Marshal(map[string]any{"key": v.cellText(d.key), "values": object}) // these types always encode
	return resp.Str(string(text))
}

// cellText returns a key or value for operators to read.
func (v *view) cellText(cell string) string {
	if v.legacyUntyped() {
		return aggregate.Text(cell)
	}
	return aggregate.TypedText(cell)
}
