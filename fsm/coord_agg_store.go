package fsm

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/cmdarg"
	"phonond/redisproto/resp"
)

// rowsClaim holds the arguments of AGG.CLAIM.
type rowsClaim struct {
	*aggregator
	process, session string
	every            int64 // EVERY: how long a generation stays open, in ms
	leaves           bool  // LEAVE: the worker gives up its reference
	typed            bool  // TYPES: the worker knows the types of [aggregate.Tag]
	columns          []int // the fields that the worker stores
}

// aggClaimCmd implements AGG.CLAIM. It registers or removes the worker, and lets it claim the oldest unstored
// generation if that is due.
//
// A worker is a client that stores an [aggregator] in a database. After a claim, it fetches the rows with AGG.READ,
// reports those that the database refuses with AGG.REJECT or AGG.DEFER, and finishes with AGG.DONE. The reply is one
// of:
//
//	claimed generation newest-generation token positions fence
//	wait oldest-generation newest-generation delay-ms
//
// positions is nil if the worker must read the sources' positions from its database, and pass them to AGG.DONE.
func aggClaimCmd(t *txn, args [][]byte) resp.Value {
	q, _ := parseRowsClaim(&t.view, args)
	r := q.resource
	t.checkPositions(q.aggregator)
	switch {
	case q.registered(&t.view):
	case q.leaves:
		t.dereference(r, q.process, "", releasePlain)
	default:
		if _, _, errReply := t.reference(r, q.process, q.session); errReply.IsError() {
			return errReply
		}
	}

	if oldest, _ := t.unstored(q.aggregator); oldest == 0 || q.blocked(&t.view) {
		return q.wait(&t.view, 0)
	}
	if delay := q.delay(&t.view); delay > 0 {
		return q.wait(&t.view, delay)
	}
	if errReply := q.checkFields(&t.view); errReply.IsError() {
		return errReply
	}

	if !t.hasCompletion(r) {
		t.endRows(q.aggregator, true)
	}
	// A repeated call gets a new token too, so that a delayed AGG.REJECT of one attempt cannot reach the next.
	c, token := t.elect(r, q.process, q.session)
	fence := t.fence(q.aggregator)
	if q.offered == 0 && !t.legacyNoGuardRecord() {
		q.offered = fence
		t.putHead(q.aggregator)
	}
	positions := resp.Str(noteOf(c).positions)
	if c.last == unconfirmedMark {
		positions = resp.Null
	}
	_, newest := t.unstored(q.aggregator)
	return resp.List(
		resp.Str("claimed"),
		resp.Int64(int64(c.generation)),
		resp.Int64(int64(newest)),
		resp.Int64(int64(token)),
		positions,
		resp.Int64(int64(fence)),
	)
}

// aggClaimNoOp answers only the calls whose reply does not depend on the clock, which is stale between entries.
func aggClaimNoOp(v *view, args [][]byte) (resp.Value, bool) {
	q, errReply := parseRowsClaim(v, args)
	if errReply.IsError() {
		return errReply, true
	}
	oldest, _ := v.unstored(q.aggregator)
	return q.wait(v, 0), q.checked && q.registered(v) && (oldest == 0 || q.blocked(v))
}

func aggClaimSession(args [][]byte) string {
	if len(args) < 5 || !cmdarg.Is(args[3], "SESSION") {
		return ""
	}
	return string(args[4])
}

// parseRowsClaim parses:
//
//	AGG.CLAIM aggregator process SESSION id EVERY milliseconds [LEAVE] [TYPES] FIELDS numfields field [field ...]
func parseRowsClaim(v *view, args [][]byte) (q rowsClaim, errReply resp.Value) {
	q.process = string(args[2])
	q.session = aggClaimSession(args)
	if q.session == "" || !cmdarg.Is(args[5], "EVERY") || q.process == aggregatorOwner {
		return q, resp.ErrSyntax
	}
	q.every, _ = cmdarg.ParseCount(args[6])
	if q.every < 1 || q.every > longestMaxAge {
		return q, errtext.Every(longestMaxAge)
	}
	if v.session(q.session) == nil {
		return q, errtext.NoSession
	}
	q.aggregator, errReply = v.aggregator(args[1])
	if errReply.IsError() {
		return q, errReply
	}
	rest := args[7:]
	q.leaves = cmdarg.Is(rest[0], "LEAVE")
	if q.leaves {
		rest = rest[1:]
	}
	q.typed, rest = cutTypes(v, rest)
	q.columns, errReply = q.parseOnlyColumns(rest)
	return q, errReply
}

// registered reports whether the worker's reference needs no change: it exists in the call's session or, with LEAVE, it
// does not exist.
func (q *rowsClaim) registered(v *view) bool {
	own := v.lockOfMode(q.nodelist(), references).reference(q.process)
	if q.leaves {
		return own == nil
	}
	return own != nil && own.Session() == q.session
}

// unstored returns the oldest and the newest generation that wait to be stored, or zeros.
func (v *view) unstored(a *aggregator) (oldest, newest uint64) {
	note := func(generation uint64, _ string) bool {
		newest = max(newest, generation)
		if oldest == 0 || generation < oldest {
			oldest = generation
		}
		return true
	}
	v.eachGeneration(v.hash(a.completions()), note)
	if a.begun {
		note(a.generation, "")
	}
	return oldest, newest
}

// wait returns the reply to a call that claims nothing. delay is when to call again, in ms, or 0 if that is unknown.
func (q *rowsClaim) wait(v *view, delay int64) resp.Value {
	oldest, newest := v.unstored(q.aggregator)
	return resp.List(resp.Str("wait"), resp.Int64(int64(oldest)), resp.Int64(int64(newest)), resp.Int64(delay))
}

// blocked reports whether another worker is storing a generation.
func (q *rowsClaim) blocked(v *view) bool {
	l := v.lockOfMode(q.completions(), completions)
	x := l.executor()
	return x != nil && (x.Owner != q.process || x.Session() != q.session)
}

// fence returns the number that the worker must record in the guard when it stores the oldest generation. The guard is
// the database row that makes workers skip all generations up to its number. The fence is the id of the next generation
// minus one, so it also covers the unused ids between the two.
//
// That matters after a recovery. The abandoned replicas may still be running, add rows to their copy of the oldest
// generation, and give such ids to its successors. If the database accepted a successor after this group's shorter
// copy, its positions would cover events that were never stored.
func (v *view) fence(a *aggregator) uint64 {
	if pending := v.completions(a.resource); len(pending) > 1 {
		return pending[1].generation - 1
	}
	return a.generation - 1
}

// delay returns the time in ms until the worker may claim the oldest unstored generation.
//
// Each generation lasts one interval from its first row, which bounds the writes per key. Only the last worker to leave
// ends it sooner, because nobody else would store it. A backoff lasts at most one interval, too.
func (q *rowsClaim) delay(v *view) int64 {
	if !v.hasCompletion(q.resource) {
		if q.leaves && v.hash(q.nodelist()).Len() == 1 { // only the aggregator's own reference is left
			return 0
		}
		return v.timerOf(q.resource).Since + q.every - v.now()
	}
	l := v.lockOfMode(q.completions(), completions)
	// After a failed attempt, a pseudo-holder with an expiry blocks further claims: see [backoffOwner].
	if backoff := l.holders.First(); backoff != nil && backoff.Until != 0 && !q.leaves {
		return min(backoff.Until, backoff.Since+q.every) - v.now()
	}
	return 0
}

// checkFields rejects a worker that would drop a field of the oldest unstored generation, or misread its types.
func (q *rowsClaim) checkFields(v *view) (errReply resp.Value) {
	used := q.used
	if c, ok := v.oldestCompletion(q.resource); ok {
		used = noteOf(c).used
	}
	if used.has(typedField) && !q.typed && !v.legacyUntyped() {
		return errtext.UnknownTypes
	}
	for i, f := range q.fields {
		if used.has(i) && !slices.Contains(q.columns, i) {
			return errtext.UnstoredField(f.Name)
		}
	}
	return errReply
}

// claimedRows returns the aggregator and the completion that a call's token holds. ok is false if the call must reply
// with the given value instead.
func (v *view) claimedRows(args [][]byte) (a *aggregator, c completion, reply resp.Value, ok bool) {
	token, errReply := parseToken(args[2])
	if errReply.IsError() {
		return nil, c, errReply, false
	}
	a, errReply = v.aggregator(args[1])
	if errReply.IsError() {
		return nil, c, errReply, false
	}
	l := v.lockOfMode(a.completions(), completions)
	c, ok = v.oldestCompletion(a.resource)
	if !ok || l.claimedWith(token) == nil {
		return nil, c, errtext.NoClaim, false
	}
	return a, c, reply, true
}

// A page of AGG.READ ends after pageRows rows or about pageBytes bytes, so that it does not hold up other calls.
const (
	pageRows, pageBytes = 10_000, 1 << 20
	pageStep            = 20 // rows scanned between two checks of those limits
)

// aggReadCmd implements AGG.READ aggregator token cursor FIELDS numfields field [field ...].
func aggReadCmd(v *view, args [][]byte) resp.Value {
	a, c, reply, ok := v.claimedRows(args)
	if !ok {
		return reply
	}
	columns, errReply := a.parseOnlyColumns(args[4:])
	if errReply.IsError() {
		return errReply
	}

	// Each group orders a hash by its own seed, so a cursor that outlived a migration would skip rows. To detect that,
	// a cursor ends with a fingerprint of the seed: the hash of an arbitrary constant.
	order := fmt.Sprintf("-%x", uint32(v.hasher().SumString(partInfix)))
	text, sameOrder := strings.CutSuffix(string(args[3]), order)
	cursor, err := strconv.ParseUint(text, 10, 64)
	if err != nil || !sameOrder && cursor != 0 {
		return errtext.RowCursor
	}

	cursor, cells := v.page(a, c.generation, columns, cursor, pageRows)
	if cursor == 0 {
		return resp.List(resp.Str("0"), cells)
	}
	return resp.List(resp.Str(strconv.FormatUint(cursor, 10)+order), cells)
}

// page returns the next cursor, and the cells of about limit rows of a generation: each row's key, then its values.
func (v *view) page(a *aggregator, generation uint64, columns []int, cursor uint64, limit int) (uint64, resp.Value) {
	h := v.hash(a.rows(generation))
	if h.Len() == 0 {
		return 0, resp.List([]resp.Value{}...)
	}
	values := make([]string, len(a.fields))
	cells := v.newElems(min(h.Len(), limit) * (1 + len(columns)))
	for rows, size := 0, 0; ; {
		cursor = h.Scan(v.hasher(), cursor, pageStep, func(key, row string) {
			rest := aggregate.List(row)
			for i := range values {
				values[i], rest = rest.Next()
			}
			cells = append(cells, resp.Str(key))
			for _, i := range columns {
				cells = append(cells, resp.Str(values[i]))
			}
			rows++
			size += len(key) + len(row)
		})
		if cursor == 0 || rows >= limit || size >= pageBytes {
			return cursor, resp.List(cells...)
		}
	}
}

// aggPeekCmd implements AGG.PEEK aggregator FIELDS numfields field [field ...].
//
// A worker whose database rejects all rows of a generation tries these, to tell whether the rows are at fault.
func aggPeekCmd(v *view, args [][]byte) resp.Value {
	a, errReply := v.aggregator(args[1])
	if errReply.IsError() {
		return errReply
	}
	columns, errReply := a.parseOnlyColumns(args[2:])
	if errReply.IsError() {
		return errReply
	}
	if v.legacyPeeksAtStart() {
		return v.legacyPeek(a, columns)
	}
	// The page starts elsewhere in each attempt, and wraps around, so that no row stays hidden behind those that fail.
	claimed, _ := v.oldestCompletion(a.resource)
	start := v.hasher().SumString(strconv.FormatInt(claimed.job.attempts, 10))
	want := min(v.hash(a.rows(a.generation)).Len(), pageRows) * (1 + len(columns))
	cursor, cells := v.page(a, a.generation, columns, start, pageRows)
	if cursor == 0 && len(cells.Elems) < want {
		_, rest := v.page(a, a.generation, columns, 0, pageRows)
		cells.Elems = append(cells.Elems, rest.Elems[:min(want-len(cells.Elems), len(rest.Elems))]...)
	}
	return cells
}

// aggRejectCmd implements AGG.REJECT aggregator token row error.
func aggRejectCmd(t *txn, args [][]byte) resp.Value {
	a, c, reply, ok := t.claimedRows(args)
	if !ok {
		return reply
	}
	key := args[3]
	row, found := t.hash(a.rows(c.generation)).Get(key)
	if !found {
		return resp.Int(0)
	}
	d := deadRow{key: string(key), row: aggregate.List(strings.Clone(row)), err: string(args[4])}
	t.removeKey(a.resource, rowsPart(c.generation), key)
	t.noteRejected(a, c.generation, d)
	// Later generations, including the open one, may have newer values for the row's fields with the operator "last".
	// The dead letter takes those, so that retrying it cannot bring back older ones.
	later := append(t.completions(a.resource)[1:], completion{generation: a.generation})
	newer := func(yield func([]byte, []string) bool) {
		for _, c := range later {
			row, _ := t.hash(a.rows(c.generation)).Get(key)
			if !yield(key, a.fields.Values(aggregate.List(row))) {
				return
			}
		}
	}
	t.editDeadRows(a, func(dead *deadRows) { dead.update([]deadRow{d}, newer) })
	return resp.Int(1)
}

// aggDoneCmd implements AGG.DONE aggregator token [positions].
//
// Only an unconfirmed generation needs positions: those that the worker has found in its database, as a URL query. They
// override the cluster's: see [txn.recoverAggregator].
func aggDoneCmd(t *txn, args [][]byte) resp.Value {
	a, c, reply, ok := t.claimedRows(args)
	switch {
	case !ok:
		return reply
	case len(args) > 4:
		return resp.ErrSyntax
	case c.last != unconfirmedMark:
	case len(args) < 4:
		return errtext.Positions
	default:
		stored, err := url.ParseQuery(string(args[3]))
		if err != nil {
			return errtext.Positions
		}
		t.setPositions(a, stored)
		if !t.legacyNoGuardRecord() && t.hash(a.part(sourcesPart)).Len() > len(stored) {
			t.begin(a) // the guard is new, and has to learn the positions
		}
	}
	if !t.legacyNoGuardRecord() {
		t.noteStored(a, c)
	}
	t.pruneLedger(a, c.generation)
	var found []aggregate.Deferral
	if !t.legacyUnbound() {
		found = t.provisionalRows(a, c.generation)
	}
	t.deleteKeyed(a.resource, rowsPart(c.generation))
	t.deleteBoundParts(a.resource, splitsPart, rejectedPart)
	t.forgetRival(a.resource)
	refDoneCmd(t, args)
	if len(found) > 0 {
		t.settleProvisional(a, found, c.generation)
		t.pruneLedger(a, c.generation) // the next binding lacks the rows of the next generation
	}
	t.requeueDeferred(a, c.job)
	return resp.OK
}
