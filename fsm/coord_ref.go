package fsm

import (
	"math"
	"strconv"
	"strings"

	"phonond/fsm/errtext"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// resource names something that several processes use concurrently, such as a cached document.
//
// The key layout comes from phonon, a Python library for distributed reference counting. For a resource R, the
// hash phonon_R.nodelist (the node list) has one field, or reference, per process that uses R. Some phonon
// versions count references in phonon_R.refcount instead, so that counter is maintained too. A reference that
// belongs to a session is also recorded in the node list's [lock] record.
//
// A generation starts with the first reference to an unused resource, and ends when the last one is released.
// REF.RELEASE with COMPLETE ends it early; the remaining references then belong to the next generation.
//
// During a generation, processes accumulate data in the key R: the payload. The process that ends the
// generation must handle the payload, for example by writing it to a database. If its reference belongs to a
// session, that job is stored as a [completion], so that another process can take over after a crash.
//
// A completion may thus be executed twice. Applications prevent a second write with a guard: their database records
// the last generation stored, and skips any that is not newer.
type resource string

func (r resource) nodelist() []byte      { return []byte(phononPrefix + string(r) + nodelistSuffix) }
func (r resource) refcount() []byte      { return []byte(phononPrefix + string(r) + ".refcount") }
func (r resource) timesModified() []byte { return []byte(phononPrefix + string(r) + ".times_modified") }
func (r resource) completions() []byte   { return []byte(phononPrefix + string(r) + completionsSuffix) }

const (
	phononPrefix      = "phonon_"
	nodelistSuffix    = ".nodelist"
	completionsSuffix = ".completions"
)

// resourceOf returns the resource name R of a key of the form phonon_R plus suffix.
func resourceOf(key, suffix string) resource {
	return resource(strings.TrimSuffix(strings.TrimPrefix(key, phononPrefix), suffix))
}

// ResourceOf returns the resource name R of a key such as phonon_R.nodelist. ok is false for any other key.
func ResourceOf(key string) (name string, ok bool) {
	if !strings.HasPrefix(key, phononPrefix) {
		return "", false
	}
	for _, suffix := range []string{nodelistSuffix, ".refcount", ".times_modified", completionsSuffix, ".reflist"} {
		if strings.HasSuffix(key, suffix) {
			return string(resourceOf(key, suffix)), true
		}
	}
	return "", false
}

// CompletionsOf maps the key phonon_R.nodelist to phonon_R.completions. ok is false for any other key.
func CompletionsOf(key string) (completions string, ok bool) {
	r, ok := resourceOfNodelist(key)
	if !ok {
		return "", false
	}
	return string(r.completions()), true
}

// resourceOfNodelist returns the resource R of the key phonon_R.nodelist. ok is false for any other key.
func resourceOfNodelist(key string) (r resource, ok bool) {
	if !strings.HasPrefix(key, phononPrefix) || !strings.HasSuffix(key, nodelistSuffix) {
		return "", false
	}
	return resourceOf(key, nodelistSuffix), true
}

// lockOfMode returns the lock record of a key if it has mode m, and otherwise an empty record of that mode.
func (v *view) lockOfMode(key []byte, m mode) lock {
	if e := v.find(key); e != nil && e.lock() != nil && e.lock().mode == m {
		return e.lock().withoutExpired(v)
	}
	return lock{mode: m}
}

// putLockedHash stores a hash and its lock record. A record without holders is dropped, unless its mode is completions:
// then it marks a completion that waits for an executor.
func (t *txn) putLockedHash(key []byte, h object.Hash, l lock, event string) {
	// Remove the lock record first. Otherwise setObject, which deletes an empty hash as DEL does, would report
	// every holder's grant as forcibly lost.
	if e := t.find(key); h.Len() == 0 && e != nil {
		bare := *e
		bare.setLock(nil)
		t.stage(t.db, key, false, bare)
	}
	t.setObject(key, h, event)
	e := t.find(key)
	if e == nil {
		return
	}
	changed := *e
	changed.setLock(nil)
	if l.holders.Len() > 0 || l.mode == completions {
		changed.setLock(l.seal())
	}
	t.stage(t.db, key, false, changed)
}

// addToCounter adds n to a counter key such as phonon_R.refcount, unless the key holds a non-integer.
func (t *txn) addToCounter(key []byte, n int64) {
	e := t.find(key)
	if e == nil {
		t.setString(key, strconv.FormatInt(n, 10), 0)
		return
	}
	if old, ok := numeric.ParseInt([]byte(e.Str())); ok && e.IsString() && !(n > 0 && old > math.MaxInt64-n) {
		t.setString(key, strconv.FormatInt(old+n, 10), e.expiry())
	}
}

// counter returns the value of a counter key such as phonon_R.refcount, or 0 if the key does not exist.
func (v *view) counter(key []byte) int64 {
	e := v.find(key)
	if e == nil || !e.IsString() {
		return 0
	}
	n, _ := numeric.ParseInt([]byte(e.Str()))
	return n
}

// reference implements REF.ACQUIRE: it registers a process as a user of a resource. session may be "".
func (t *txn) reference(r resource, process, session string) (count int, generation uint64, errReply resp.Value) {
	if session != "" {
		t.resume(r)
	}
	key := r.nodelist()
	h, ok := get[object.Hash](&t.view, key)
	if !ok {
		return 0, 0, resp.ErrWrongType
	}
	l := t.lockOfMode(key, references)
	// Every reference is a field of the hash, and one in a session is also a holder in the lock record. If the process
	// acquires it again, that holder is kept only if the session is the same.
	old := l.reference(process)
	kept := old != nil && old.Session() == session
	if session != "" && !kept && l.holders.Len() >= maxHolders {
		return 0, 0, errtext.TooManyHolders(maxHolders)
	}
	h = edit(t, h)
	fresh := h.Set(process, strconv.FormatInt(t.wallNow(), 10))
	if old != nil && !kept {
		l.holders.Remove(old)
	}
	if session != "" && !kept {
		l.holders.Add(&holder.Holder{
			Owner:  process,
			Token:  t.newToken(),
			Holds:  1,
			Since:  t.now(),
			Labels: holder.LabelsOf(session, t.client),
		})
	}
	t.putLockedHash(key, h, l, "hset")
	if fresh {
		t.addToCounter(r.refcount(), 1)
		t.addLockEvent(lockGranted, key, &holder.Holder{Owner: process, Labels: holder.LabelsOf(session, "")}, "")
	}
	return h.Len(), t.find(key).token, errReply
}

// releaseResult is the result of releasing a reference.
type releaseResult struct {
	count         int    // number of references that remain
	last          bool   // the release ended the generation: it was the last reference, or had COMPLETE
	modifications int64  // value of the resource's modification counter (REF.TOUCH ... MODIFIED)
	generation    uint64 // id of the generation that the reference belonged to
	session       string // the session that the reference belonged to, "" for none
	merged        int64  // when the generation's first update was merged, in Unix ms; 0 if it is not tracked
}

// releaseMode is the option with which a reference is released: none, COMPLETE or DEFER.
type releaseMode byte

const (
	releasePlain      releaseMode = iota
	releaseComplete               // COMPLETE: finish the payload now, even if other references remain
	releaseDefer                  // DEFER: leave the final payload to another process; see [deferredField]
	releaseDeferEmpty             // like releaseDefer if the resource has no payload, else a plain release
	releaseCoalesced              // queue no completion: REF.MERGE has put the update into an existing one
)

// dereference releases a process's reference. held is false if it has none.
//
// Releasing the last reference ends the generation, and deletes the resource's bookkeeping keys. With
// releaseComplete, a reference that belongs to a session ends the generation even if others remain; those then
// belong to the next generation.
//
// If the reference that ends the generation belongs to a session, a completion is created.
func (t *txn) dereference(r resource, process, reason string, how releaseMode) (d releaseResult, held bool) {
	key := r.nodelist()
	h, ok := get[object.Hash](&t.view, key)
	if !ok {
		return d, false
	}
	_, held = h.Get([]byte(process))
	if !held {
		return d, false
	}

	// Read the generation's state first, because removing the last reference deletes the node list.
	d.generation = t.find(key).token
	d.modifications = t.counter(r.timesModified())
	l := t.lockOfMode(key, references)
	timer := l.timer()
	d.merged = t.firstMerge(timer)

	gone := &holder.Holder{Owner: process}
	if known := l.reference(process); known != nil {
		gone = known
		l.holders.Remove(gone)
	}
	d.session = gone.Session()
	h = edit(t, h)
	h.Delete([]byte(process))
	t.putLockedHash(key, h, l, "hdel")
	t.addLockEvent(lockReleased, key, gone, reason)

	d.count = h.Len()
	d.last = d.count == 0 || how == releaseComplete && d.session != ""
	if !d.last {
		t.addToCounter(r.refcount(), -1)
		return d, true
	}

	// The generation has ended. References that remain after COMPLETE carry over to a new one.
	if d.count > 0 {
		t.addToCounter(r.refcount(), -1)
		t.renumber(r)
		if timer != nil {
			t.resetTimer(r)
		}
	} else {
		t.delete(r.refcount())
	}
	t.delete(r.timesModified())

	if how == releaseCoalesced {
		return d, true
	}
	if d.session == "" {
		t.setRecordType(r, "") // without a session the payload is not queued for storing; the client handles it itself
		return d, true
	}
	// The next reference folds a deferred payload into its own generation. A payload whose first merge is recorded (a
	// tracked one) could then exceed its maximum age, so it is never deferred.
	deferred := d.merged == 0 && (how == releaseDefer || how == releaseDeferEmpty && t.find([]byte(r)) == nil)
	t.complete(r, process, d)
	if deferred {
		t.deferCompletion(r, d.generation)
	}
	return d, true
}

// renumber gives the open generation of a resource, if there is one, a new id. That id is the node list's token.
func (t *txn) renumber(r resource) {
	if e := t.find(r.nodelist()); e != nil {
		next := *e
		next.token = t.newToken()
		t.stage(t.db, r.nodelist(), false, next)
	}
}

// endGeneration queues the payload of a resource's open generation. All references carry over to the next one.
func (t *txn) endGeneration(r resource) {
	timer := t.timerOf(r)
	if t.marksAggregator(timer) {
		t.endRows(t.head(r), t.confirmed(r))
		return
	}
	d := releaseResult{
		generation:    t.find(r.nodelist()).token,
		modifications: t.counter(r.timesModified()),
		merged:        t.firstMerge(timer),
	}
	t.delete(r.timesModified())
	t.complete(r, "", d)
	t.renumber(r)
	if timer != nil {
		t.resetTimer(r)
	}
}
