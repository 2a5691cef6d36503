package fsm

import (
	"slices"
	"strconv"
	"strings"

	"phonond/redisproto/resp"
)

// The completions hash has the fields GENERATION.times_modified, .last, .payload and .type per completion. It
// may also have the two fields below.
const (
	// typeField holds the type of the current payload, which is still under the resource's key. A hash with
	// only this field has no lock record, and is not pending.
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

// deferredTTL is how long a deferred completion without a payload waits for an executor, in ms.
const deferredTTL = 10 * 60 * 1000

// complete creates the completion of a generation, without an executor. A string payload is moved from the
// resource's key into the completion.
func (t *Tx) complete(r resource, process string, d releaseResult) {
	t.undefer(r) // only the latest completion may be deferred, and the hash must not expire
	key := r.completions()
	h, ok := get[hash](&t.View, key)
	if !ok {
		return // the key holds another type, so the completion cannot be stored
	}
	h = h.edit(t)
	g := strconv.FormatUint(d.generation, 10)
	h.set(g+".times_modified", strconv.FormatInt(d.modifications, 10))
	h.set(g+".last", process)
	recordType, typed := h.field([]byte(typeField))
	if typed {
		h.delete([]byte(typeField))
	}
	if e := t.find([]byte(r)); e != nil && e.isString() && e.lock() == nil {
		h.set(g+".payload", e.str())
		if typed {
			h.set(g+".type", recordType)
		}
		t.delete([]byte(r))
	}
	t.putLockedHash(key, h, t.lockOfMode(key, completions), "hset")
}

// maxCompletions limits the fields of a completions hash (two to four per completion), because finding the
// oldest completion scans them all. At the limit, new references with a session are rejected, because releasing
// one could create another completion.
const maxCompletions = 3000

var errCompletions = resp.Err("ERR too many generations of the resource wait to be completed: see REF.PENDING and REF.WAITLAST")

// completion is the job left over when a generation ends: some process must handle the payload. Only a
// resource's oldest completion can be executed, by one process at a time: the executor.
type completion struct {
	generation    uint64
	modifications int64  // number of modifications of the resource in the generation
	last          string // the process that had the last reference
	payload       resp.Value
	recordType    string // the TYPE option of REF.MERGE, or ""
}

// eachGeneration calls f for each completion in a completions hash, until f returns false. prefix is the common
// prefix of the completion's field names.
func eachGeneration(h hash, f func(generation uint64, prefix string) bool) {
	for name := range h.each {
		if prefix, is := strings.CutSuffix(name, ".times_modified"); is {
			if n, err := strconv.ParseUint(prefix, 10, 64); err == nil && !f(n, prefix) {
				return
			}
		}
	}
}

func readCompletion(h hash, generation uint64, prefix string) completion {
	c := completion{generation: generation, payload: h.reply([]byte(prefix + ".payload"))}
	modified, _ := h.field([]byte(prefix + ".times_modified"))
	c.modifications, _ = parseInt([]byte(modified))
	c.last, _ = h.field([]byte(prefix + ".last"))
	c.recordType, _ = h.field([]byte(prefix + ".type"))
	return c
}

func (v *View) hasCompletion(r resource) (found bool) {
	h, _ := get[hash](v, r.completions())
	eachGeneration(h, func(uint64, string) bool {
		found = true
		return false
	})
	return found
}

// oldestCompletion returns the first element of [View.completions] without decoding the others.
func (v *View) oldestCompletion(r resource) (c completion, ok bool) {
	h, _ := get[hash](v, r.completions())
	oldest, prefix, tie := uint64(0), "", false
	eachGeneration(h, func(n uint64, p string) bool {
		if tie = tie || prefix != "" && n == oldest; prefix == "" || n < oldest {
			oldest, prefix = n, p
		}
		return true
	})
	switch {
	case prefix == "":
		return c, false
	case tie: // a client has stored fields such as 1.* and 01.*; break the tie by sorting, as older releases do
		return v.completions(r)[0], true
	}
	return readCompletion(h, oldest, prefix), true
}

// completions returns the completions of a resource, the oldest first.
func (v *View) completions(r resource) (list []completion) {
	h, _ := get[hash](v, r.completions())
	eachGeneration(h, func(generation uint64, prefix string) bool {
		list = append(list, readCompletion(h, generation, prefix))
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

// elect makes a process the executor of the oldest completion, and returns the completion and the
// executor's token.
func (t *Tx) elect(r resource, process, session string) (completion, uint64) {
	key := r.completions()
	first, _ := t.oldestCompletion(r)
	h, _ := get[hash](&t.View, key)
	if deferred, _ := h.field([]byte(deferredField)); deferred == strconv.FormatUint(first.generation, 10) {
		t.undefer(r)
		h, _ = get[hash](&t.View, key)
	}
	x := &holder{owner: process, token: t.newToken(), holds: 1, since: t.now(), session: session, client: t.client}
	t.putLockedHash(key, h, lock{mode: completions, holders: holdersOf(x)}, "hset")
	t.addLockEvent(lockGranted, key, x, "")
	return first, x.token
}

// yieldCompletion removes the executor of the oldest completion, if token is the executor's, so that another
// process can be elected.
func (t *Tx) yieldCompletion(key []byte, token uint64) bool {
	l := t.lockOfMode(key, completions)
	if l.holders.byToken(token) == nil {
		return false
	}
	h, _ := get[hash](&t.View, key)
	t.addLockEvent(lockReleased, key, l.holders.first(), "not done")
	t.putLockedHash(key, h, lock{mode: completions}, "hset")
	return true
}

// putCompletions stores the hash of completions, with the executors in l.
func (t *Tx) putCompletions(r resource, h hash, l lock, event string) {
	if h.len() == 1 && h.has([]byte(typeField)) {
		l = lock{mode: references} // drop the lock record: an empty one of mode references is not stored
	}
	t.putLockedHash(r.completions(), h, l, event)
}

// setRecordType records the type of the resource's payload, or clears it if recordType is empty.
func (t *Tx) setRecordType(r resource, recordType string) {
	h, ok := get[hash](&t.View, r.completions())
	if old, _ := h.field([]byte(typeField)); !ok || old == recordType {
		return
	}
	l := t.lockOfMode(r.completions(), completions)
	if h = h.edit(t); recordType == "" {
		h.delete([]byte(typeField))
	} else {
		h.set(typeField, recordType)
	}
	t.putCompletions(r, h, l, "hset")
}

// dropCompletion deletes the completion of a generation. l has the executors that remain.
func (t *Tx) dropCompletion(r resource, generation string, l lock) {
	h, _ := get[hash](&t.View, r.completions())
	h = h.edit(t)
	for _, field := range []string{".times_modified", ".last", ".payload", ".type"} {
		h.delete([]byte(generation + field))
	}
	t.putCompletions(r, h, l, "hdel")
}

// deferCompletion marks the completion that was just created as deferred: see [deferredField].
func (t *Tx) deferCompletion(r resource, generation uint64) {
	key, g := r.completions(), strconv.FormatUint(generation, 10)
	h, ok := get[hash](&t.View, key)
	if !ok {
		return
	}
	onlyEmpty := h.len() == 2 // no payload: the only fields are .times_modified and .last
	l := t.lockOfMode(key, completions)
	h = h.edit(t)
	h.set(deferredField, g)
	t.putCompletions(r, h, l, "hset")
	if onlyEmpty {
		t.setDeadline(key, t.now()+deferredTTL)
	}
}

// undefer makes the deferred completion an ordinary one, and returns its generation, "" if there is none.
func (t *Tx) undefer(r resource) (generation string) {
	key := r.completions()
	h, _ := get[hash](&t.View, key)
	if generation, _ = h.field([]byte(deferredField)); generation == "" {
		return ""
	}
	l := t.lockOfMode(key, completions)
	h = h.edit(t)
	h.delete([]byte(deferredField))
	t.putCompletions(r, h, l, "hdel")
	t.setDeadline(key, 0)
	return generation
}

// resume folds a deferred completion back into the resource: its payload and modification count carry over to
// the next generation. The completion stays if a client has stored a new payload meanwhile.
func (t *Tx) resume(r resource) {
	g := t.undefer(r)
	if g == "" {
		return
	}
	h, _ := get[hash](&t.View, r.completions())
	payload, hasPayload := h.field([]byte(g + ".payload"))
	if hasPayload && t.find([]byte(r)) != nil {
		return
	}
	recordType, _ := h.field([]byte(g + ".type"))
	modified, _ := h.field([]byte(g + ".times_modified"))
	t.dropCompletion(r, g, t.lockOfMode(r.completions(), completions))
	if n, _ := parseInt([]byte(modified)); n != 0 {
		t.addToCounter(r.timesModified(), n)
	}
	if hasPayload {
		t.setString([]byte(r), payload, 0)
		t.setRecordType(r, recordType)
	}
}

// withoutMergeFields returns a record as it is backed up, or nil to omit it. Payload types are dropped and
// deferred completions become ordinary ones, because a backup may be restored below feature level 5, where old
// and new nodes would treat them differently.
func (m *Machine) withoutMergeFields(key string, e *record) *record {
	if !strings.HasPrefix(key, phononPrefix) || !strings.HasSuffix(key, completionsSuffix) {
		return e
	}
	h, ok := e.obj().(hash)
	if !ok {
		return e
	}
	kept := newHash(m.hasher())
	for name, value := range h.each {
		if name != typeField && name != deferredField && !strings.HasSuffix(name, ".type") {
			kept.set(name, value)
		}
	}
	switch {
	case kept.len() == h.len():
		return e
	case kept.len() == 0:
		return nil
	}
	plain := *e
	if plain.value = objectValue(kept); h.has([]byte(deferredField)) {
		plain.setDeadline(0)
	}
	return &plain
}

// executedBy returns a generation's completion and the executor's token, if process is executing it. Otherwise
// token is 0.
func (v *View) executedBy(r resource, process string, generation uint64) (c completion, token uint64) {
	l := v.lockOfMode(r.completions(), completions)
	if l.holders.len() == 0 || l.holders.first().owner != process {
		return c, 0
	}
	if c, _ = v.oldestCompletion(r); c.generation != generation {
		return c, 0
	}
	return c, l.holders.first().token
}
