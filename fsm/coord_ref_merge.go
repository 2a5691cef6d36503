package fsm

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// maxRecordType is the length of the longest TYPE of REF.MERGE, in bytes.
const maxRecordType = 256

// longestMaxAge is the highest MAXAGE of REF.MERGE in ms, and the default for a tracked merge: about 35 years.
const longestMaxAge = 1 << 40

// anyDigest, with SPLIT, matches whatever payload is stored.
const anyDigest = "*"

// merge holds the arguments of REF.MERGE, a compare-and-swap of a resource's payload that also releases the
// caller's reference. The owner name is the idempotency key: see [receipt].
//
// The client combines its update with the stored payload, and sends the result with the digest of the payload that it
// started from. The reply is one of these lists:
//
//	merged references-left last times-modified generation token payload
//	changed payload type [queued]
//	noref retry-window-ms
//
// After "changed", the client must combine its update with the returned payload and try again. "noref" means that the
// owner has neither a reference nor a receipt: see [receipts.window].
type merge struct {
	resource   resource
	owner      string
	digest     []byte // SHA-256 of the payload that the client's update is based on; empty if there was none
	payload    []byte
	recordType string
	complete   bool

	tracked bool  // the call is logged under an alias, so the payload will become a [job]
	maxAge  int64 // the generation ends after this many ms at the latest
	noClaim bool  // leave the completion to another call
	split   bool  // queue the stored payload instead of replacing it

	unconditional bool // the digest is [anyDigest]
	coalesce      bool // the update may go into a queued completion: see [view.coalescing]
}

// The aliases under which the log holds REF.MERGE. Stored entries may have the options of an alias under another name.
// They were rejected then, so they must stay invalid.
const (
	refTrack    = "ref.track"    // adds MAXAGE, NOCLAIM and SPLIT
	refCoalesce = "ref.coalesce" // adds those, COALESCE and [anyDigest]
)

// refMergeRewrite logs a REF.MERGE under the first name that has all its options.
func refMergeRewrite(args [][]byte) [][]byte {
	as := func(name string) [][]byte { return slices.Concat([][]byte{[]byte(name)}, args[1:]) }
	tracked := false
	for i := 5; i < len(args); i++ {
		switch {
		case cmdarg.Is(args[i], "TYPE"):
			i++
		case cmdarg.Is(args[i], "COALESCE"), cmdarg.Is(args[i], "SPLIT") && string(args[3]) == anyDigest:
			return as(refCoalesce)
		case cmdarg.Is(args[i], "MAXAGE"), cmdarg.Is(args[i], "NOCLAIM"), cmdarg.Is(args[i], "SPLIT"):
			tracked = true
		}
	}
	if tracked {
		return as(refTrack)
	}
	return args
}

// refMergeCmd implements REF.MERGE: see [parseMerge] for its syntax.
func refMergeCmd(t *txn, args [][]byte) resp.Value {
	if reply, ok := refMergeNoOp(&t.view, args); ok {
		return reply
	}

	q, _ := parseMerge(args) // refMergeNoOp has checked the arguments
	var released releaseResult
	var reply resp.Value
	if c, ok := t.coalescing(&q); ok {
		released, reply = t.mergeQueued(&q, c)
	} else {
		released, reply = t.mergeOpen(&q)
	}

	t.receipts = append(t.receipts, &receipt{
		db:            t.db,
		resource:      q.resource,
		owner:         q.owner,
		at:            t.now(),
		count:         released.count,
		last:          released.last,
		modifications: released.modifications,
		generation:    released.generation,
	})
	return mergedReply(reply)
}

func refMergeNoOp(v *view, args [][]byte) (resp.Value, bool) {
	q, errReply := parseMerge(args)
	if errReply.IsError() {
		return errReply, true
	}
	return q.noOp(v)
}

// parseMerge parses:
//
//	REF.MERGE resource process digest payload [TYPE name] [COMPLETE] [MAXAGE ms] [NOCLAIM] [SPLIT] [COALESCE]
func parseMerge(args [][]byte) (q merge, errReply resp.Value) {
	mayCoalesce := cmdarg.Is(args[0], "REF.COALESCE")
	q = merge{
		resource: resource(args[1]),
		owner:    string(args[2]),
		payload:  args[4],
		tracked:  mayCoalesce || cmdarg.Is(args[0], "REF.TRACK"),
		maxAge:   longestMaxAge,
	}

	q.unconditional = string(args[3]) == anyDigest && mayCoalesce
	if !q.unconditional {
		var err error
		q.digest, err = hex.AppendDecode(nil, args[3])
		if err != nil || (len(q.digest) != 0 && len(q.digest) != sha256.Size) {
			return q, errtext.Digest
		}
	}

	for i := 5; i < len(args); i++ {
		switch {
		case cmdarg.Is(args[i], "COMPLETE"):
			q.complete = true
		case cmdarg.Is(args[i], "TYPE") && i+1 < len(args):
			i++
			if len(args[i]) == 0 || len(args[i]) > maxRecordType {
				return q, errtext.RecordType(maxRecordType)
			}
			q.recordType = string(args[i])
		case cmdarg.Is(args[i], "MAXAGE") && q.tracked && i+1 < len(args):
			i++
			q.maxAge, _ = cmdarg.ParseCount(args[i])
			if q.maxAge < 1 || q.maxAge > longestMaxAge {
				return q, errtext.MaxAge(longestMaxAge)
			}
		case cmdarg.Is(args[i], "NOCLAIM") && q.tracked:
			q.noClaim = true
		case cmdarg.Is(args[i], "SPLIT") && q.tracked:
			q.split = true
		case cmdarg.Is(args[i], "COALESCE") && mayCoalesce:
			q.coalesce = true
		default:
			return q, resp.ErrSyntax
		}
	}
	if q.unconditional && !q.split { // it would overwrite updates
		return q, errtext.Digest
	}
	return q, errReply
}

// noOp returns the reply to a REF.MERGE that would change nothing. It first checks whether the call was already
// applied, so that a retry never applies twice, whatever has happened to the resource since.
func (q *merge) noOp(v *view) (resp.Value, bool) {
	if r := v.receipt(q.resource, q.owner); r != nil {
		c, token := v.executedBy(q.resource, q.owner, r.generation)
		c.modifications = r.modifications
		c.generation = r.generation
		return mergedReply(releaseReply(r.count, r.last, c, token)), true
	}

	_, _, hasReference, errReply := v.references(q.resource, []byte(q.owner))
	waiting, ok := get[object.Hash](v, q.resource.completions())
	stored := v.find([]byte(q.resource))
	switch {
	case errReply.IsError():
		return errReply, true
	case v.isAggregator(q.resource):
		return errtext.IsAggregator, true
	case !hasReference:
		return resp.List(resp.Str("noref"), resp.Int64(v.machine().receipts.window(v.now()))), true
	case !ok: // phonon_R.completions is not a hash, so the final payload could not be queued
		return resp.ErrWrongType, true
	case stored == nil:
		// The open generation has no payload. The digest must match the queued completion that would take the update,
		// or be empty if there is none.
		if c, ok := v.coalescing(q); ok {
			changed := changedReply(c.payload, c.recordType)
			return resp.List(append(changed.Elems, resp.Str(stateQueued))...), !q.expects(c.payload.Str)
		}
		return changedReply(resp.Null, ""), len(q.digest) > 0
	case !stored.IsString() || stored.lock() != nil:
		return errtext.PayloadKey, true
	}

	if !q.expects(stored.Str()) {
		recordType, _ := waiting.Get([]byte(typeField))
		return changedReply(resp.Str(stored.Str()), recordType), true
	}
	// The digest matches, so the merge goes ahead, unless SPLIT finds no room to queue the stored payload.
	return errtext.QueueFull, q.split && v.queueFull(waiting)
}

// expects reports whether the digest matches a stored payload.
func (q *merge) expects(payload string) bool {
	if q.unconditional {
		return true
	}
	sum := sha256.Sum256([]byte(payload))
	return string(sum[:]) == string(q.digest)
}

func mergedReply(release resp.Value) resp.Value {
	return resp.List(append([]resp.Value{resp.Str("merged")}, release.Elems...)...)
}

func changedReply(payload resp.Value, recordType string) resp.Value {
	return resp.List(resp.Str("changed"), payload, resp.Str(recordType))
}

// mergeOpen stores the payload in the open generation, and releases the reference.
func (t *txn) mergeOpen(q *merge) (releaseResult, resp.Value) {
	r := q.resource
	if q.split && t.find([]byte(r)) != nil {
		t.endGeneration(r)
	}
	if q.tracked {
		t.releaseStale(q)
		t.limitAge(r, q.maxAge)
	}

	t.setString([]byte(r), string(q.payload), 0)
	if q.recordType != "" {
		t.setRecordType(r, q.recordType)
	}
	t.addToCounter(r.timesModified(), 1)

	how := releasePlain
	if q.complete {
		how = releaseComplete
	}
	released, reply := t.releaseReference(r, q.owner, how, !q.noClaim)
	// The timer counts as a holder, so limitAge could not add it to a full node list. The release may have made room.
	if q.tracked && !released.last && !t.legacySkipsTimer() {
		t.ensureTimer(r, q.maxAge)
	}
	if q.coalesce && released.last && !t.legacyNoCoalescing() {
		t.allowCoalescing(r, released.generation)
	}
	return released, reply
}

// releaseStale releases the stale references of other processes.
func (t *txn) releaseStale(q *merge) {
	stale, _ := t.staleReferences(q.resource)
	for _, process := range slices.DeleteFunc(stale, func(process string) bool { return process == q.owner }) {
		t.dereference(q.resource, process, staleReason, releasePlain)
	}
}
