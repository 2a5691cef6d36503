package fsm

import (
	"encoding/json"
	"strconv"
	"unicode/utf8"

	"phonond/fsm/aggregate"
	"phonond/fsm/object"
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

func (d deadRow) payload() string { return string(aggregate.Join(d.key)) + string(d.row) }

func deadRowOf(c completion) deadRow {
	key, row := aggregate.List(c.payload.Str).Next()
	return deadRow{key, row, c.job.err}
}

// deadLetterOf returns the newest dead letter with a key.
func (v *view) deadLetterOf(r resource, key []byte) (c completion, ok bool) {
	text, _ := v.hash(r.part(deadPart)).Get(key)
	generation, ok := parseCount([]byte(text))
	if !ok {
		return c, false
	}
	return v.deadLetter(v.hash(r.completions()), uint64(generation))
}

// buryRow makes a row a dead letter.
func (t *txn) buryRow(a *aggregator, d deadRow) {
	c, joins := t.deadLetterOf(a.resource, []byte(d.key))
	if joins {
		merged, overflow := a.fields.Merge(nil, deadRowOf(c).row, a.fields.Values(d.row))
		if joins = overflow == nil; joins {
			d.row = aggregate.List(merged)
		}
	}
	if !joins {
		c = completion{prefix: strconv.FormatUint(t.newToken(), 10), job: job{merged: t.wallNow(), ended: t.wallNow()}}
		t.editHash(a.part(deadPart), func(h object.Hash) { h.Set(d.key, c.prefix) })
	}
	c.job.attempts, c.job.err = c.job.attempts+1, truncate(d.err, maxJobError)
	t.editCompletions(a.resource, "hset", func(h object.Hash) {
		if !joins {
			countDeadLetters(h, 1)
		}
		h.Set(c.prefix+deadSuffix, "0")
		h.Set(c.prefix+".payload", d.payload())
		h.Set(c.prefix+".type", aggregatorType)
		h.Set(c.prefix+jobSuffix, c.job.encode())
	})
}

// refreshDeadRow gives a key's dead letter the newer values of the fields with the operator last. Otherwise a retry of
// the letter would overwrite them in the database.
func (t *txn) refreshDeadRow(a *aggregator, key []byte, values []string) {
	last := a.fields.OnlyLast(values)
	if last == nil {
		return
	}
	if c, ok := t.deadLetterOf(a.resource, key); ok {
		d := deadRowOf(c)
		merged, _ := a.fields.Merge(nil, d.row, last)
		d.row = aggregate.List(merged)
		t.editCompletions(a.resource, "hset", func(h object.Hash) { h.Set(c.prefix+".payload", d.payload()) })
	}
}

func (t *txn) unindexDeadRow(r resource, letter completion) {
	key := []byte(deadRowOf(letter).key)
	if newest, _ := t.hash(r.part(deadPart)).Get(key); newest == letter.prefix {
		t.editHash(r.part(deadPart), func(h object.Hash) { h.Delete(key) })
	}
}

// retryRow adds a dead letter's row to the open generation, and returns that generation.
func (t *txn) retryRow(r resource, letter completion) uint64 {
	a, d := t.head(r), deadRowOf(letter)
	t.unindexDeadRow(r, letter)
	t.editCompletions(r, "hdel", func(h object.Hash) { t.removeDeadLetter(h, letter.prefix) })
	t.addRows(a, func(yield func([]byte, []string) bool) { yield([]byte(d.key), a.fields.Values(d.row)) })
	return a.generation
}

// describeRows adds an aggregator's details to a row of REF.RECORDS: the number of rows, and a dead letter's key.
func (v *view) describeRows(row *recordRow) (bytes int64, details resp.Value) {
	if row.state == stateDead {
		return int64(len(row.payload.Str)), resp.Fields("rows", 1, "key", cellText(deadRowOf(row.completion).key))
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
	d, fields := deadRowOf(row.completion), v.head(row.resource).fields
	object := map[string]any{}
	for i, value := range fields.Values(d.row) {
		switch f := fields[i]; {
		case value == aggregate.Absent:
		case f.Operator != aggregate.Last && json.Valid([]byte(value)):
			object[f.Name] = json.RawMessage(value)
		default:
			object[f.Name] = cellText(value)
		}
	}
	text, _ := json.Marshal(map[string]any{"key": cellText(d.key), "values": object}) // these types always encode
	return resp.Str(string(text))
}

// cellText returns a key or value for operators to read: without the client libraries' type tag, and quoted if it is
// not UTF-8.
func cellText(cell string) string {
	if len(cell) >= 2 && cell[0] == 0 {
		cell = cell[2:]
	}
	if !utf8.ValidString(cell) {
		return strconv.QuoteToASCII(cell)
	}
	return cell
}
