package fsm

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/internal/datatype"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// The hash phonon_R.completions holds the final payloads of resource R that wait to be stored, each in the
// fields GENERATION.times_modified, .last, .payload and .type. It may also have the two fields below, those of a [job],
// [coalescingField], the [guardFields], and those of a retry: see [formerSuffix].
const (
	// typeField holds the TYPE that REF.MERGE gave to the unfinished payload, which is still under the
	// resource's key. A hash with only this field has no lock record, and REF.PENDING omits it.
	typeField = "type"
	// deferredField holds the generation of the deferred completion.
	//
	// A completion is deferred if the last process released its reference without wanting to execute it. Any
	// process may still execute it, but none may ever do so. To keep such completions from accumulating, the
	// next reference folds one back into the resource, as if the two references had overlapped, and one without
	// a payload expires. Once it has had an executor it is an ordinary completion, because its payload may have
	// been processed.
	deferredField = "deferred"
)

// deferredTTL is how long, in ms, REF.PENDING lists a resource without a payload after REF.RELEASE DEFER.
const deferredTTL = 10 * 60 * 1000

// complete queues a resource's final payload for storing, as a [completion] that no process has claimed yet. A
// string payload is moved out of the resource's key.
func (t *txn) complete(r resource, process string, d releaseResult) {
	t.undefer(r) // an earlier REF.RELEASE DEFER no longer applies, and its TTL on the hash must go
	key := r.completions()
	h, ok := get[object.Hash](&t.view, key)
	if !ok {
		return // the key phonon_R.completions is not a hash, so nothing can be queued
	}
	h = edit(t, h)
	c := completion{generation: d.generation, modifications: d.modifications, last: process, payload: resp.Null}
	c.tracked = d.merged != 0
	if c.tracked {
		c.job = job{merged: d.merged, ended: t.wallNow()}
	}
	recordType, typed := h.Get([]byte(typeField))
	if typed {
		h.Delete([]byte(typeField))
	}
	if e := t.plainString([]byte(r)); e != nil {
		c.payload = resp.Str(e.Str())
		c.recordType = recordType
		c.typed = typed
		t.delete([]byte(r))
	}
	t.addCompletion(h, c)
	t.putLockedHash(key, h, t.lockOfMode(key, completions), "hset")
}

// addCompletion adds a pending completion to h, a phonon_R.completions hash that is being edited.
func (t *txn) addCompletion(h object.Hash, c completion) {
	g := strconv.FormatUint(c.generation, 10)
	h.Set(g+pendingSuffix, strconv.FormatInt(c.modifications, 10))
	h.Set(g+".last", c.last)
	if c.hasPayload() {
		h.Set(g+".payload", c.payload.Str)
	}
	if c.typed {
		h.Set(g+".type", c.recordType)
	}
	if c.tracked {
		h.Set(g+jobSuffix, c.job.encode())
	}
	t.setQueued(h, g, true)
}

// deleteGeneration deletes the fields of a completion from h, which is being edited.
func (t *txn) deleteGeneration(h object.Hash, prefix string) {
	for _, suffix := range [...]string{pendingSuffix, ".last", ".payload", ".type"} {
		h.Delete([]byte(prefix + suffix))
	}
	if !t.legacyNoJobs() {
		h.Delete([]byte(prefix + jobSuffix))
	}
	if marked, _ := h.Get([]byte(coalescingField)); marked == prefix && !t.legacyNoCoalescing() {
		h.Delete([]byte(coalescingField))
	}
	for _, field := range guardFields {
		if _, about := guardField(h, field, prefix); about && !t.legacyUnbound() {
			h.Delete([]byte(field))
		}
	}
	t.forgetAttempts(h, prefix)
	t.setQueued(h, prefix, false)
}

// maxCompletions limits the fields of the hash of a resource's pending payloads (two to five fields each),
// because finding the oldest scans them all. At the limit, REF.ACQUIRE with a session is rejected, because
// releasing that reference could queue another payload.
const maxCompletions = 3000

// completion is a resource's final payload, waiting to be processed after the last reference was released. Only
// the oldest completion of a resource can be executed, by one process at a time: the executor.
type completion struct {
	generation    uint64
	modifications int64  // value of the resource's modification counter at the last release
	last          string // name of the process that released the last reference
	payload       resp.Value
	recordType    string // the TYPE option of REF.MERGE, or ""
	job           job
	// typed and tracked report whether the hash has fields for recordType and job.
	typed, tracked bool
	prefix         string // the common prefix of the completion's field names
}

func (c *completion) hasPayload() bool { return c.payload.Kind != resp.Null.Kind }

// eachGeneration calls f for each pending payload in h, a phonon_R.completions hash, until f returns false.
// prefix is the common prefix of that payload's field names.
func (v *view) eachGeneration(h object.Hash, f func(generation uint64, prefix string) bool) {
	if v.legacyNoJobs() {
		eachWithSuffix(h, pendingSuffix, f)
		return
	}
	eachQueued(h, f)
}

// eachQueued implements [view.eachGeneration]. A hash with dead letters can be very large, so it lists its pending
// generations in [queueField]. Any other hash is scanned.
func eachQueued(h object.Hash, f func(generation uint64, prefix string) bool) {
	queue, indexed := h.Get([]byte(queueField))
	if !indexed {
		eachWithSuffix(h, pendingSuffix, f)
		return
	}
	for prefix := range strings.FieldsSeq(queue) {
		if n, err := strconv.ParseUint(prefix, 10, 64); err == nil && !f(n, prefix) {
			return
		}
	}
}

// eachWithSuffix calls f for each generation that has a field with this suffix, until f returns false.
func eachWithSuffix(h object.Hash, suffix string, f func(generation uint64, prefix string) bool) {
	for name := range h.Each {
		if prefix, is := strings.CutSuffix(name, suffix); is {
			if n, err := strconv.ParseUint(prefix, 10, 64); err == nil && !f(n, prefix) {
				return
			}
		}
	}
}

func (v *view) readCompletion(h object.Hash, generation uint64, prefix string) completion {
	c := completion{generation: generation, prefix: prefix, payload: datatype.FieldReply(h, []byte(prefix+".payload"))}
	modified, pending := h.Get([]byte(prefix + pendingSuffix))
	if !pending {
		modified, _ = h.Get([]byte(prefix + deadSuffix))
	}
	c.modifications, _ = numeric.ParseInt([]byte(modified))
	c.last, _ = h.Get([]byte(prefix + ".last"))
	c.recordType, c.typed = h.Get([]byte(prefix + ".type"))
	if !v.legacyNoJobs() {
		c.job, c.tracked = jobOf(h, prefix)
	}
	return c
}

func (v *view) hasCompletion(r resource) (found bool) {
	h, _ := get[object.Hash](v, r.completions())
	v.eachGeneration(h, func(uint64, string) bool {
		found = true
		return false
	})
	return found
}

// oldestCompletion returns the oldest pending payload of a resource, without decoding the others.
func (v *view) oldestCompletion(r resource) (c completion, ok bool) {
	h, _ := get[object.Hash](v, r.completions())
	oldest := uint64(0)
	prefix := ""
	tie := false
	v.eachGeneration(h, func(n uint64, p string) bool {
		tie = tie || prefix != "" && n == oldest
		if prefix == "" || n < oldest {
			oldest, prefix = n, p
		}
		return true
	})
	switch {
	case prefix == "":
		return c, false
	case tie: // a client has stored fields such as 1.* and 01.*; break the tie by sorting
		return v.completions(r)[0], true
	}
	return v.readCompletion(h, oldest, prefix), true
}

// completionBy returns the oldest pending payload whose last reference a process has released, without decoding the
// others. oldest reports whether none precedes it.
func (v *view) completionBy(r resource, process string) (c completion, oldest, found bool) {
	h, _ := get[object.Hash](v, r.completions())
	var field []byte
	first := uint64(math.MaxUint64)
	v.eachGeneration(h, func(generation uint64, prefix string) bool {
		first = min(first, generation)
		if found && generation >= c.generation {
			return true
		}
		field = append(append(field[:0], prefix...), ".last"...)
		if last, _ := h.Get(field); last == process {
			c, found = completion{generation: generation, prefix: prefix}, true
		}
		return true
	})
	if !found {
		return c, false, false
	}
	return v.readCompletion(h, c.generation, c.prefix), c.generation == first, true
}

// completions returns the final payloads of a resource that wait to be stored, oldest first.
func (v *view) completions(r resource) (list []completion) {
	h, _ := get[object.Hash](v, r.completions())
	v.eachGeneration(h, func(generation uint64, prefix string) bool {
		list = append(list, v.readCompletion(h, generation, prefix))
		return true
	})
	slices.SortFunc(list, func(a, b completion) int {
		if a.generation < b.generation {
			return -1
		}
		return 1
	})
	return list
}

// elect grants a process the exclusive right to store a resource's oldest pending payload. It returns that
// completion and the grant's fencing token.
func (t *txn) elect(r resource, process, session string) (completion, uint64) {
	key := r.completions()
	first, _ := t.oldestCompletion(r)
	h, _ := get[object.Hash](&t.view, key)
	// An executor may store the payload, so the next reference must not fold it back into the resource.
	if deferred, _ := h.Get([]byte(deferredField)); deferred == strconv.FormatUint(first.generation, 10) {
		t.undefer(r)
		h, _ = get[object.Hash](&t.view, key)
	}
	x := &holder.Holder{
		Owner:  process,
		Token:  t.newToken(),
		Holds:  1,
		Since:  t.now(),
		Labels: holder.LabelsOf(session, t.client),
	}
	t.putLockedHash(key, h, lock{mode: completions, holders: holder.SetOf(x)}, "hset")
	t.addLockEvent(lockGranted, key, x, "")
	return first, x.Token
}

// yieldCompletion implements REF.YIELD: the holder of token gives up the right to store the oldest pending
// payload, so that another process can claim it.
func (t *txn) yieldCompletion(key []byte, token uint64) bool {
	l := t.lockOfMode(key, completions)
	if l.claimedWith(token) == nil {
		return false
	}
	h, _ := get[object.Hash](&t.view, key)
	t.addLockEvent(lockReleased, key, l.holders.First(), "not done")
	t.putLockedHash(key, h, lock{mode: completions}, "hset")
	return true
}

// putCompletions stores h as phonon_R.completions. l holds the process that is storing a payload, if any.
func (t *txn) putCompletions(r resource, h object.Hash, l lock, event string) {
	// A lock record without holders tells REF.PENDING that a completion waits for an executor. So a hash that has only
	// dead letters, or only the type of the open generation, must not have one.
	queue, indexed := t.queueOf(h)
	nonePending := (indexed && queue == "") || (h.Len() == 1 && h.Has([]byte(typeField)))
	if nonePending {
		l = lock{mode: references} // an empty lock of this mode makes putLockedHash drop the lock record
	}
	t.putLockedHash(r.completions(), h, l, event)
}

// setRecordType records the TYPE that REF.MERGE gave to a resource's payload; "" clears it.
func (t *txn) setRecordType(r resource, recordType string) {
	h, ok := get[object.Hash](&t.view, r.completions())
	if old, _ := h.Get([]byte(typeField)); !ok || old == recordType {
		return
	}
	l := t.lockOfMode(r.completions(), completions)
	h = edit(t, h)
	if recordType == "" {
		h.Delete([]byte(typeField))
	} else {
		h.Set(typeField, recordType)
	}
	t.putCompletions(r, h, l, "hset")
}

// dropCompletion deletes the pending payload of one generation. l becomes the lock record of the hash.
func (t *txn) dropCompletion(r resource, generation string, l lock) {
	h, _ := get[object.Hash](&t.view, r.completions())
	h = edit(t, h)
	t.deleteGeneration(h, generation)
	t.putCompletions(r, h, l, "hdel")
}

// deferCompletion marks the newest pending payload as left by REF.RELEASE DEFER: see [deferredField].
func (t *txn) deferCompletion(r resource, generation uint64) {
	key := r.completions()
	g := strconv.FormatUint(generation, 10)
	h, ok := get[object.Hash](&t.view, key)
	if !ok {
		return
	}
	onlyEmpty := h.Len() == 2 // no payload: the only fields are .times_modified and .last
	l := t.lockOfMode(key, completions)
	h = edit(t, h)
	h.Set(deferredField, g)
	t.putCompletions(r, h, l, "hset")
	if onlyEmpty {
		t.setExpiry(key, expiry.At(t.now()+deferredTTL))
	}
}

// undefer removes the mark and the TTL that REF.RELEASE DEFER left on a resource's pending payload. It returns
// that payload's generation, or "" if there was no mark.
func (t *txn) undefer(r resource) (generation string) {
	key := r.completions()
	h, _ := get[object.Hash](&t.view, key)
	generation, _ = h.Get([]byte(deferredField))
	if generation == "" {
		return ""
	}
	l := t.lockOfMode(key, completions)
	h = edit(t, h)
	h.Delete([]byte(deferredField))
	t.putCompletions(r, h, l, "hdel")
	t.setExpiry(key, 0)
	return generation
}

// resume undoes REF.RELEASE DEFER when the resource gets a new reference: the pending payload and its
// modification count move back to the resource. They stay pending if a client has written a new payload since.
func (t *txn) resume(r resource) {
	g := t.undefer(r)
	if g == "" {
		return
	}
	h, _ := get[object.Hash](&t.view, r.completions())
	payload, hasPayload := h.Get([]byte(g + ".payload"))
	if hasPayload && t.find([]byte(r)) != nil {
		return
	}
	recordType, _ := h.Get([]byte(g + ".type"))
	modified, _ := h.Get([]byte(g + pendingSuffix))
	t.dropCompletion(r, g, t.lockOfMode(r.completions(), completions))
	if n, _ := numeric.ParseInt([]byte(modified)); n != 0 {
		t.addToCounter(r.timesModified(), n)
	}
	if hasPayload {
		t.setString([]byte(r), payload, 0)
		t.setRecordType(r, recordType)
	}
}

// executedBy returns a generation's pending payload and a fencing token, if the given process currently has the
// right to store that payload. Otherwise token is 0.
func (v *view) executedBy(r resource, process string, generation uint64) (c completion, token uint64) {
	l := v.lockOfMode(r.completions(), completions)
	if x := l.executor(); x == nil || x.Owner != process {
		return c, 0
	}
	c, _ = v.oldestCompletion(r)
	if c.generation != generation {
		return c, 0
	}
	return c, l.holders.First().Token
}
