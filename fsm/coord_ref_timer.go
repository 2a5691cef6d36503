package fsm

import (
	"cmp"
	"math"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/holder"
	"phonond/fsm/internal/object"
)

// timerOwner is the owner name of a resource's timer, which bounds how long its payload stays unstored: see REF.MERGE
// MAXAGE.
//
// The timer is kept with the node list, the hash phonon_R.nodelist that has a field for each reference. It is a holder
// in that key's lock record, so it is indexed, migrated and backed up like a grant with a TTL. It has no session or
// hash field, and is the only holder of a node list that expires.
//
// Its Until is when it fires. Its Since is when the open generation's first update was merged, or 0 if the timer only
// waits for references without a session to become stale.
const timerOwner = "(max-age)"

const (
	// staleReferenceAge is how long, in ms, a reference without a session stays valid after its last refresh. phonon
	// applies the same limit to the references of other processes.
	staleReferenceAge = 30 * 60 * 1000
	staleReason       = "it was not refreshed for 30 minutes"
	// timerRetry is how long, in ms, a timer is postponed if it cannot fire.
	timerRetry = 250
)

// timer returns the timer in a node list's lock record, or nil.
func (l *lock) timer() *holder.Holder {
	if l == nil || l.mode != references || l.holders.FirstExpiry() == 0 {
		return nil
	}
	// Only the timer has a deadline, so it is the one holder that has expired at the end of time.
	for h := range l.holders.Expired(math.MaxInt64) {
		return h
	}
	return nil
}

// reference returns the holder of a process's reference in a node list's lock record, or nil if the reference has no
// session. The result is never the timer, whatever the process is called.
func (l lock) reference(process string) *holder.Holder {
	if process == timerOwner && l.timer() != nil {
		l.holders.Remove(l.timer()) // l is a copy, so the stored record keeps its timer
	}
	return l.holders.ByName(process)
}

// timerOf returns the timer of a resource, or nil.
func (v *view) timerOf(r resource) *holder.Holder {
	if e := v.find(r.nodelist()); e != nil {
		return e.lock().timer()
	}
	return nil
}

// firstMerge returns when the first update of a timer's generation was merged, in Unix ms, or 0 if unknown.
func (v *view) firstMerge(timer *holder.Holder) int64 {
	if timer == nil || timer.Since == 0 {
		return 0
	}
	return v.wallNow() - (v.machine().clock - timer.Since)
}

// setTimer replaces the timer of a resource, if its node list exists. If until is 0, it only removes the timer.
func (t *txn) setTimer(r resource, since, until int64) {
	key := r.nodelist()
	e := t.find(key)
	if e == nil || e.Kind() != object.KindHash {
		return
	}
	l := t.lockOfMode(key, references)
	switch old := l.timer(); {
	case old != nil && until == 0:
		l.holders.Remove(old)
	case old != nil:
		// The timer keeps its token, because it is also postponed while its key migrates. By then the destination has
		// raised its counter above this group's last token, and a new one could be higher than that counter.
		l.holders.Edit(old, func(h *holder.Holder) {
			h.Since = since
			h.Until = until
		})
	case until == 0 || l.holders.Len() >= maxHolders:
		return
	default:
		l.holders.Add(&holder.Holder{Owner: timerOwner, Token: t.newToken(), Holds: 1, Since: since, Until: until})
	}
	changed := *e
	changed.setLock(nil)
	if l.holders.Len() > 0 {
		changed.setLock(l.seal())
	}
	t.stage(t.db, key, false, changed)
}

// limitAge makes the open generation of a resource end within maxAge ms.
func (t *txn) limitAge(r resource, maxAge int64) {
	switch old, until := t.timerOf(r), t.now()+maxAge; {
	case old == nil || old.Since == 0:
		t.setTimer(r, cmp.Or(t.now(), -1), until) // never 0, which means that nothing was merged
	case until < old.Until:
		t.setTimer(r, old.Since, until)
	}
}

// ensureTimer repeats [txn.limitAge] for a node list that had no room for the timer. If the merge has not made room by
// releasing its reference, the generation ends at once, unless a timer could not end it either.
func (t *txn) ensureTimer(r resource, maxAge int64) {
	if t.timerOf(r) == nil {
		t.limitAge(r, maxAge)
	}
	waiting, _ := get[object.Hash](&t.view, r.completions())
	if t.timerOf(r) == nil && maxAge < longestMaxAge && !t.lockedByPhonon(r) && !t.queueFull(waiting) {
		t.endGeneration(r)
	}
}

// resetTimer is called when no merged update is left in the open generation. The timer remains only to expire
// references without a session.
func (t *txn) resetTimer(r resource) {
	until := int64(0)
	if _, next := t.staleReferences(r); next != 0 {
		until = t.now() + next
	}
	t.setTimer(r, 0, until)
}

// staleReferences returns the processes whose references have no session and are stale. next is the time in ms until
// the next such reference must be checked, or 0 if there is none.
func (v *view) staleReferences(r resource) (stale []string, next int64) {
	h, _ := get[object.Hash](v, r.nodelist())
	l := v.lockOfMode(r.nodelist(), references)
	// Every reference has a hash field, but only one with a session has a holder too. Comparing the counts saves the
	// scan if all have sessions. A field's value is the time of its last refresh, in Unix ms.
	inSessions := l.holders.Len()
	if l.timer() != nil {
		inSessions--
	}
	if h.Len() <= inSessions {
		return nil, 0
	}
	for process, text := range h.Each {
		refreshed, ok := cmdarg.ParseCount([]byte(text))
		if !ok || l.reference(process) != nil {
			continue
		}
		left := staleReferenceAge - max(v.wallNow()-refreshed, 0)
		if left <= 0 {
			stale = append(stale, process)
		}
		left = max(left, timerRetry)
		if next == 0 || left < next {
			next = left
		}
	}
	return stale, next
}

// lockedByPhonon reports whether the resource's lock is held. phonon reads and rewrites the payload under that lock,
// so moving the payload meanwhile would store its updates twice.
func (v *view) lockedByPhonon(r resource) bool {
	return v.find([]byte(r+".lock")) != nil
}

// openPayload returns the payload of a resource's open generation, or nil.
func (v *view) openPayload(r resource) *record {
	if e := v.find(r.nodelist()); e == nil || e.Kind() != object.KindHash {
		return nil
	}
	return v.plainString([]byte(r))
}

// fireTimer handles the expiry of a resource's timer. It postpones the timer while the resource's keys may be
// incomplete, because they are being migrated or restored.
func (t *txn) fireTimer(r resource, timer *holder.Holder) {
	if t.marksAggregator(timer) { // its workers end its generations
		t.setTimer(r, timer.Since, t.now()+longestMaxAge)
		return
	}
	m := t.machine()
	waiting, ok := get[object.Hash](&t.view, r.completions())
	writable := t.owns(r.nodelist()) && !m.fencedKey(t.db, []byte(r)) && !t.lockedByPhonon(r)
	if !writable || !ok || t.queueFull(waiting) {
		t.setTimer(r, timer.Since, t.now()+timerRetry)
		return
	}
	nodes, _ := get[object.Hash](&t.view, r.nodelist())
	stale, _ := t.staleReferences(r)
	// The payload is queued if it has reached its maximum age, or if all references are stale, so that no process is
	// left to store it.
	if t.openPayload(r) != nil && (timer.Since != 0 || len(stale) == nodes.Len()) {
		t.endGeneration(r)
	}
	for _, process := range stale {
		t.dereference(r, process, staleReason, releasePlain)
	}
	t.resetTimer(r)
}
