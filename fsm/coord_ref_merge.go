package fsm

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"phonond/fsm/errtext"
	"phonond/fsm/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// maxRecordType is the length of the longest TYPE of REF.MERGE, in bytes.
const maxRecordType = 256

// longestMaxAge is the highest MAXAGE of REF.MERGE in ms, and the default for a tracked merge: about 35 years.
const longestMaxAge = 1 << 40

// refTrack replaces REF.MERGE in the log if it has an option of feature level 6: see [command.Spec.Rewrite].
const refTrack = "ref.track"

// merge holds the arguments of REF.MERGE, a compare-and-swap of a resource's payload that also releases the
// caller's reference. The owner name is the idempotency key: see [receipt].
type merge struct {
	resource   resource
	owner      string
	digest     []byte // SHA-256 of the payload that the client's update is based on; empty if there was none
	payload    []byte
	recordType string
	complete   bool

	tracked bool  // the call is a [refTrack], so the payload will become a [job]
	maxAge  int64 // the generation ends after this many ms at the latest
	noClaim bool  // leave the completion to another call
	split   bool  // queue the stored payload instead of replacing it
}

// tracksMerge reports whether a call of REF.MERGE has an option of feature level 6.
func tracksMerge(args [][]byte) bool {
	for i := 5; i < len(args); i++ {
		switch {
		case is(args[i], "TYPE"):
			i++
		case is(args[i], "MAXAGE"), is(args[i], "NOCLAIM"), is(args[i], "SPLIT"):
			return true
		}
	}
	return false
}

func refMergeLevel(args [][]byte) int {
	if tracksMerge(args) {
		return command.LevelJobs
	}
	return command.LevelMerge
}

func refMergeRewrite(args [][]byte) [][]byte {
	if tracksMerge(args) {
		return slices.Concat([][]byte{[]byte(refTrack)}, args[1:])
	}
	return args
}

func parseMerge(args [][]byte) (q merge, errReply resp.Value) {
	q = merge{resource: resource(args[1]), owner: string(args[2]), payload: args[4], tracked: is(args[0], "REF.TRACK"), maxAge: longestMaxAge}
	if n := len(args[3]); n != 0 && n != 2*sha256.Size {
		return q, errtext.Digest
	}
	var err error
	if q.digest, err = hex.AppendDecode(nil, args[3]); err != nil {
		return q, errtext.Digest
	}
	for i := 5; i < len(args); i++ {
		switch {
		case is(args[i], "COMPLETE"):
			q.complete = true
		case is(args[i], "TYPE") && i+1 < len(args):
			i++
			if len(args[i]) == 0 || len(args[i]) > maxRecordType {
				return q, errtext.RecordType(maxRecordType)
			}
			q.recordType = string(args[i])
		case q.tracked && is(args[i], "MAXAGE") && i+1 < len(args):
			i++
			if q.maxAge, _ = parseCount(args[i]); q.maxAge < 1 || q.maxAge > longestMaxAge {
				return q, errtext.MaxAge(longestMaxAge)
			}
		case q.tracked && is(args[i], "NOCLAIM"):
			q.noClaim = true
		case q.tracked && is(args[i], "SPLIT"):
			q.split = true
		default:
			return q, resp.ErrSyntax
		}
	}
	return q, errReply
}

// noOp returns the reply to a REF.MERGE that would change nothing. It first checks whether the call was already
// applied, so that a retry never applies twice, whatever has happened to the resource since.
func (q *merge) noOp(v *view) (resp.Value, bool) {
	if r := v.receipt(q.resource, q.owner); r != nil {
		c, token := v.executedBy(q.resource, q.owner, r.generation)
		c.modifications, c.generation = r.modifications, r.generation
		return mergedReply(releaseReply(r.count, r.last, c, token)), true
	}
	_, _, has, errReply := v.references(q.resource, []byte(q.owner))
	waiting, ok := get[object.Hash](v, q.resource.completions())
	stored := v.find([]byte(q.resource))
	switch {
	case errReply.IsError():
		return errReply, true
	case !has:
		return resp.List(resp.Str("noref"), resp.Int64(v.machine().receipts.window(v.now()))), true
	case !ok: // phonon_R.completions is not a hash, so the final payload could not be queued
		return resp.ErrWrongType, true
	case stored == nil:
		return changedReply(resp.Null, ""), len(q.digest) > 0
	case !stored.IsString() || stored.lock() != nil:
		return errtext.PayloadKey, true
	}
	if sum := sha256.Sum256([]byte(stored.Str())); string(sum[:]) != string(q.digest) {
		recordType, _ := waiting.Get([]byte(typeField))
		return changedReply(resp.Str(stored.Str()), recordType), true
	}
	return errtext.QueueFull, q.split && v.queueFull(waiting)
}

func mergedReply(release resp.Value) resp.Value {
	return resp.List(append([]resp.Value{resp.Str("merged")}, release.Elems...)...)
}

func changedReply(payload resp.Value, recordType string) resp.Value {
	return resp.List(resp.Str("changed"), payload, resp.Str(recordType))
}

func refMergeNoOp(v *view, args [][]byte) (resp.Value, bool) {
	q, errReply := parseMerge(args)
	if errReply.IsError() {
		return errReply, true
	}
	return q.noOp(v)
}

func refMergeCmd(t *txn, args [][]byte) resp.Value {
	if reply, ok := refMergeNoOp(&t.view, args); ok {
		return reply
	}
	q, _ := parseMerge(args)
	r := q.resource
	if q.split && len(q.digest) > 0 {
		t.endGeneration(r)
	}
	if q.tracked {
		stale, _ := t.staleReferences(r)
		for _, process := range slices.DeleteFunc(stale, func(process string) bool { return process == q.owner }) {
			t.dereference(r, process, staleReason, releasePlain)
		}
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
	d, reply := t.releaseReference(r, q.owner, how, !q.noClaim)
	if q.tracked && !d.last && t.hasLevel(command.LevelAttempts) {
		t.ensureTimer(r, q.maxAge)
	}
	t.receipts = append(t.receipts, &receipt{
		db: t.db, resource: r, owner: q.owner, at: t.now(), count: d.count, last: d.last, modifications: d.modifications, generation: d.generation,
	})
	return mergedReply(reply)
}
