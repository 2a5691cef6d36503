package fsm

import (
	"iter"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// The limits of an aggregator. Replies depend on them, so they must be the same on all replicas.
const (
	maxFields  = aggregate.MaxFields
	maxSources = 10_000 // each generation carries their positions
	// maxAddedRows bounds the time for which one call holds up its group.
	maxAddedRows = 1 << 15
	// maxLabel is the length of the longest name of an aggregator, field, source or writer, and of the longest
	// position.
	maxLabel = 255
	// maxCell is the length of the longest key or value.
	maxCell = 64 << 10
)

const (
	// writerTTL is how long, in ms, the position of a writer is kept after its last call.
	writerTTL = 60 * 60 * 1000
	// writerSweep is how many writers each new one checks for expiry. That keeps the expired ones a minority.
	writerSweep = 8
)

// declaration holds the arguments of AGG.DECLARE.
type declaration struct {
	resource resource
	fields   aggregate.Fields
	confirm  bool // CONFIRM: have the sources' positions read from the database; see [txn.checkPositions]
}

// aggDeclareCmd implements AGG.DECLARE, which aggDeclareNoOp has validated. An aggregator's state is in ordinary keys
// that a client can delete, so the command also repairs one that has lost some.
func aggDeclareCmd(t *txn, args [][]byte) resp.Value {
	q, _ := parseDeclaration(args)
	r := q.resource
	a := t.head(r)
	isNew, wasKnown := len(a.fields) == 0, t.hasOwnReference(r)
	q.extend(a)
	t.putHead(a)
	switch {
	case isNew && !t.legacyUncheckedParts() && (wasKnown || t.isRemnant(r)):
		stored := t.storedPositions(r)
		t.dropUnstored(a)
		t.create(a)
		t.restartSources(a, stored)
	case isNew:
		t.create(a)
		q.confirm = q.confirm || wasKnown // if it existed before, its database may have positions
	case !wasKnown: // its node list was deleted, or imported without the timer
		t.putOwnReference(r)
		t.recoverAggregator(r)
	case t.lacksPart(a):
		t.recoverAggregator(r)
	}
	if q.confirm {
		t.checkPositions(t.head(r))
	}
	return resp.OK
}

// create makes an empty aggregator. If a client has deleted the head, what is left cannot be decoded.
func (t *txn) create(a *aggregator) {
	t.deleteParts(a.resource)
	t.delete(a.completions())
	t.putOwnReference(a.resource)
	t.openGeneration(a)
	t.reincarnate(a)
}

// parseDeclaration parses AGG.DECLARE aggregator field operator [field operator ...] [CONFIRM].
func parseDeclaration(args [][]byte) (q declaration, errReply resp.Value) {
	q.resource = resource(args[1])
	q.confirm = len(args)%2 == 1
	switch {
	case q.confirm && !cmdarg.Is(args[len(args)-1], "CONFIRM"):
		return q, resp.ErrSyntax
	case !isLabel(args[1]) || !q.resource.hasTag() && strings.ContainsAny(string(q.resource), "{}"):
		return q, errtext.AggregatorName(maxLabel)
	case len(args)/2-1 > maxFields:
		return q, errtext.TooManyFields(maxFields)
	}
	for i := 2; i+1 < len(args); i += 2 {
		op, ok := aggregate.ParseOperator(string(args[i+1]))
		switch {
		case !ok:
			return q, errtext.Operator
		case !isLabel(args[i]):
			return q, errtext.Label(maxLabel)
		}
		q.fields = append(q.fields, aggregate.Field{Name: string(args[i]), Operator: op})
	}
	return q, errReply
}

func isLabel(arg []byte) bool { return len(arg) > 0 && len(arg) <= maxLabel }

// extend adds the new ones among the declared fields to an aggregator.
func (q *declaration) extend(a *aggregator) (errReply resp.Value) {
	for _, f := range q.fields {
		switch i := a.fields.Index(f.Name); {
		case i >= 0 && a.fields[i].Operator != f.Operator:
			return errtext.OtherOperator(f.Name, a.fields[i].Operator, f.Operator)
		case i >= 0:
		case len(a.fields) == maxFields:
			return errtext.TooManyFields(maxFields)
		default:
			a.fields = append(a.fields, f)
		}
	}
	return errReply
}

func aggDeclareNoOp(v *view, args [][]byte) (resp.Value, bool) {
	q, errReply := parseDeclaration(args)
	if errReply.IsError() {
		return errReply, true
	}
	r := q.resource
	a := v.head(r)
	known := len(a.fields)
	_, isHash := get[object.Hash](v, r.completions())
	inUse := v.find(r.nodelist()) != nil || v.find(r.completions()) != nil
	if !isHash || inUse && known == 0 && !v.hasOwnReference(r) && !v.isRemnant(r) {
		return errtext.NotAggregator, true
	}
	if errReply := q.extend(a); errReply.IsError() {
		return errReply, true
	}
	unchanged := len(a.fields) == known && v.hasOwnReference(r) && !v.lacksPart(a) && (a.checked || !q.confirm)
	return resp.OK, unchanged
}

// aggDeclareGrows reports whether the call adds a field. Other calls must succeed even if the group is out of memory,
// because a worker declares the aggregator before it stores rows, which frees memory.
func aggDeclareGrows(v *view, args [][]byte) bool {
	q, _ := parseDeclaration(args)
	a := v.head(q.resource)
	return slices.ContainsFunc(q.fields, func(f aggregate.Field) bool { return a.fields.Index(f.Name) < 0 })
}

// addition holds the arguments of AGG.ADD.
//
// A call may name a source or a writer. It then applies only if that is at the position previous, and moves it to
// position, so that a retry adds nothing. The positions of sources are stored in the database with the rows. Those of
// writers stay in the cluster, and expire after [writerTTL].
type addition struct {
	*aggregator
	// part is the hash that holds the position: sourcesPart, writersPart, or "" for an unconditional call.
	part                       string
	source, previous, position string
	samples                    aggregate.Fingerprint // SAMPLES: those of the batch
	typed                      bool                  // TYPES: cells may have the types of [aggregate.Tag]
	columns                    []int                 // the index of the field of each value in a row
	cells                      [][]byte              // the key and the values of each row
	order                      rowOrder              // nil, or the result of [addition.sortByHash]
}

func aggAddCmd(t *txn, args [][]byte) resp.Value {
	q, errReply := parseAddition(&t.view, args)
	if errReply.IsError() {
		return errReply
	}
	if reply, refused := q.refusal(&t.view); refused {
		return reply
	}
	if errReply := q.checkCells(); errReply.IsError() {
		return errReply
	}
	if errReply := t.refuseGap(&q); errReply.IsError() {
		return errReply
	}
	if q.typed {
		t.noteTypes(q.aggregator, q.eachRow)
	}
	if !t.legacyCallOrder() {
		t.noteShapes(q.aggregator, q.eachRow)
		q.sortByHash(t.hasher())
	}
	t.addRows(q.aggregator, q.eachRow, q.order)
	switch q.part {
	case sourcesPart:
		t.begin(q.aggregator)
		t.editHash(q.aggregator.part(sourcesPart), func(h object.Hash) { h.Set(q.source, q.position) })
		t.noteSamples(&q)
	case writersPart:
		t.editHash(q.aggregator.part(writersPart), func(h object.Hash) { t.advanceWriter(h, q.source, q.position) })
	}
	return addedReply(true, q.position)
}

// parseAddition parses:
//
//	AGG.ADD aggregator [SOURCE|WRITER name previous position [SAMPLES head tail]] [TYPES]
//	FIELDS numfields field ... [row value ... ...]
func parseAddition(v *view, args [][]byte) (q addition, errReply resp.Value) {
	q.aggregator, errReply = v.aggregator(args[1])
	if errReply.IsError() {
		return q, errReply
	}
	rest := args[2:]
	if len(rest) > 4 && (cmdarg.Is(rest[0], "SOURCE") || cmdarg.Is(rest[0], "WRITER")) {
		if !isLabel(rest[1]) || !isLabel(rest[3]) {
			return q, errtext.Label(maxLabel)
		}
		q.part = sourcesPart
		q.source = string(rest[1])
		q.previous = string(rest[2])
		q.position = string(rest[3])
		if cmdarg.Is(rest[0], "WRITER") {
			q.part = writersPart
		}
		rest = rest[4:]
		if q.position == q.previous { // a retry would be applied again
			return q, errtext.SamePosition
		}
	}
	if string(args[0]) == aggSampled && q.part == sourcesPart && len(rest) > 3 && cmdarg.Is(rest[0], "SAMPLES") {
		var ok bool
		if q.samples, ok = aggregate.ParseSamples(string(rest[1]), q.position+":"+string(rest[2])); !ok {
			return q, errtext.Samples(aggregate.HeadSamples)
		} else if v.legacyUnbound() {
			return q, errtext.LevelPending
		}
		rest = rest[3:]
	}
	q.typed, rest = cutTypes(v, rest)
	q.columns, q.cells, errReply = q.parseColumns(rest)
	if errReply.IsError() {
		return q, errReply
	}
	switch width := 1 + len(q.columns); {
	case len(q.cells)%width != 0:
		return q, errtext.RowWidth
	case len(q.cells)/width > maxAddedRows:
		return q, errtext.TooManyRows(maxAddedRows)
	}
	return q, errReply
}

// cutTypes removes the option TYPES from the start of args.
func cutTypes(v *view, args [][]byte) (found bool, rest [][]byte) {
	if len(args) > 0 && cmdarg.Is(args[0], "TYPES") && !v.legacyUntyped() {
		return true, args[1:]
	}
	return false, args
}

// parseColumns parses "FIELDS numfields field ...". It returns the fields' indexes, and the arguments after them.
func (a *aggregator) parseColumns(args [][]byte) (columns []int, rest [][]byte, errReply resp.Value) {
	if len(args) < 2 || !cmdarg.Is(args[0], "FIELDS") {
		return nil, nil, resp.ErrSyntax
	}
	n, ok := cmdarg.ParseCount(args[1])
	if !ok || n < 1 || n > int64(len(args)-2) {
		return nil, nil, errtext.NumFields
	}
	for _, name := range args[2 : 2+n] {
		i := a.fields.Index(string(name))
		switch {
		case i < 0:
			return nil, nil, errtext.Undeclared(truncate(string(name), maxLabel))
		case slices.Contains(columns, i):
			return nil, nil, errtext.NumFields
		}
		columns = append(columns, i)
	}
	return columns, args[2+n:], errReply
}

// parseOnlyColumns is [aggregator.parseColumns] for the end of a call.
func (a *aggregator) parseOnlyColumns(args [][]byte) (columns []int, errReply resp.Value) {
	columns, rest, errReply := a.parseColumns(args)
	if len(rest) > 0 {
		return nil, resp.ErrSyntax
	}
	return columns, errReply
}

// currentPosition returns the position of the call's source or writer, or "" if it has none.
func (q *addition) currentPosition(v *view) string {
	position, _ := v.hash(q.aggregator.part(q.part)).Get([]byte(q.source))
	if q.part == writersPart && position != "" {
		position, _ = aggregate.List(position).Next() // a writer's value is the list (position, expiry)
	}
	return position
}

// refusal returns the reply to a call that must not be applied.
func (q *addition) refusal(v *view) (resp.Value, bool) {
	switch {
	case q.part == "":
		return resp.Value{}, false
	case q.part == sourcesPart && !v.confirmed(q.resource):
		return errtext.Unconfirmed, true
	}
	switch current := q.currentPosition(v); {
	case current != q.previous:
		return addedReply(false, current), true
	case current == "" && q.part == sourcesPart:
		return errtext.TooManySources(maxSources), v.hash(q.aggregator.part(sourcesPart)).Len() >= maxSources
	}
	return resp.Value{}, false
}

func addedReply(added bool, position string) resp.Value {
	return resp.List(resp.Flag(added), positionReply(position))
}

func positionReply(position string) resp.Value {
	if position == "" {
		return resp.Null
	}
	return resp.Str(position)
}

func (q *addition) checkCells() (errReply resp.Value) {
	for row := range slices.Chunk(q.cells, 1+len(q.columns)) {
		for i, cell := range row {
			if len(cell) > maxCell {
				return errtext.CellSize(maxCell)
			}
			if i == 0 {
				continue
			}
			switch f, value := &q.fields[q.columns[i-1]], unsafeString(cell); {
			case q.typed && !f.Operator.AcceptsTyped(value):
				return errtext.NotTyped(f.Name)
			case !q.typed && !f.Operator.Accepts(value):
				return errtext.NotNumber(f.Name)
			}
		}
	}
	return errReply
}

// rowIndexBits is the room that a hash leaves in 64 bits, which suffices for the index of a row in a call.
const rowIndexBits = 64 - dict.HashBits

// rowOrder has the hash of each row's key, followed by the row's index in the call.
type rowOrder []uint64

// prefetch is called before row n is merged into h. It prefetches a batch of rows at a time.
func (o rowOrder) prefetch(h object.Hash, n int) {
	if n%dict.Batch != 0 {
		return
	}
	hashes := make([]uint64, 0, dict.Batch)
	for _, row := range o[n:min(n+dict.Batch, len(o))] {
		hashes = append(hashes, row>>rowIndexBits)
	}
	h.Prefetch(hashes)
}

// sortByHash orders the rows as a generation's hash does, so that merging them visits each of its tree's nodes once.
// Rows with the same key keep their order.
func (q *addition) sortByHash(hasher dict.Hasher) {
	width := 1 + len(q.columns)
	q.order = make(rowOrder, len(q.cells)/width)
	for i := range q.order {
		q.order[i] = hasher.Sum(q.cells[i*width])<<rowIndexBits | uint64(i)
	}
	slices.Sort(q.order)
}

// eachRow is a [rowSeq]. It reuses the slice.
func (q *addition) eachRow(yield func(key []byte, values []string) bool) {
	values := slices.Repeat([]string{aggregate.Absent}, len(q.fields))
	width := 1 + len(q.columns)
	for n := range len(q.cells) / width {
		if q.order != nil {
			n = int(q.order[n] % (1 << rowIndexBits))
		}
		row := q.cells[n*width:]
		for i, column := range q.columns {
			values[column] = unsafeString(row[1+i])
		}
		if !yield(row[0], values) {
			return
		}
	}
}

// rowSeq yields the key of each row, and a value for each of the aggregator's fields.
type rowSeq = iter.Seq2[[]byte, []string]

// noteTypes records the types of rows that are about to be added.
func (t *txn) noteTypes(a *aggregator, rows rowSeq) {
	typed := false
	for key, values := range rows {
		typed = typed || aggregate.Tag(unsafeString(key)) != 0
		for i, value := range values {
			if tag := aggregate.Tag(value); tag != 0 {
				typed = true
				a.fields[i].Tag = tag
			}
		}
	}
	if typed {
		a.used = a.used.with(typedField)
		t.putHead(a)
	}
}

// longRow is the length in bytes above which a row is not copied for each merge of a call.
const longRow = 8 << 10

// addRows merges rows into the open generation. If a sum would overflow, or types do not match, the row so far becomes
// a dead letter. order, unless it is nil, describes the rows as they are yielded.
func (t *txn) addRows(a *aggregator, rows rowSeq, order rowOrder) {
	var unmerged []deadRow
	var merged []byte
	used := a.used
	t.editHash(a.rows(a.generation), func(h object.Hash) {
		long, n := aggregate.LastValues{}, 0
		for key, values := range rows {
			for i, value := range values {
				if value != aggregate.Absent && !used.has(i) {
					used = used.with(i)
				}
			}
			var hash uint64
			if order != nil {
				order.prefetch(h, n)
				hash = order[n] >> rowIndexBits
			} else {
				hash = t.hasher().Sum(key)
			}
			n++
			h.Update(hash, key, func(stored string, _ bool) string {
				old := aggregate.List(stored)
				if len(old) > longRow {
					old = long.Strip(a.fields, string(key), old)
				}
				var conflict string
				merged, conflict = a.fields.Merge(merged[:0], old, values)
				if conflict != "" {
					old = long.Restore(a.fields, string(key), old)
					unmerged = append(unmerged, deadRow{key: string(key), row: old, err: conflict})
					merged, _ = a.fields.Merge(merged[:0], "", values)
				}
				return unsafeString(merged)
			})
		}
		for key := range long { // the order does not matter, because the hash has these keys
			h.Update(t.hasher().SumString(key), []byte(key), func(row string, _ bool) string {
				return string(long.Restore(a.fields, key, aggregate.List(row)))
			})
		}
	})

	if len(merged) > 0 { // there was at least one row
		t.begin(a)
		t.indexRows(a, rows)
	}
	if used != a.used {
		a.used = used
		t.putHead(a)
	}

	// Even without a conflict, existing dead letters may need the new values: see [deadRows.update].
	if len(unmerged) == 0 && (t.hash(a.part(deadPart)).Len() == 0 || !a.fields.HasLast()) {
		return
	}
	t.editDeadRows(a, func(dead *deadRows) { dead.update(unmerged, rows) })
}

// advanceWriter stores a writer's position in h, which is being edited. A new writer also deletes some expired ones.
// The expiry is a wall time, which stays valid in another group.
func (t *txn) advanceWriter(h object.Hash, writer, position string) {
	if !h.Set(writer, string(aggregate.Join(position, strconv.FormatInt(t.wallNow()+writerTTL, 10)))) {
		return
	}
	var expired []string
	h.Scan(t.hasher(), t.hasher().SumString(writer), writerSweep, func(name, value string) {
		_, rest := aggregate.List(value).Next()
		text, _ := rest.Next()
		if until, _ := cmdarg.ParseCount([]byte(text)); until < t.wallNow() {
			expired = append(expired, strings.Clone(name))
		}
	})
	for _, name := range expired {
		h.Delete([]byte(name))
	}
}

// aggPositionCmd implements AGG.POSITION aggregator source.
func aggPositionCmd(v *view, args [][]byte) resp.Value {
	a, errReply := v.aggregator(args[1])
	switch {
	case errReply.IsError():
		return errReply
	case !v.confirmed(a.resource):
		return errtext.Unconfirmed
	}
	position, _ := v.hash(a.part(sourcesPart)).Get(args[2])
	return positionReply(position)
}
